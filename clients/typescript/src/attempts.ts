import { Connection } from './connection.js';
import type { Core } from './core.js';
import { OutcomeUnknownError } from './errors.js';
import type { Method, SequenceMessage } from './messages.js';
import type { CallOptions } from './options.js';
import { REFRESH_TIMEOUT_MS } from './partition-map.js';
import { AttemptFailure, AttemptHistory, type Effect, backoffMs, decide, finalError } from './retry.js';

/**
 * A write is not retried after this time. Nodes store responses for ten minutes by their own clocks, and the
 * difference allows for clock skew.
 */
const MAX_WRITE_AGE_MS = 5 * 60_000;
/**
 * A retry starts only if this time is left, or a tenth of the call's time if that is less. A later retry
 * could time out before its response, and replace a definite error with an unknown outcome.
 */
const RETRY_MARGIN_MS = 200;
/** The maximum time of a timer of Node.js. */
export const MAX_TIMER_MS = 2 ** 31 - 1;

/** The attempts of one call, from the first one to the result. They do what `retry.ts` decides. */
export class Attempts {
  readonly history = new AttemptHistory();
  private readonly startedAt = performance.now();
  private readonly deadlineMs: number;
  private attemptStartedAt = this.startedAt;
  private attemptTimeoutMs: number;
  private readonly signal: AbortSignal | undefined;
  /** The node of the last attempt. */
  private node: string | undefined;
  /** The leader that the last response named. */
  private redirect: string | undefined;
  /** Whether the last node asked for a pause. Another node may be able to help. */
  private isBusy = false;

  constructor(
    private readonly core: Core,
    private readonly effect: Effect,
    options: CallOptions & { attemptTimeoutMs?: number },
    /** The key whose leader is called. Without it, any node is. */
    private readonly target?: { table: string; key: Buffer },
    /** The number of responses that nodes store for this call. */
    private readonly responses = 1,
  ) {
    const { deadlineMs = core.settings.deadlineMs, attemptTimeoutMs, signal } = options;
    this.deadlineMs = effect === 'sequenced' ? Math.min(deadlineMs, MAX_WRITE_AGE_MS) : deadlineMs;
    // After a timeout, a call that is not idempotent has no other attempt.
    this.attemptTimeoutMs =
      effect === 'not_idempotent' ? MAX_TIMER_MS : (attemptTimeoutMs ?? core.settings.attemptTimeoutMs);
    this.signal = signal;
  }

  /** Makes attempts at a unary call until it has a result. `check` can reject a response. */
  async unary<Request, Response>(
    method: Method<Request, Response>,
    request: (sequence: SequenceMessage | undefined) => Request,
    check?: (response: Response) => AttemptFailure | undefined,
  ): Promise<Response> {
    const ticket = this.effect === 'sequenced' ? this.core.sequences.begin(this.responses) : undefined;
    try {
      for (;;) {
        const connection = await this.connect();
        const sequence = ticket?.session.message(ticket.sequence, this.history.ambiguous, this.ageMs);
        const response = await this.send(connection, method, request(sequence));
        const failure = response instanceof AttemptFailure ? response : check?.(response);
        if (failure === undefined) {
          this.core.connections.trust(connection.address);
          return response as Response;
        }
        await this.fail(failure, connection);
      }
    } finally {
      ticket?.session.end(ticket.sequence);
    }
  }

  /** The timeout of the next attempt. */
  get timeoutMs(): number {
    return Math.min(this.attemptTimeoutMs, this.remainingMs);
  }

  /** Connects to the node for the next attempt. */
  async connect(): Promise<Connection> {
    for (;;) {
      this.throwIfCancelled();
      const refreshing = this.core.refreshMap();
      if (refreshing) await this.wait(Math.min(REFRESH_TIMEOUT_MS, this.remainingMs), refreshing);
      this.node = this.choose();
      this.attemptStartedAt = performance.now();
      const opening = this.core.connections.get(this.node);
      const connection = opening instanceof Promise ? await this.wait(this.remainingMs, opening) : opening;
      this.throwIfCancelled();
      if (connection instanceof Connection && this.remainingMs > 0) return connection;
      const failure = connection instanceof AttemptFailure ? connection : undefined;
      await this.fail(
        failure ?? new AttemptFailure('not_sent', `no connection to ${this.node} within the deadline`),
      );
    }
  }

