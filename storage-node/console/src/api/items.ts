// Reads and writes items. Values stay exactly as they are stored, because JSON numbers may have more digits than
// JavaScript keeps.

import { bytes, count } from '../format';
import { api, Problem, problemOf, type Schemas, unwrap } from './client';

/** An item whose value is still unparsed JSON; see [[parseItems]]. */
export type Item = Schemas['Item'] & { value?: string };

/** A key, in base64url if it is not UTF-8. */
export type Key = { key: string } | { key64: string };

export interface Content {
  /** The format of the value. JSON and text can be edited, other bytes are read-only. */
  kind: 'json' | 'text' | 'bytes';
  /** The value: stored JSON, text, or bytes in base64. */
  text: string;
}

export interface Entry extends Content {
  key: Key;
  version: number;
  /** The remaining time to live in seconds; null if the item does not expire. */
  ttl: number | null;
}

/** A hash, list, set, sorted set or stream. It has no value, so it cannot be passed to [[write]]. */
export type Collection = Schemas['Collection'] & Omit<Entry, keyof Content>;

/** Parses a response with items, and keeps their values as unparsed JSON. */
export function parseItems<T>(response: string): T {
  const name = '"value":';
  let parsable = '';
  let end = 0;
  // Only items have a member of this name. The search skips the content of their values.
  for (let at = response.indexOf(name); at >= 0; at = response.indexOf(name, end)) {
    const begin = at + name.length;
    parsable += response.slice(end, begin);
    end = endOfValue(response, begin);
    parsable += JSON.stringify(response.slice(begin, end));
  }
  return JSON.parse(parsable + response.slice(end));
}

/** Finds the end of a JSON value: the first comma or bracket outside of it. */
function endOfValue(json: string, begin: number): number {
  let depth = 0;
  let quoted = false;
  for (let at = begin; at < json.length; at++) {
    const char = json.charAt(at);
    if (char === '\\') at += 1;
    else if (char === '"') quoted = !quoted;
    else if (quoted) continue;
    else if (depth === 0 && ',}'.includes(char)) return at;
    else if ('[{'.includes(char)) depth += 1;
    else if (']}'.includes(char)) depth -= 1;
  }
  return json.length;
}

/** Returns the value of an item and its format. */
export function contentOf({ value = '', encoding }: Item): Content {
  if (!value.startsWith('"') || encoding === 'json') return { kind: 'json', text: value };
  return { kind: encoding ? 'bytes' : 'text', text: JSON.parse(value) };
}

/** The length of values in a list. */
const PREVIEW_LENGTH = 120;
const PREVIEW_BYTES = 15;

/** The name of each type of collection, of one element, and of several. */
const COLLECTION_NAMES: Record<string, [string, string, string]> = {
  hash: ['Hash', 'field', 'fields'],
  list: ['List', 'element', 'elements'],
  set: ['Set', 'member', 'members'],
  sorted_set: ['Sorted set', 'member', 'members'],
  stream: ['Stream', 'entry', 'entries'],
};

export function describeCollection({ type, length }: Schemas['Collection']): string {
  const [name, one, many] = COLLECTION_NAMES[type] ?? [type, 'element', 'elements'];
  return `${name} (${count(length, one, many)})`;
}

/** The beginning of a value, or the type and length of a collection. */
export function preview(item: Item): string {
  return item.collection ? describeCollection(item.collection) : previewOf(contentOf(item));
}

/** The beginning of a value, in one line. */
export function previewOf({ kind, text }: Content): string {
  if (kind === 'bytes') return `Binary (${bytes(bytesIn(text))}) ${hex(text.slice(0, (PREVIEW_BYTES / 3) * 4), ' ')}`;
  // The copy lets the browser free the full value, which a slice would keep in memory.
  return text.length > PREVIEW_LENGTH ? `${[...text.slice(0, PREVIEW_LENGTH)].join('')}…` : text;
}

/** The number of bytes that a base64 string encodes. */
export function bytesIn(base64: string): number {
  return Math.floor((base64.replace(/=+$/, '').length * 3) / 4);
}

/** The JSON members for a value in a request. Without `encoding`, a JSON string would be stored as text. */
function membersOf({ kind, text }: Entry): string {
  return kind === 'json' ? `"value":${text.trim()},"encoding":"json"` : `"value":${JSON.stringify(text)}`;
}

/** Whether two entries have the same stored value. */
export function hasSameValue(one: Entry, other: Entry): boolean {
  return membersOf(one) === membersOf(other);
}

