import { status } from '@grpc/grpc-js';

import {
  AlreadyExistsError,
  BadCursorError,
  BadTokenError,
  CompactedError,
  ConditionNotMetError,
  CrossSlotError,
  DeadlineExceededError,
  FailedPreconditionError,
  InternalError,
  InvalidArgumentError,
  NotFoundError,
  OutcomeUnknownError,
  OverLimitError,
  PermissionDeniedError,
  ResourceExhaustedError,
  SequenceReusedError,
  SnapshotExpiredError,
  UnavailableError,
  UniqueViolationError,
  UnknownTableError,
  UnsuitableError,
  WrongTypeError,
  type TrilithError,
} from './errors.js';
import type { Failure } from './messages.js';
import { type Limit, ROWS, type Reason } from './reasons.js';

/** The errors that have only a message. */
const PLAIN_ERRORS = {
  AlreadyExists: AlreadyExistsError,
  BadCursor: BadCursorError,
  BadToken: BadTokenError,
  DeadlineExceeded: DeadlineExceededError,
  FailedPrecondition: FailedPreconditionError,
  Internal: InternalError,
  InvalidArgument: InvalidArgumentError,
  NotFound: NotFoundError,
  PermissionDenied: PermissionDeniedError,
  ResourceExhausted: ResourceExhaustedError,
  SequenceReused: SequenceReusedError,
  SnapshotExpired: SnapshotExpiredError,
  Unavailable: UnavailableError,
  Unsuitable: UnsuitableError,
  WrongType: WrongTypeError,
};

/** Returns nothing if the failure is not from a node, or has a newer reason. */
export function reasonOf({ detail }: Failure): Reason | undefined {
  const name = String(detail?.reason).replace(/^REASON_/, '');
  return name in ROWS ? (name as Reason) : undefined;
}

/** Converts a failure, without the history of the call. */
export function errorOf(failure: Failure): TrilithError {
  const reason = reasonOf(failure);
  const error = reason
    ? Object.assign(errorOfReason(reason, failure), { reason })
    : errorOfCode(failure.code, failure.message);
  const operation = failure.detail?.failed_operation;
  return operation ? Object.assign(error, { operation, message: failure.message }) : error;
}

function errorOfReason(reason: Reason, { message, detail }: Failure): TrilithError {
  const { error } = ROWS[reason];
  switch (error) {
    case 'OverLimit': {
      const { what, limit, actual } = detail!.over_limit!;
      const name = typeof what === 'string' ? (what.replace(/^LIMIT_/, '') as Limit) : 'UNSPECIFIED';
      return new OverLimitError(message, name, Number(limit), Number(actual));
    }
    case 'UnknownTable':
      return new UnknownTableError(detail!.unknown_table!.table);
    case 'ConditionNotMet':
      return new ConditionNotMetError(message, BigInt(detail!.condition_not_met?.current_version ?? 0));
    case 'CrossSlot':
      return new CrossSlotError();
    case 'Compacted': {
      const { partition, requested, oldest } = detail!.compacted!;
      return new CompactedError(Number(partition), BigInt(requested), BigInt(oldest));
    }
    case 'OutcomeUnknown':
      return new OutcomeUnknownError(detail!.outcome_unknown!.why);
    case 'UniqueViolation':
      return new UniqueViolationError(detail!.unique_violation!.index, detail!.unique_violation!.key);
    default:
      return new PLAIN_ERRORS[error](message);
  }
}

function errorOfCode(code: number, message: string): TrilithError {
  switch (code) {
    case status.INVALID_ARGUMENT:
    case status.OUT_OF_RANGE:
      return new InvalidArgumentError(message);
    case status.UNIMPLEMENTED:
      return new InvalidArgumentError(
        'the node does not support this call: it may run an older version, or this is not its port for ' +
          `clients (${message})`,
      );
    case status.NOT_FOUND:
      return new NotFoundError(message);
    case status.ALREADY_EXISTS:
      return new AlreadyExistsError(message);
    case status.FAILED_PRECONDITION:
      return new FailedPreconditionError(message);
    case status.RESOURCE_EXHAUSTED:
      return new ResourceExhaustedError(message);
    case status.PERMISSION_DENIED:
    case status.UNAUTHENTICATED:
      return new PermissionDeniedError(message);
    case status.UNAVAILABLE:
    case status.ABORTED:
    case status.CANCELLED:
      return new UnavailableError(message);
    case status.DEADLINE_EXCEEDED:
      return new DeadlineExceededError(message);
    default:
      return new InternalError(message);
  }
}
