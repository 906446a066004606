import { randomBytes } from 'node:crypto';

import type { SequenceMessage } from './messages.js';

/** A partition stores this many responses for each client id. */
const MAX_SESSION_RESPONSES = 1024;
/** If this many sessions have writes in flight, the current one overflows. */
const MAX_SESSIONS = 32;

/**
 * The sequence numbers of the writes of one client, so that a write is applied only once even if it is sent
 * several times. Writes that would push out the response to a slow one use another session.
 */
export class Sequences {
  private current = new Session();
  private readonly sessions = [this.current];

  /** Reserves a sequence number for each response of a write. The write has the first one. */
  begin(responses: number): { session: Session; sequence: number } {
    if (this.current.storedResponses + responses > MAX_SESSION_RESPONSES) this.switchSession();
    return { session: this.current, sequence: this.current.begin(responses) };
  }

  private switchSession() {
    const idle = this.sessions.find((session) => session.storedResponses === 0);
    if (idle) {
      this.current = idle;
    } else if (this.sessions.length < MAX_SESSIONS) {
      this.current = new Session();
      this.sessions.push(this.current);
    }
  }
}

/** The sequence numbers of one client id. */
class Session {
  private readonly client = randomBytes(16);
  private next = 1;
  /** Writes that may still be retried, in ascending order. */
  private readonly inFlight = new Set<number>();

  /** Nodes store the responses from the lowest write in flight on. */
  get storedResponses(): number {
    const [lowest = this.next] = this.inFlight;
    return this.next - lowest;
  }

  begin(responses: number): number {
    const sequence = this.next;
    this.next += responses;
    this.inFlight.add(sequence);
    return sequence;
  }

  /** The write will not be retried. */
  end(sequence: number) {
    this.inFlight.delete(sequence);
  }

  /** The metadata of the next attempt at a write. */
  message(sequence: number, ambiguousAttempts: number, ageMs: number): SequenceMessage {
    const [lowest = sequence] = this.inFlight;
    return {
      client_id: this.client,
      number: sequence,
      lowest_unacknowledged: lowest,
      attempt: ambiguousAttempts,
      age_ms: Math.floor(ageMs),
    };
  }
}
