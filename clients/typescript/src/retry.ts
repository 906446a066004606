// Decides what to do after a failed attempt. Pure functions: no clock, no randomness, no network.
//
// The decisions are those of the Rust client. clients/contract/retry.json has them as a table, which all
// clients are tested with.

import { status } from '@grpc/grpc-js';

import { DeadlineExceededError, OutcomeUnknownError, type TrilithError, UnavailableError } from './errors.js';
import { errorOf, reasonOf } from './failure.js';
import type { Failure } from './messages.js';
import { ROWS, type Reason } from './reasons.js';

/** The minimum and maximum delay between attempts in milliseconds, before jitter. */
const BACKOFF_MS = [20, 1_000] as const;
/**
 * The number of redirects that are followed immediately. Nodes that redirect in circles are still electing a
 * leader.
 */
const MAX_IMMEDIATE_REDIRECTS = 3;
/** How often an unknown table is retried. A new table is not known to all nodes immediately. */
const MAX_UNKNOWN_TABLE_RETRIES = 4;

/**
 * The effect of running a call twice. `sequenced` and `idempotent`: the same as running it once, because the
 * write has a sequence number, or by its nature. `not_idempotent`: different.
 */
export type Effect = 'read_only' | 'idempotent' | 'sequenced' | 'not_idempotent';

/** The failure of an attempt. */
export class AttemptFailure {
  constructor(
    /**
     * `not_sent`: there was no connection. `no_response`: the request may have been sent. Otherwise the error
     * that a node returned.
     */
    readonly cause: 'not_sent' | 'no_response' | Failure,
    readonly message: string,
  ) {}

  static rejected(failure: Failure): AttemptFailure {
    return new AttemptFailure(failure, failure.detail?.outcome_unknown?.why || failure.message);
  }

  /** The reason, if a node returned one that this client knows. */
  get reason(): Reason | undefined {
    return typeof this.cause === 'string' ? undefined : reasonOf(this.cause);
  }

  get retryDelayMs(): number {
    return typeof this.cause === 'string' ? 0 : (this.cause.detail?.retry_after_ms ?? 0);
  }

  /** Whether a node has asked for a later retry. */
  get isBusy(): boolean {
    return this.reason !== undefined && ROWS[this.reason].verdict === 'busy';
  }

  /** Whether the attempt may have been applied. */
  get isAmbiguous(): boolean {
    return ['ambiguous', 'failed'].includes(verdictOf(this).kind);
  }

  /** Whether the node did not get a result in time, so that another node should be tried. */
  get isWithoutResult(): boolean {
    const isLate = this.reason === 'DEADLINE_EXCEEDED';
    return this.cause === 'not_sent' || isLate || verdictOf(this).kind === 'ambiguous';
  }

  get error(): TrilithError {
    return typeof this.cause === 'string' ? new UnavailableError(this.message) : errorOf(this.cause);
  }
}

/** The failures of the attempts at one call. */
export class AttemptHistory {
  /** Attempts that may have been applied. The next attempt sends this number. */
  ambiguous = 0;
  failed = 0;
  /** Responses that named another leader, or that the partition map has changed. */
  redirects = 0;
  unknownTable = 0;

  record(failure: AttemptFailure) {
    this.failed += 1;
    this.ambiguous += failure.isAmbiguous ? 1 : 0;
    this.redirects += failure.reason === 'NOT_LEADER' || failure.reason === 'WRONG_EPOCH' ? 1 : 0;
    this.unknownTable += failure.reason === 'UNKNOWN_TABLE' ? 1 : 0;
  }
}

/**
 * How long to wait before the next attempt. A number: the time of `backoff`, but at least these
 * milliseconds.
 */
export type Delay = 'immediately' | 'backoff' | number;

/** What a failure says about whether the attempt was applied. */
type Verdict =
  /** Not applied. Every node would reject it again, whatever the state and the settings. */
  | { kind: 'invalid' }
  /**
   * Not applied, because of the cluster's state, or of the node's settings or version. An earlier attempt
   * may have been applied.
   */
  | { kind: 'rejected' }
  /** Not applied. Another node may know the table. */
  | { kind: 'unknown_table' }
  /** Not applied. It can be retried. */
  | { kind: 'retryable'; delay: Delay }
  /** It may have been applied. */
  | { kind: 'ambiguous' }
  /**
   * The node had an internal error. The attempt may have been applied, and only a numbered write is retried.
   */
  | { kind: 'failed' };

