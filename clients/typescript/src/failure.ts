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

/** Converts a failure, without the history of the call. */
export function errorOf(failure: Failure): TrilithError {
  const error = errorOfReason(failure);
  const operation = failure.detail?.failed_operation;
  return operation ? Object.assign(error, { operation, message: failure.message }) : error;
}

function errorOfReason({ code, message, detail }: Failure): TrilithError {
  switch (detail?.detail) {
    case 'over_limit': {
      const { what, limit, actual } = detail.over_limit!;
      return new OverLimitError(what, Number(limit), Number(actual));
    }
    case 'unknown_table':
      return new UnknownTableError(detail.unknown_table!.table);
    case 'cross_slot':
      return new CrossSlotError();
    case 'bad_cursor':
      return new BadCursorError(`the cursor cannot be used: ${detail.bad_cursor!.why}`);
    case 'bad_token':
      return new BadTokenError(`the resume token cannot be used: ${detail.bad_token!.why}`);
    case 'snapshot_expired':
      return new SnapshotExpiredError(message);
    case 'compacted': {
      const { partition, requested, oldest } = detail.compacted!;
      return new CompactedError(Number(partition), BigInt(requested), BigInt(oldest));
    }
    case 'already_exists':
      return new AlreadyExistsError(message);
    case 'outcome_unknown':
      return new OutcomeUnknownError(detail.outcome_unknown!.why);
    case 'not_leader':
    case 'wrong_epoch':
    case 'retry_after':
      return new UnavailableError(message);
    case 'condition_not_met':
      return new ConditionNotMetError(message);
    case 'unsuitable':
      return new (detail.unsuitable!.why === 'WRONG_TYPE' ? WrongTypeError : UnsuitableError)(message);
    case 'index_not_ready':
    case 'wrong_cluster':
      return new FailedPreconditionError(message);
    case 'unique_violation':
      return new UniqueViolationError(detail.unique_violation!.index, detail.unique_violation!.key);
    case 'unknown_index':
      return new NotFoundError(message);
    case 'sequence_reused':
      return new SequenceReusedError(message);
    default:
      return errorOfCode(code, message);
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
