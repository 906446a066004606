import type { AttemptFailure } from './retry.js';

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
    if (failure.reason !== 'OVERLOADED') return;
    this.rejection = failure;
    this.rejectsUntil = performance.now() + failure.retryDelayMs;
  }
}
