// The messages of the protocol, as far as this client uses them, and its methods. Their descriptors are
// embedded, so there is no generated code.
//
// In requests a field with its default value must be `undefined`: otherwise it would be sent. In a `oneof`,
// such as `exists: false`, that is intended.

import {
  type MessageTypeDefinition,
  type MethodDefinition,
  type ServiceDefinition,
  loadFileDescriptorSetFromBuffer,
  loadFileDescriptorSetFromObject,
} from '@grpc/proto-loader';

import { type Bytes, toBuffer } from './bytes.js';
import { DESCRIPTORS } from './descriptors.js';

const definitions = loadFileDescriptorSetFromBuffer(Buffer.from(DESCRIPTORS, 'base64'), {
  defaults: true,
  enums: String,
  longs: String,
  oneofs: true,
});

export type Method<Request, Response> = MethodDefinition<Request, object, object, Response>;

function method<Request, Response>(service: 'KV' | 'Admin', name: string): Method<Request, Response> {
  const methods = definitions[`trilith.v1.${service}`] as ServiceDefinition;
  return methods[name] as unknown as Method<Request, Response>;
}

export const methods = {
  get: method<GetRequest, GetResponse>('KV', 'Get'),
  put: method<PutRequest, PutResponse>('KV', 'Put'),
  delete: method<DeleteRequest, DeleteResponse>('KV', 'Delete'),
  exists: method<ExistsRequest, ExistsResponse>('KV', 'Exists'),
  modify: method<ModifyRequest, ModifyResponse>('KV', 'Modify'),
  batch: method<BatchRequest, BatchResponse>('KV', 'Batch'),
  txn: method<TxnRequest, TxnResponse>('KV', 'Txn'),
  command: method<CommandRequest, CommandResponse>('KV', 'Command'),
  scan: method<ScanRequest, PageResponse>('KV', 'Scan'),
  query: method<QueryRequest, PageResponse>('KV', 'Query'),
  watch: method<WatchRequest, WatchResponse>('KV', 'Watch'),
  map: method<object, MapResponse>('Admin', 'Map'),
  createTable: method<CreateTableRequest, object>('Admin', 'CreateTable'),
  alterTable: method<AlterTableRequest, object>('Admin', 'AlterTable'),
  dropTable: method<{ name: string }, object>('Admin', 'DropTable'),
  listTables: method<object, { tables: { name: string }[] }>('Admin', 'ListTables'),
};

/** Returns `undefined` instead of a default value. */
export function unlessDefault<T extends string | number | boolean>(value: T | undefined): T | undefined {
  return value || undefined;
}

/** Converts bytes for a request. */
export function unlessEmpty(bytes: Bytes | undefined): Buffer | undefined {
  return bytes?.length ? toBuffer(bytes) : undefined;
}

/** Converts a time to live. It is never 0, which has a special meaning in the protocol. */
export function ttlMessage(ttlMs: number | undefined): number | undefined {
  return ttlMs === undefined ? undefined : Math.max(1, Math.round(ttlMs));
}

/** The highest limit that nodes allow for the keys and values in the response to a batch or transaction. */
export const MAX_READ_BYTES = 16 * 1024 * 1024;

/** A 64-bit integer. */
type Long = string;

export interface ConditionMessage {
  exists?: boolean;
  version?: Long;
}

/** Identifies a write, so that it is applied only once even if it is sent several times. */
export interface SequenceMessage {
  client_id: Buffer;
  number: number;
  lowest_unacknowledged: number;
  attempt: number;
  age_ms: number;
}

export interface ItemMessage {
  key: Buffer;
  value: Buffer;
  version: Long;
  content: `CONTENT_KIND_${string}`;
  ttl_ms?: Long;
  size: Long;
}

interface KeyRequest {
  /** Not in a batch or a transaction, which has one itself. */
  table?: string;
  key?: Buffer | undefined;
}

export interface GetRequest extends KeyRequest {
  stale?: boolean | undefined;
  paths?: readonly string[] | undefined;
  touch_ms?: number | undefined;
}

