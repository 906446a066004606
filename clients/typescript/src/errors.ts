import { jsonOf } from './json.js';
import type { Limit, Reason } from './reasons.js';

/** An error of a call. Results such as "no such key" are values, not errors. */
export abstract class TrilithError extends Error {
  /** The name of the error, which is the same in all clients. */
  abstract readonly code: string;
  /** The cause. It is absent if the error is not from a node, or this client does not know its reason. */
  declare reason?: Reason;
  /**
   * The operation at which a transaction was rolled back: `then[1]`, or `otherwise[0]` for `else`. In an
   * atomic batch: `operations[2]`.
   */
  declare operation?: string;

  override get name(): string {
    return this.constructor.name;
  }

  /** The form for `JSON.stringify`. */
  toJSON(): object {
    return jsonOf({ ...this, message: this.message });
  }
}

/** The request is invalid, independent of the cluster's state. */
export class InvalidArgumentError extends TrilithError {
  readonly code = 'InvalidArgument';
}

/** A limit was exceeded. */
export class OverLimitError extends TrilithError {
  readonly code = 'OverLimit';

  constructor(
    message: string,
    /** What exceeds its limit. */
    readonly what: Limit,
    readonly limit: number,
    readonly actual: number,
  ) {
    super(message);
  }
}

/** The keys of an atomic batch or a transaction are in different slots. */
export class CrossSlotError extends TrilithError {
  readonly code = 'CrossSlot';

  constructor() {
    super(
      'the keys are in different slots: give keys that change together a common {tag}, ' +
        "or set the table's option `transactions` to any keys",
    );
  }
}

/** The table does not exist. */
export class UnknownTableError extends TrilithError {
  readonly code = 'UnknownTable';

  constructor(readonly table: string) {
    super(`there is no table ${JSON.stringify(table)}`);
  }
}

/** An object other than a table, such as an index, does not exist. */
export class NotFoundError extends TrilithError {
  readonly code = 'NotFound';
}

/** The object to create exists already. */
export class AlreadyExistsError extends TrilithError {
  readonly code = 'AlreadyExists';
}

/**
 * The new or the stored value has the wrong type for this operation, or violates a constraint of the table.
 */
export class UnsuitableError extends TrilithError {
  readonly code: 'Unsuitable' | 'WrongType' = 'Unsuitable';
}

/** The key holds a collection, which only `command` reads and changes. */
export class WrongTypeError extends UnsuitableError {
  override readonly code = 'WrongType';
}

/** The value is in a unique index, and another key with the same `{tag}` already has it. */
export class UniqueViolationError extends TrilithError {
  readonly code = 'UniqueViolation';

  constructor(
    readonly index: string,
    /** The other key. */
    readonly key: Buffer,
  ) {
    const owner = key.length > 0 ? `key ${JSON.stringify(key.toString())}` : 'another key';
    super(`${owner} has the same value in the unique index ${index}`);
  }
}

/** The condition of an operation in a transaction or an atomic batch does not hold. Nothing was done. */
export class ConditionNotMetError extends TrilithError {
  readonly code = 'ConditionNotMet';

  constructor(
    message: string,
    /** The version of the operation's key. 0: it does not exist. */
    readonly currentVersion: bigint,
  ) {
    super(message);
  }
}

/** A Redis command has replied with an error. A script keeps the writes before its error. */
export class CommandError extends TrilithError {
  readonly code = 'Command';
  /** The first word of the message, such as `WRONGTYPE`. */
  readonly prefix = this.message.split(' ', 1)[0]!;
}

/** The cluster's state does not allow the operation. */
export class FailedPreconditionError extends TrilithError {
  readonly code = 'FailedPrecondition';
}

/** A quota or the capacity of the cluster is reached. Nothing was done. */
export class ResourceExhaustedError extends TrilithError {
  readonly code = 'ResourceExhausted';
}

/** The user is not allowed to do this, or has not authenticated. */
export class PermissionDeniedError extends TrilithError {
  readonly code = 'PermissionDenied';
}

/** The read snapshot of a scan or query has expired. Start it again. */
export class SnapshotExpiredError extends TrilithError {
  readonly code = 'SnapshotExpired';
}

/** The cursor of a scan or query was rejected. Start it again. */
export class BadCursorError extends TrilithError {
  readonly code = 'BadCursor';
}

/** The resume token is invalid or belongs to another table. */
export class BadTokenError extends TrilithError {
  readonly code = 'BadToken';
}

/** The changes after the watch's position are no longer available. Start a watch with all items. */
export class CompactedError extends TrilithError {
  readonly code = 'Compacted';

  constructor(
    readonly partition: number,
    /** The position of the watch. */
    readonly requested: bigint,
    /** Changes after this revision are available. */
    readonly oldest: bigint,
  ) {
    super(
      `changes of partition ${partition} after revision ${requested} are no longer available, ` +
        `only those after ${oldest}`,
    );
  }
}

/** The write was not applied, because another write has used its client id and sequence number. */
export class SequenceReusedError extends TrilithError {
  readonly code = 'SequenceReused';
}

/** No node could run the operation within the deadline. Nothing was done. */
export class UnavailableError extends TrilithError {
  readonly code = 'Unavailable';
}

/** There was no response within the deadline. Only reads end this way. */
export class DeadlineExceededError extends TrilithError {
  readonly code = 'DeadlineExceeded';
}

/**
 * It is unknown whether the write was applied. It may still be applied later. A new call is another write,
 * so read the key first, or make the write conditional.
 */
export class OutcomeUnknownError extends TrilithError {
  readonly code = 'OutcomeUnknown';
  override reason: Reason = 'OUTCOME_UNKNOWN';
}

/** An unexpected error of the node. */
export class InternalError extends TrilithError {
  readonly code = 'Internal';
}
