// Finds what clearly stands out in the load. An idle or evenly loaded cluster has no findings.

import type { Schemas } from '../api/client';
import { bytes, decimal, percent, rate, time } from '../format';
import { busiestFirst, clientNameOf, keyNameOf, meanOf, userNameOf, waitingOn } from './rows';

type Top = Schemas['Top'];
type Node = Schemas['TopNode'];
type Row = Schemas['TopRow'];
type Usage = Schemas['TopUsage'];

export interface Finding {
  /** The node that it is about, and its weakness in a few words. */
  node?: { name: string; label: string };
  /** The measure by which a key, user or operation stands out. */
  measure?: keyof Usage;
  message: string;
  advice: string;
}

const MIN_HOT_KEY_SHARE = 1 / 3;
const MIN_HOT_KEY_CALLS_PER_SECOND = 20;
const MIN_LARGE_BYTES_PER_SECOND = 1 << 20;
/** Large requests have this many times the mean size of the others. */
const MIN_SIZE_RATIO = 10;
const MIN_EXECUTION_SECONDS_PER_SECOND = 0.25;
/** Many fast writes also add up to much time, but they block nothing for long. */
const MIN_EXECUTION_SECONDS = 0.001;
/** Shorter waits for a processor or a disk are normal. */
export const MIN_DELAY_SECONDS = 0.003;
/** A slow node has this many times the median of the other nodes. */
const MIN_NODE_RATIO = 3;
/** Below this rate, a mean has too few samples. */
const MIN_CALLS_PER_SECOND = 1;

/** What a node can be short of. Without processor time its syncs take long too, so only the first counts. */
const RESOURCES = [
  {
    cause: 'processor',
    label: 'short of processor time',
    delayOf: (node: Node) => node.processorDelaySeconds,
    describe: (name: string, delay: string) => `${name} is short of processor time: a task waits ${delay}`,
    effect: 'This delays the requests that it receives, and those for the partitions that it leads.',
    advice: 'Give the node more processors, or move other programs off its machine.',
  },
  {
    cause: 'disk',
    label: 'slow disk',
    delayOf: (node: Node) => node.syncSeconds ?? null,
    describe: (name: string, delay: string) => `The disk of ${name} is slow: a sync takes ${delay}`,
    effect: 'A write needs only a majority of the disks, so clients may not notice it unless another node is slow or lost.',
    advice: 'Check the disk and what else uses it, or drain the node.',
  },
];

export function findingsOf(top: Top): Finding[] {
  const large = largeRequests(top);
  // Large values take long to execute, so the operation that carries them is no second cause.
  const isExplained = ({ script, usage }: Row) => large.length > 0 && !script && usage.bytesPerSecond > top.total.bytesPerSecond / 2;
  const operations = top.operations.filter((row) => !isExplained(row));
  return [...slowNodes(top), ...hotKeys(top), ...large, ...slowExecutions({ ...top, operations })];
}

function slowNodes({ nodes }: Top): Finding[] {
  const isIdle = nodes.reduce((sum, node) => sum + node.callsPerSecond, 0) < MIN_CALLS_PER_SECOND;
  const findings: Finding[] = RESOURCES.flatMap(({ cause, label, delayOf, describe, effect, advice }) =>
    nodes.flatMap((node) => {
      const others = nodes.filter((other) => other !== node);
      const delay = delayOf(node);
      // A disk that hangs completes no sync, so it has no delay.
      if (delay !== null && delay < MIN_DELAY_SECONDS) return [];
      const usualDelay = median(others.flatMap((other) => delayOf(other) ?? []));
      if (!isIdle && delay !== null && usualDelay !== undefined && delay >= MIN_NODE_RATIO * usualDelay) {
        const message = `${describe(node.name, time(delay))}, and ${time(usualDelay)} on other nodes.`;
        return { node: { name: node.name, label }, message, advice: `${effect} ${advice}` };
      }
      const waiting = waitingOn(node, cause);
      const usualWaiting = median(others.map((other) => waitingOn(other, cause))) ?? 0;
      if (waiting < Math.max(1, waitingOn(node) / 2, MIN_NODE_RATIO * usualWaiting)) return [];
      return { node: { name: node.name, label }, message: `Requests on ${node.name} wait mostly for the ${cause}: ${decimal(waiting)} at a time.`, advice };
    }),
  );
  return findings.filter((finding) => findings.find(({ node }) => node?.name === finding.node?.name) === finding);
}

