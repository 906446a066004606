import { status } from '@grpc/grpc-js';

import type { AttemptFailure } from './retry.js';

/** A node that is unavailable for at least this long is overloaded. */
const MIN_OVERLOAD_DELAY_MS = 1_000;
/** The node still gets this many calls at a time. It accepts twice as many. */
const MAX_CALLS_IN_OVERLOAD = 8;

/**
 * Limits the calls for keys to an overloaded node. A rejection costs a node processor time too, so after one
 * the client repeats it for further calls, without sending them.
 */
export class Throttle {
  private calls = 0;
  private rejection: AttemptFailure | undefined;
  private rejectsUntil = -Infinity;

  /** Counts a call until `end`, or returns the node's last rejection. */
  admit(): AttemptFailure | undefined {
    if (this.calls >= MAX_CALLS_IN_OVERLOAD && performance.now() < this.rejectsUntil) return this.rejection;
    this.calls += 1;
    return undefined;
  }

  end() {
    this.calls -= 1;
  }

  /** Records a failure that the node has sent. */
  record(failure: AttemptFailure) {
    const delayMs = overloadDelayMs(failure);
    if (delayMs !== undefined) [this.rejection, this.rejectsUntil] = [failure, performance.now() + delayMs];
  }
}

/** The retry delay, if a failure says that its node is overloaded. */
export function overloadDelayMs({ cause }: AttemptFailure): number | undefined {
  if (typeof cause === 'string' || cause.code !== status.UNAVAILABLE) return undefined;
  const delayMs = Number(cause.detail?.retry_after?.milliseconds ?? 0);
  return delayMs >= MIN_OVERLOAD_DELAY_MS ? delayMs : undefined;
}
