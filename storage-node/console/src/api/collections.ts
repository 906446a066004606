// Reads the elements of a collection in pages. No request costs as much as the whole collection.

import { Problem } from './client';
import { type Reply, runRead, runWrite } from './commands';
import type { Collection, Content, Key } from './items';

/** The sizes of a page. The next one is tried if the elements are too large for one reply. */
const PAGE_SIZES = [50, 10, 2, 1];
const MAX_PAGE_SIZE = Math.max(...PAGE_SIZES);

/** A label such as an index, stored data, or the fields of a stream entry. */
export type Cell = string | Content | CellTable;

export interface CellTable {
  columns: string[];
  rows: Cell[][];
}

/** Where a page begins or, if it is read backward, where it ends. */
export interface Position {
  /** The cursor of a scan, a rank, or the bound of a range of stream IDs. Missing at either end of the collection. */
  at?: string;
  isBackward?: boolean;
  /** The page before this one. A scan cannot go backward, so it returns the way it came. */
  previous?: Position;
}

export interface ElementPage extends CellTable {
  previous: Position | undefined;
  next: Position | undefined;
  /** Hashes and sets have no order, and so no last page. */
  last?: Position;
  /** The consumer groups of a stream. */
  groups?: CellTable;
}

/** Runs a command on the key of the collection. */
type Run = (name: string, ...rest: (string | number)[]) => Promise<Reply>;
type Reader = (run: Run, position: Position, size: number) => Promise<ElementPage>;

const READERS: Record<string, Reader> = {
  hash: scanReader('HSCAN', ['Field', 'Value']),
  set: scanReader('SSCAN', ['Member']),
  list: rankReader('LLEN', ['Index', 'Value'], async (run, first, last) => chunks(await run('LRANGE', first, last), 1)),
  sorted_set: rankReader('ZCARD', ['Rank', 'Member', 'Score'], async (run, first, last) => {
    const pairs = (await run('ZRANGE', first, last, 'WITHSCORES')) as [Content, Reply][];
    return pairs.map(([member, score]) => [member, labelOf(score)]);
  }),
  stream: readStream,
};

export async function readPage(table: string, { key, type }: Collection, position: Position): Promise<ElementPage> {
  const reader = READERS[type];
  if (!reader) throw new Problem(`the console does not know the type ${type}`, 400);
  const run: Run = (name, ...rest) => runRead(table, [name, key, ...rest]);
  const page = await withSmallerPages((size) => reader(run, position, size));
  return type === 'stream' ? { ...page, groups: await readGroups(table, key) } : page;
}

/** Sets the time to live in seconds; null removes it. */
export function setTtl(table: string, key: Key, ttl: number | null) {
  return runWrite(table, ttl === null ? ['PERSIST', key] : ['PEXPIRE', key, Math.ceil(ttl * 1_000)]);
}

async function withSmallerPages(read: (size: number) => Promise<ElementPage>): Promise<ElementPage> {
  let failure: unknown;
  for (const size of PAGE_SIZES) {
    try {
      return await read(size);
    } catch (error) {
      // The commands are valid, so the generic code of Redis can only mean a limit.
      if (!(error instanceof Problem && error.code === 'ERR')) throw error;
      failure = error;
    }
  }
  throw failure;
}

/** The node takes the size as a hint: it returns up to 128 elements at once, and ends a page of large ones early. */
function scanReader(command: string, columns: string[]): Reader {
  return async (run, position, size) => {
    const [{ text: at }, elements] = (await run(command, position.at ?? 0, 'COUNT', size)) as [Content, Reply];
    const next = at === '0' ? undefined : { at, previous: position };
    return { columns, rows: chunks(elements, columns.length), previous: position.previous, next };
  };
}

function rankReader(lengthCommand: string, columns: string[], read: (run: Run, first: number, last: number) => Promise<Cell[][]>): Reader {
  return async (run, { at, isBackward }, size) => {
    // The collection may have become shorter than the position.
    const length = Number(await run(lengthCommand));
    const rank = Math.min(length, Number(at ?? (isBackward ? length : 0)));
    const [start, end] = isBackward ? [Math.max(0, rank - size), rank] : [rank, Math.min(length, rank + size)];
    // An empty range must not be sent: from 0 to -1 means all elements.
    const rows = start < end ? await read(run, start, end - 1) : [];
    return {
      columns,
      rows: rows.map((cells, offset) => [String(start + offset), ...cells]),
      previous: start > 0 ? { at: String(start), isBackward: true } : undefined,
      next: end < length ? { at: String(end) } : undefined,
      last: { isBackward: true },
    };
  };
}

async function readStream(run: Run, { at, isBackward = false }: Position, size: number): Promise<ElementPage> {
  // One more entry shows whether a page follows. A reply with large entries has no room for it.
  const count = size === MAX_PAGE_SIZE ? size + 1 : size;
  const reply = isBackward ? await run('XREVRANGE', at ?? '+', '-', 'COUNT', count) : await run('XRANGE', at ?? '-', '+', 'COUNT', count);
  const found = reply as [Content, Reply][];
  const entries = found.slice(0, size);
  // Without an entry, the position is the other end of the stream.
  const beyond = (entry: [Content, Reply] | undefined, isBackward: boolean) => ({ ...(entry && { at: `(${entry[0].text}` }), isBackward });
  const ahead = found.length === count ? beyond(entries.at(-1), isBackward) : undefined;
  const behind = at === undefined ? undefined : beyond(entries[0], !isBackward);
  if (isBackward) entries.reverse();
  return {
    columns: ['ID', 'Fields'],
    rows: entries.map(([id, fields]) => [id.text, { columns: ['Field', 'Value'], rows: chunks(fields, 2) }]),
    previous: isBackward ? ahead : behind,
    next: isBackward ? behind : ahead,
    last: { isBackward: true },
  };
}

/** The columns for consumer groups after the name, with their fields in XINFO GROUPS. */
const GROUP_FIELDS = { Consumers: 'consumers', Pending: 'pending', Lag: 'lag', 'Last delivered': 'last-delivered-id' };

async function readGroups(table: string, key: Key): Promise<CellTable> {
  const groups = (await runRead(table, ['XINFO', 'GROUPS', key])) as Reply[];
  const rows = groups.map((group) => {
    const fields = new Map(chunks(group, 2).map(([name, value]) => [name?.text, value]));
    return [fields.get('name') ?? '', ...Object.values(GROUP_FIELDS).map((name) => labelOf(fields.get(name) ?? null))];
  });
  return { columns: ['Group', ...Object.keys(GROUP_FIELDS)], rows };
}

/** Divides a flat list into rows. */
function chunks(reply: Reply, length: number): Content[][] {
  const all = reply as Content[];
  return Array.from({ length: all.length / length }, (_, row) => all.slice(row * length, (row + 1) * length));
}

/** A number or an ID as text. An infinite score is a string. */
function labelOf(reply: Reply): string {
  if (reply === null) return '–';
  return typeof reply === 'object' && 'text' in reply ? reply.text : String(reply);
}