function hotKeys({ keys, operations, users, total }: Top): Finding[] {
  const minCalls = Math.max(MIN_HOT_KEY_CALLS_PER_SECOND, MIN_HOT_KEY_SHARE * total.callsPerSecond);
  return keys
    .filter(({ usage }) => usage.callsPerSecond > minCalls)
    .map((row) => {
      const calls = row.usage.callsPerSecond;
      const operation = mainSource(operations, row, total, 'callsPerSecond');
      const user = mainSource(users, row, total, 'callsPerSecond')?.user;
      const source = phrase(operation && `with ${operation.operation}`, user && `from the user ${user}`);
      // Only writes and scripts have an execution time.
      const isWritten = (operation ?? row).usage.executionSecondsPerSecond > 0;
      const remedy = isWritten ? 'Shard it: write to several keys, and combine them when you read.' : 'Cache it in the clients.';
      return {
        measure: 'callsPerSecond',
        message: `The key ${keyOfTable(row)} is hot: it gets ${percent(calls / total.callsPerSecond)} of the requests (${rate(calls)})${source}.`,
        advice: `${remedy} More nodes do not help one key.`,
      };
    });
}

/** Names a user if one stands out. Where all clients are the same user, a client or a table may. */
function largeRequests({ keys, users, clients, tables, total }: Top): Finding[] {
  const senders = [
    ...users.filter(({ user }) => user).map((row) => ({ ...row, name: `The user ${userNameOf(row)}` })),
    ...clients.filter(({ clientAddress }) => clientAddress).map((row) => ({ ...row, name: `The client ${clientNameOf(row)}` })),
    ...tables.map((row) => ({ ...row, name: `The table ${row.table}` })),
  ];
  for (const { name, usage } of senders) {
    const otherCalls = total.callsPerSecond - usage.callsPerSecond;
    const otherBytes = total.bytesPerSecond - usage.bytesPerSecond;
    if (otherCalls < MIN_CALLS_PER_SECOND || usage.bytesPerSecond < Math.max(MIN_LARGE_BYTES_PER_SECOND, otherBytes)) continue;
    const size = meanOf(usage, 'bytesPerSecond');
    const otherSize = otherBytes / otherCalls;
    if (size < MIN_SIZE_RATIO * otherSize) continue;
    const share = percent(usage.bytesPerSecond / total.bytesPerSecond);
    // The small requests of the sender dilute its mean. A key shows the real size.
    const key = busiestFirst(keys, 'bytesPerSecond').find((row) => meanOf(row.usage, 'bytesPerSecond') >= MIN_SIZE_RATIO * otherSize);
    const example = key ? `${bytes(meanOf(key.usage, 'bytesPerSecond'))} per request for keys such as ${keyOfTable(key)}` : `${bytes(size)} per request`;
    const message = `${name} causes ${share} of the bytes: ${example}, and ${bytes(otherSize)} for the others.`;
    return [{ measure: 'bytesPerSecond', message, advice: 'Compress or split large values, or read fewer items at a time.' }];
  }
  return [];
}

function slowExecutions({ operations, users, tables, total }: Top): Finding[] {
  const measure = 'executionSecondsPerSecond';
  return operations.flatMap((row) => {
    const { operation, script, usage } = row;
    const each = meanOf(usage, measure);
    if (usage[measure] < MIN_EXECUTION_SECONDS_PER_SECOND || each < MIN_EXECUTION_SECONDS) return [];
    const subject = script ? `The script ${script.slice(0, 8)}` : `The operation ${operation}`;
    const table = mainSource(tables, row, total, measure)?.table;
    const user = mainSource(users, row, total, measure)?.user;
    const source = phrase(table && `on ${table}`, user && `from the user ${user}`);
    return {
      measure,
      message: `${subject} is slow: it executes for ${time(each)} per request and ${time(usage[measure])} per second${source}.`,
      advice: 'Do less work in each request, because the other writes of the partition wait meanwhile.',
    };
  });
}

/**
 * The one of `rows` that causes most of `part`. The lists are independent, so this is certain only if all other rows together
 * are less than half of `part`.
 */
function mainSource(rows: Row[], part: Row, total: Usage, measure: keyof Usage): Row | undefined {
  return rows.find(({ usage }) => total[measure] - usage[measure] < part.usage[measure] / 2);
}

/** The end of a sentence with the known sources, such as ", mostly on shop and from the user ann". */
function phrase(...sources: (string | null | undefined)[]): string {
  const known = sources.filter(Boolean);
  return known.length > 0 ? `, mostly ${known.join(' and ')}` : '';
}

const keyOfTable = (row: Row) => `"${keyNameOf(row)}" of ${row.table}`;

const median = (values: number[]) => values.toSorted((one, other) => one - other)[Math.floor(values.length / 2)];