export interface GetResponse {
  item: ItemMessage | null;
}

export interface PutRequest extends KeyRequest {
  value?: Buffer | undefined;
  condition?: ConditionMessage | undefined;
  ttl_ms?: number | undefined;
  content?: `CONTENT_KIND_${string}` | undefined;
  sequence?: SequenceMessage | undefined;
}

export interface PutResponse {
  version: Long;
}

export interface DeleteRequest extends KeyRequest {
  condition?: ConditionMessage | undefined;
  sequence?: SequenceMessage | undefined;
}

export interface DeleteResponse {
  deleted: boolean;
}

export interface ExistsRequest extends KeyRequest {
  await_deletion?: boolean;
}

export interface ExistsResponse {
  exists: boolean;
}

export interface ModifyRequest extends KeyRequest {
  renew?: { lifetime: { ttl_ms: number }; keep_version: boolean };
  add?: Long;
  merge_patch?: Buffer;
  json_patch?: Buffer;
  condition?: ConditionMessage | undefined;
  sequence?: SequenceMessage | undefined;
}

export interface ModifyResponse {
  version: Long;
  number: Long;
}

export type OperationMessage =
  | { get: GetRequest }
  | { put: PutRequest }
  | { delete: DeleteRequest }
  | { exists: ExistsRequest }
  | { modify: ModifyRequest }
  | { txn: TxnRequest };

export interface ResultMessage {
  result: string;
  get?: GetResponse;
  put?: PutResponse;
  delete?: DeleteResponse;
  exists?: ExistsResponse;
  modify?: ModifyResponse;
  txn?: TxnResponse;
  failure?: Failure;
}

export interface BatchRequest {
  table: string;
  operations: OperationMessage[];
  atomic?: boolean | undefined;
  max_read_bytes: number;
  sequence?: SequenceMessage | undefined;
}

export interface BatchResponse {
  results: ResultMessage[];
}

export interface CompareMessage {
  key?: Buffer | undefined;
  exists?: boolean;
  version_equals?: Long;
  version_below?: Long;
  value_equals?: Buffer;
  matches?: string;
}

export interface TxnRequest {
  table?: string;
  compares: CompareMessage[];
  then: OperationMessage[];
  otherwise: OperationMessage[];
  /** Only in the outer request. */
  max_read_bytes?: number;
  sequence?: SequenceMessage | undefined;
}

export interface TxnResponse {
  succeeded: boolean;
  results: ResultMessage[];
}

export interface CommandRequest {
  table: string;
  arguments: Buffer[];
  sequence?: SequenceMessage | undefined;
}

export interface CommandResponse {
  reply: ReplyMessage | null;
}

export type ReplyMessage =
  | { kind?: undefined }
  | { kind: 'data'; data: Buffer }
  | { kind: 'status'; status: string }
  | { kind: 'integer'; integer: Long }
  | { kind: 'number'; number: number }
  | { kind: 'boolean'; boolean: boolean }
  | { kind: 'array'; array: { elements: ReplyMessage[] } }
  | { kind: 'map'; map: { pairs: { key: ReplyMessage | null; value: ReplyMessage | null }[] } }
  | { kind: 'error'; error: string };

/** The fields that a scan and a query have in common. */
export interface PageRequest {
  table: string;
  limit?: number | undefined;
  reverse?: boolean | undefined;
  keys_only?: boolean | undefined;
  cursor?: Buffer | undefined;
  stale?: boolean | undefined;
  snapshot_ms?: number | undefined;
}

export interface ScanRequest extends PageRequest {
  start?: Buffer | undefined;
  end?: Buffer | undefined;
  prefix?: Buffer | undefined;
  filter?: string | undefined;
  paths?: readonly string[] | undefined;
}

export interface QueryRequest extends PageRequest {
  index: string;
  equals?: string;
  any_of?: { values: readonly string[] };
  prefix?: string;
  range?: { start?: string | undefined; end?: string | undefined };
  missing?: Record<string, never>;
  count?: boolean;
}

