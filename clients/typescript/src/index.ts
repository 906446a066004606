// The client of Trilith. It sends each request to the leader of its key, and retries it where that is safe.
//
//   Client ─▶ Table ─▶ pages, watch, batch, lock    the API
//                          │
//                          ▼
//                      attempts ──▶ core: partition map, connections ──▶ a node
//                          ▲                                              │
//                          └── retry: decide ◀── failures ◀───────────────┘
//
// Start reading in retry.ts. It decides what happens after a failure, and guarantees that a write is never
// applied twice. A write with an unknown outcome fails with an `OutcomeUnknownError`, and one that was
// certainly not applied never does.

export type { Bytes } from './bytes.js';
export { Client, type TableOptions, connect } from './client.js';
export type { Argument, Reply } from './command.js';
export type { Election, Leader } from './election.js';
export * from './errors.js';
export type { Limit, Reason } from './reasons.js';
export type { Collection, Content, Item } from './item.js';
export type { Lock, LockOptions, TryLockOptions } from './lock.js';
export type {
  AddOptions,
  AddResult,
  Condition,
  DeleteResult,
  GetOptions,
  Operation,
  Patch,
  PutJsonOptions,
  PutOptions,
  PutResult,
  ResultOf,
  ResultsOf,
} from './operation.js';
export type { CallOptions, Options } from './options.js';
export type { Page, PageOptions } from './pages.js';
export { slot } from './slot.js';
export type {
  Compare,
  CountOptions,
  IndexOptions,
  QueryCondition,
  QueryOptions,
  ScanOptions,
  Table,
  Txn,
  TxnResult,
} from './table.js';
export type { Watch, WatchEvent, WatchOptions } from './watch.js';