  /** Handles a failed attempt. Returns when it is time for the next one, and throws if there will be none. */
  async fail(failure: AttemptFailure, connection?: Connection) {
    this.node = connection?.address ?? this.node;
    if (this.effect === 'read_only') {
      // A read that is slow on all nodes must get through.
      const waitedMs = Math.min(performance.now() - this.attemptStartedAt, this.attemptTimeoutMs);
      this.attemptTimeoutMs = Math.max(this.attemptTimeoutMs, 2 * waitedMs);
    }
    this.history.record(failure);
    this.throwIfCancelled();
    this.learn(failure, connection);
    const delay = decide(this.effect, this.history, failure);
    if (delay instanceof Error) throw delay;
    const pauseMs =
      delay === 'immediately'
        ? 0
        : Math.max(backoffMs(this.history.failed, Math.random()), delay === 'backoff' ? 0 : delay);
    const marginMs = Math.min(RETRY_MARGIN_MS, this.deadlineMs / 10);
    if (pauseMs + marginMs >= this.remainingMs) throw finalError(this.effect, this.history, failure);
    if (pauseMs > 0) await this.wait(pauseMs);
    this.throwIfCancelled();
  }

  /** Makes an attempt, unless it is for a key on an overloaded node that has enough calls of this client. */
  private async send<Request, Response>(
    connection: Connection,
    method: Method<Request, Response>,
    request: Request,
  ): Promise<Response | AttemptFailure> {
    const throttle = this.target && this.core.connections.throttle(connection.address);
    const rejection = throttle?.admit();
    if (rejection) return rejection;
    try {
      const response = await connection.unary(method, request, this.timeoutMs, this.signal);
      if (response instanceof AttemptFailure) throttle?.record(response);
      return response;
    } finally {
      throttle?.end();
    }
  }

  private get ageMs(): number {
    return performance.now() - this.startedAt;
  }

  private get remainingMs(): number {
    return Math.max(0, this.deadlineMs - this.ageMs);
  }

  private choose(): string {
    const { redirect, isBusy, node, target, core } = this;
    this.redirect = undefined;
    if (redirect !== undefined) return redirect;
    const leader = target && core.leaderOf(target.table, target.key);
    if (leader !== undefined && !(isBusy && leader === node)) return leader;
    return core.anyNode(this.history.failed > 0 ? node : undefined);
  }

  private learn(failure: AttemptFailure, connection: Connection | undefined) {
    const { connections, map, settings } = this.core;
    if (failure.isWithoutResult && this.node) {
      connections.suspect(this.node);
      // Its partitions may soon have other leaders.
      map.expire();
    }
    // The machine may have disappeared, and a load balancer may lead to another one.
    if (failure.cause === 'no_response' && connection) connections.close(connection);
    // Another node would forward the call to an overloaded one, which costs both of them more.
    this.isBusy = failure.isBusy && failure.reason !== 'OVERLOADED';
    if (typeof failure.cause === 'string' || settings.isLocalOnly) return;
    const leader = failure.cause.detail?.not_leader?.leader_address;
    if (leader && !connections.isSuspect(leader)) this.redirect = leader;
    if (leader || failure.reason === 'WRONG_EPOCH') map.expire();
  }

  private throwIfCancelled() {
    if (!this.signal?.aborted) return;
    const { reason } = this.signal;
    if (this.effect === 'read_only' || this.history.ambiguous === 0) throw reason;
    throw new OutcomeUnknownError('the call was cancelled after the write was sent', { cause: reason });
  }

  /** Waits for a promise, but not after a timeout or a cancellation. */
  private wait<T>(timeoutMs: number, promise: Promise<T> = new Promise(() => {})): Promise<T | undefined> {
    return new Promise((resolve) => {
      const end = (result?: T) => {
        clearTimeout(timer);
        this.signal?.removeEventListener('abort', stop);
        resolve(result);
      };
      const stop = () => end();
      const timer = setTimeout(stop, Math.min(timeoutMs, MAX_TIMER_MS));
      this.signal?.addEventListener('abort', stop);
      if (this.signal?.aborted) stop();
      promise.then(end);
    });
  }
}
