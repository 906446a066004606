// Batches of independent operations. Nodes distribute them to the leaders of their keys.

import { status } from '@grpc/grpc-js';

import { Attempts } from './attempts.js';
import type { Core } from './core.js';
import { OutcomeUnknownError, OverLimitError, TrilithError, UnavailableError } from './errors.js';
import { reasonOf } from './failure.js';
import { type Failure, MAX_READ_BYTES, type ResultMessage, methods, unlessEmpty } from './messages.js';
import type { EncodedOperation, Operation, ResultOf } from './operation.js';
import type { CallOptions } from './options.js';
import { AttemptFailure, finalError } from './retry.js';

/** The maximum number of operations in one request: the limit of the nodes for a batch. */
const MAX_OPERATIONS = 1_000;
/** The maximum size of one request. A larger value gets a request of its own. */
const MAX_BYTES = 4 * 1024 * 1024;

type Result = ResultOf<Operation> | TrilithError;

/**
 * Runs independent operations, in as many requests as necessary. The deadline applies to all of them
 * together.
 */
export async function runBatch(
  core: Core,
  table: string,
  operations: readonly EncodedOperation[],
  { deadlineMs = core.settings.deadlineMs, signal }: CallOptions,
): Promise<Result[]> {
  const deadline = performance.now() + deadlineMs;
  const run = async (part: readonly EncodedOperation[]): Promise<Result[]> => {
    const options = { deadlineMs: Math.max(0, deadline - performance.now()), signal };
    const results = await runRequest(core, table, part, options);
    // A key that the batch also writes cannot be read again: the read would see a later write.
    const written = new Set(part.filter(isWrite).map(idOf));
    const missing = part.flatMap((operation, index) => {
      const result = results[index];
      const didNotFit = result instanceof OverLimitError && result.what === 'READ_BYTES';
      return didNotFit && !written.has(idOf(operation)) ? [index] : [];
    });
    if (missing.length > 0 && missing.length < part.length) {
      const values = await run(missing.map((index) => part[index]!));
      missing.forEach((index, position) => (results[index] = values[position]!));
    }
    return results;
  };

  const results: Result[] = [];
  for (const part of split(operations)) {
    try {
      results.push(...(await run(part)));
    } catch (error) {
      // The batch was cancelled.
      const hasWritten = operations.slice(0, results.length).some(isWrite);
      if (error instanceof TrilithError || !hasWritten) throw error;
      throw new OutcomeUnknownError('the batch was cancelled after a part of it was sent', { cause: error });
    }
  }
  return results;
}

/** Runs one request until each operation has a result. Only a cancellation throws. */
async function runRequest(
  core: Core,
  table: string,
  operations: readonly EncodedOperation[],
  options: CallOptions,
): Promise<Result[]> {
  const ids = operations.map(idOf);
  const hasWrites = operations.some(isWrite);
  // Otherwise the order of the operations on a key would matter for a retry of some of them.
  const canRetrySome = !hasWrites || new Set(ids).size === ids.length;
  const results: (ResultMessage | undefined)[] = operations.map(() => undefined);
  const isDone = (index: number) => results[index] !== undefined && !failureIn(results[index]);
  /** Operations that may have been applied although a node returned an error for them. */
  const ambiguous = new Set<number>();
  /** The number of attempts that failed only because of such an operation. */
  let partialFailures = 0;

  const target = { table, key: operations[0]!.key };
  const effect = hasWrites ? 'sequenced' : 'read_only';
  const attempts = new Attempts(core, effect, options, target, operations.length);
  let error: TrilithError = new UnavailableError('the node returned no result');
  try {
    await attempts.unary(
      methods.batch,
      (sequence) => ({
        table,
        // Nodes identify an operation by its index, so a finished one is replaced by a read.
        operations: operations.map(({ key, message }, index) =>
          isDone(index) ? { exists: { key: unlessEmpty(key) } } : message,
        ),
        max_read_bytes: MAX_READ_BYTES,
        sequence,
      }),
      (response) => {
        if (response.results.length !== operations.length) return mismatch();
        const failures: AttemptFailure[] = [];
        response.results.forEach((result, index) => {
          if (isDone(index)) return;
          results[index] = result;
          const failure = failureIn(result);
          if (!failure) return;
          if (failure.isAmbiguous) ambiguous.add(index);
          failures.push(failure);
        });
        if (!canRetrySome) return undefined;
        const decisive =
          failures.find((failure) => failure.isAmbiguous) ??
          failures.find((failure) => failure.error instanceof UnavailableError) ??
          failures[0];
        partialFailures += decisive?.isAmbiguous ? 1 : 0;
        return decisive;
      },
    );
  } catch (thrown) {
    if (options.signal?.aborted || !(thrown instanceof TrilithError)) throw thrown;
    error = thrown;
  }

  const hasLostResponse = attempts.history.ambiguous > partialFailures;
  return operations.map((operation, index) => {
    const result = results[index];
    if (!result) return error;
    const failure = failureIn(result);
    if (failure) {
      const history = { ambiguous: hasLostResponse || ambiguous.has(index) ? 1 : 0 };
      return finalError(isWrite(operation) ? 'sequenced' : 'read_only', history, failure);
    }
    const isLate =
      hasLostResponse &&
      !isWrite(operation) &&
      operations.some((other, later) => later > index && isWrite(other) && ids[later] === ids[index]);
    return isLate
      ? new UnavailableError(
          'the key could only be read after a later write of the batch may have been applied',
        )
      : operation.resultOf(result);
  });
}

/** The failure of an operation. A condition that does not hold counts as a result. */
function failureIn({ failure }: ResultMessage): AttemptFailure | undefined {
  return failure && reasonOf(failure) !== 'CONDITION_NOT_MET' ? AttemptFailure.rejected(failure) : undefined;
}

/** Splits a list into requests within the limits. */
function* split(operations: readonly EncodedOperation[]): Generator<readonly EncodedOperation[]> {
  let [start, bytes] = [0, 0];
  for (const [index, operation] of operations.entries()) {
    const size = operation.size;
    if (index > start && (index - start === MAX_OPERATIONS || bytes + size > MAX_BYTES)) {
      yield operations.slice(start, index);
      [start, bytes] = [index, 0];
    }
    bytes += size;
  }
  if (start < operations.length) yield operations.slice(start);
}

/** The key of an operation as a string that can be compared. */
function idOf({ key }: EncodedOperation): string {
  return key.toString('latin1');
}

function isWrite(operation: EncodedOperation): boolean {
  return operation.isWrite;
}

function mismatch(): AttemptFailure {
  const failure: Failure = {
    code: status.INTERNAL,
    message: 'the result does not match the operation',
    detail: null,
  };
  return AttemptFailure.rejected(failure);
}