function verdictOf({ cause, reason, retryDelayMs }: AttemptFailure): Verdict {
  if (cause === 'not_sent') return { kind: 'retryable', delay: 'backoff' };
  if (cause === 'no_response') return { kind: 'ambiguous' };
  const { code, detail } = cause;
  // The partition gives this answer to every attempt.
  if (detail?.failed_operation) return { kind: 'invalid' };
  if (reason) {
    const { verdict } = ROWS[reason];
    if (verdict === 'busy') return { kind: 'retryable', delay: retryDelayMs || 'backoff' };
    if (verdict !== 'redirected') return { kind: verdict };
    const hint = detail?.not_leader;
    const hasTarget = !hint || hint.leader_node.length || hint.leader_address;
    return { kind: 'retryable', delay: hasTarget ? 'immediately' : 'backoff' };
  }
  switch (code) {
    case status.UNAVAILABLE:
    case status.DEADLINE_EXCEEDED:
    case status.CANCELLED:
    case status.ABORTED:
      return { kind: 'ambiguous' };
    case status.INVALID_ARGUMENT:
    case status.OUT_OF_RANGE:
    case status.UNIMPLEMENTED:
    case status.PERMISSION_DENIED:
    case status.UNAUTHENTICATED:
    case status.NOT_FOUND:
    case status.ALREADY_EXISTS:
    case status.FAILED_PRECONDITION:
    case status.RESOURCE_EXHAUSTED:
      return { kind: 'rejected' };
    default:
      return { kind: 'failed' };
  }
}

/**
 * Decides what follows a failed attempt: another one after a delay, or an error. `history` includes the
 * failure.
 */
export function decide(
  effect: Effect,
  history: AttemptHistory,
  failure: AttemptFailure,
): Delay | TrilithError {
  const verdict = verdictOf(failure);
  switch (verdict.kind) {
    case 'invalid':
      return failure.error;
    case 'retryable':
      if (verdict.delay === 'immediately' && history.redirects > MAX_IMMEDIATE_REDIRECTS) return 'backoff';
      // Another endpoint may accept the connection.
      if (failure.cause === 'not_sent' && history.failed === 1) return 'immediately';
      return verdict.delay;
    case 'unknown_table':
      return history.unknownTable <= MAX_UNKNOWN_TABLE_RETRIES
        ? 'backoff'
        : finalError(effect, history, failure);
    case 'rejected':
      return finalError(effect, history, failure);
    case 'ambiguous':
      return effect === 'not_idempotent' ? finalError(effect, history, failure) : 'backoff';
    case 'failed':
      return effect === 'sequenced' ? 'backoff' : finalError(effect, history, failure);
  }
}

/** The error if there is no time for another attempt. `history` includes the last one. */
export function finalError(
  effect: Effect,
  history: Pick<AttemptHistory, 'ambiguous'>,
  failure: AttemptFailure,
): TrilithError {
  const { kind } = verdictOf(failure);
  // If a repeated idempotent call is rejected, its effect has certainly not been reached.
  const isAnswer =
    effect === 'read_only' ||
    kind === 'invalid' ||
    (effect === 'idempotent' && kind !== 'retryable' && kind !== 'ambiguous');
  if (history.ambiguous > 0 && !isAnswer) {
    const earlier = 'an earlier attempt may have been applied; the last attempt failed: ';
    const prefix = kind === 'ambiguous' ? '' : earlier;
    return new OutcomeUnknownError(prefix + failure.message);
  }
  if (failure.cause === 'no_response') return new DeadlineExceededError(failure.message);
  const { error } = failure;
  // An operation without side effects has no unknown outcome.
  return error instanceof OutcomeUnknownError ? new UnavailableError(error.message) : error;
}

/**
 * The delay in milliseconds after this number of failed attempts. It grows exponentially. `jitter` (from 0 to
 * 1) spreads it from half to one and a half times its value, so that calls that failed together are not
 * retried together.
 */
export function backoffMs(failed: number, jitter: number): number {
  const [min, max] = BACKOFF_MS;
  return Math.min(min * 2 ** (failed - 1), max) * (0.5 + jitter);
}