export function keyOf({ key, key64 }: Pick<Item, 'key' | 'key64'>): Key {
  return typeof key === 'string' ? { key } : { key64: key64 ?? '' };
}

export function formatKey(key: Key): string {
  return 'key' in key ? key.key : `0x${hex(key.key64)}`;
}

export function bytesOf(key: Key): Uint8Array {
  return 'key' in key ? new TextEncoder().encode(key.key) : fromBase64(key.key64);
}

/** Decodes base64 or base64url. */
export function fromBase64(base64: string): Uint8Array<ArrayBuffer> {
  const binary = atob(base64.replaceAll('-', '+').replaceAll('_', '/'));
  return new Uint8Array(binary.length).map((_, at) => binary.charCodeAt(at));
}

export function toBase64(data: Uint8Array): string {
  return btoa(Array.from(data, (byte) => String.fromCharCode(byte)).join(''));
}

function hex(base64: string, separator = ''): string {
  return Array.from(fromBase64(base64), (byte) => byte.toString(16).padStart(2, '0')).join(separator);
}

/** The number of bytes in a line of a hex dump. */
const LINE_BYTES = 12;

/** The first bytes of a base64 string: offset, bytes in hex, and bytes as ASCII. */
export function hexDump(base64: string, length: number): string {
  const lines = [];
  // Four characters of base64 encode three bytes.
  for (let offset = 0; offset < Math.min(length, bytesIn(base64)); offset += LINE_BYTES) {
    const part = base64.slice((offset / 3) * 4, ((offset + LINE_BYTES) / 3) * 4);
    const ascii = atob(part).replaceAll(/[^ -~]/g, '.');
    lines.push(`${offset.toString(16).padStart(6, '0')}  ${hex(part, ' ').padEnd(3 * LINE_BYTES)} ${ascii}`);
  }
  return lines.join('\n');
}

function urlOf(table: string, key: Key): string {
  const [name, text] = Object.entries(key)[0] as [string, string];
  return `/api/v1/tables/${encodeURIComponent(table)}/kv?${name}=${encodeURIComponent(text)}`;
}

export async function read(table: string, key: Key): Promise<Entry | Collection> {
  const params = { path: { table }, query: key };
  const item = await unwrap(api.GET('/api/v1/tables/{table}/kv', { params, parseAs: 'text' })).then(parseItems<Item>, (problem: Problem) => {
    // The node refuses to read a collection as a value. Only a scan has its type, length and version.
    if (problem.status !== 409) throw problem;
    return scanOne(table, key);
  });
  return { ...(item.collection ?? contentOf(item)), key, version: item.version ?? 0, ttl: item.ttl ?? null };
}

/** A key is the first of all keys that begin with it. */
async function scanOne(table: string, key: Key): Promise<Item> {
  const escaped = (key: Key) => hex(toBase64(bytesOf(key))).replaceAll(/../g, '%$&');
  // The default serializer cannot send bytes that are not UTF-8.
  const querySerializer = () => `limit=1&prefix=${escaped(key)}`;
  const page = await unwrap(api.GET('/api/v1/tables/{table}/kv/range', { params: { path: { table } }, querySerializer, parseAs: 'text' }));
  const [item] = parseItems<{ items: Item[] }>(page).items;
  if (!item || escaped(keyOf(item)) !== escaped(key)) throw new Problem('there is no such key in this table', 404);
  return item;
}

/** Writes an item if it still has the version of the entry; version 0 means that it must not exist. */
export async function write(table: string, entry: Entry, keepTtl: boolean): Promise<number> {
  const ttl = entry.ttl === null || keepTtl ? '' : `,"ttl":${entry.ttl}`;
  const condition: Record<string, string> =
    entry.version === 0 ? { 'if-none-match': '*' } : { 'if-match': `"${entry.version}"` };
  const request = {
    method: 'PUT',
    headers: { 'content-type': 'application/json', ...condition },
    body: `{${membersOf(entry)}${ttl}}`,
  };
  const url = urlOf(table, entry.key) + (keepTtl ? '&keepTtl=true' : '');
  const response = await fetch(url, request).catch(() => null);
  // A proxy may send something other than JSON, and the response may be incomplete.
  const body = await response?.json().catch(() => null);
  if (response && !response.ok) throw problemOf(body, response.status);
  if (!body) throw new Problem('Connection to the node lost: it is not known whether the item was written', 0);
  return body.version;
}

export function remove(table: string, key: Key, version: number) {
  const params = { path: { table }, query: key, header: { 'If-Match': `"${version}"` } };
  return unwrap(api.DELETE('/api/v1/tables/{table}/kv', { params }));
}