export interface PageResponse {
  items: ItemMessage[];
  cursor: Buffer;
  /** Only in the response to a query. */
  count?: Long;
}

export interface WatchRequest {
  begin: {
    table: string;
    token?: Buffer | undefined;
    with_items?: boolean | undefined;
    interests: {
      key?: Buffer;
      prefix?: Buffer;
      range?: { start?: Buffer | undefined; end?: Buffer | undefined };
      without_values?: boolean | undefined;
      before?: boolean | undefined;
    }[];
    progress_ms: number;
  };
}

export interface EventMessage {
  kind: 'KIND_PUT' | 'KIND_DELETE' | 'KIND_EXPIRE' | 'KIND_CLEAR' | 'KIND_ITEM';
  key: Buffer;
  item: ItemMessage | null;
  before: ItemMessage | null;
  revision: Long;
  first_slot: number;
  last_slot: number;
}

export interface WatchResponse {
  events: EventMessage[];
  token: Buffer;
  items_sent: boolean;
}

export interface MapResponse {
  tables: { table: number; name: string; buckets: number }[];
  partitions: { table: number; first_bucket: number; last_bucket: number; epoch: Long; leader: Buffer }[];
  nodes: { node: Buffer; state: string; addresses: { grpc: string } | null }[];
}

export interface CreateTableRequest {
  name: string;
  partitions?: number | undefined;
  options: {
    default_ttl_ms?: number | undefined;
    values?: { constraint: 'CONSTRAINT_JSON_ONLY' } | undefined;
  };
  wait: boolean;
}

export interface AlterTableRequest {
  name: string;
  add_indexes?: { name: string; path: string; type?: string | undefined; unique?: boolean | undefined }[];
  drop_indexes?: string[];
}

/** The error of an operation. */
export interface Failure {
  /** The gRPC status code. */
  code: number;
  message: string;
  /** The typed reason, if there is one. */
  detail: ErrorDetail | null;
}

/** The value of an enum is a number if this client does not know it. */
export interface ErrorDetail {
  reason: string | number;
  retry_after_ms: number;
  failed_operation?: string;
  not_leader?: { leader_node: Buffer; leader_address: string };
  over_limit?: { what: string | number; limit: Long; actual: Long };
  condition_not_met?: { current_version: Long };
  outcome_unknown?: { why: string };
  unknown_table?: { table: string };
  compacted?: { partition: Long; requested: Long; oldest: Long };
  unique_violation?: { index: string; key: Buffer };
}

/** `google.rpc.Status`, which contains the typed reason of a failed call. */
const rpcStatus = loadFileDescriptorSetFromObject(
  {
    file: [
      {
        name: 'status.proto',
        package: 'google.rpc',
        syntax: 'proto3',
        messageType: [
          {
            name: 'Status',
            field: [
              {
                name: 'details',
                number: 3,
                label: 'LABEL_REPEATED',
                type: 'TYPE_MESSAGE',
                typeName: '.google.rpc.Any',
              },
            ],
          },
          {
            name: 'Any',
            field: [
              { name: 'type_url', number: 1, label: 'LABEL_OPTIONAL', type: 'TYPE_STRING' },
              { name: 'value', number: 2, label: 'LABEL_OPTIONAL', type: 'TYPE_BYTES' },
            ],
          },
        ],
      },
    ],
  },
  { defaults: true },
)['google.rpc.Status'] as MessageTypeDefinition<object, { details: { type_url: string; value: Buffer }[] }>;
const errorDetail = definitions['trilith.v1.ErrorDetail'] as MessageTypeDefinition<object, ErrorDetail>;

/** Converts a gRPC status. `details` is the content of `grpc-status-details-bin`. */
export function failureOfStatus(code: number, message: string, details: Buffer | undefined): Failure {
  const any =
    details &&
    rpcStatus.deserialize(details).details.find((any) => any.type_url.endsWith('/trilith.v1.ErrorDetail'));
  return { code, message, detail: any ? errorDetail.deserialize(any.value) : null };
}
