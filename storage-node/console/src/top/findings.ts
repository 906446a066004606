// Finds what clearly stands out in the load. An idle or evenly loaded cluster has no findings.

import type { Schemas } from '../api/client';
import { bytes, decimal, percent, rate, time } from '../format';
import { clientNameOf, keyNameOf, meanOf, userNameOf, waitingOn } from './rows';

type Top = Schemas['Top'];
type Node = Schemas['TopNode'];

export interface Finding {
  /** The node that it is about, if any. */
  node?: string;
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
const MIN_DELAY_SECONDS = 0.003;
/** A slow node has this many times the median of the other nodes. */
const MIN_NODE_RATIO = 3;
/** Below this rate, a mean has too few samples. */
const MIN_CALLS_PER_SECOND = 1;

/** What a node can be short of. Without processor time its syncs take long too, so only the first counts. */
const RESOURCES = [
  {
    cause: 'processor',
    delayOf: (node: Node) => node.processorDelaySeconds,
    describe: (name: string, delay: string) => `${name} is short of processor time: a task waits ${delay}`,
    advice: 'Give the node more processors, or move other programs off its machine.',
  },
  {
    cause: 'disk',
    delayOf: (node: Node) => node.syncSeconds ?? null,
    describe: (name: string, delay: string) => `The disk of ${name} is slow: a sync takes ${delay}`,
    advice: 'Check the disk and what else uses it, or drain the node.',
  },
];

export function findingsOf(top: Top): Finding[] {
  return [...slowNodes(top), ...hotKeys(top), ...largeRequests(top), ...slowExecutions(top)];
}

function slowNodes({ nodes }: Top): Finding[] {
  const isIdle = nodes.reduce((sum, node) => sum + node.callsPerSecond, 0) < MIN_CALLS_PER_SECOND;
  const findings: Finding[] = RESOURCES.flatMap(({ cause, delayOf, describe, advice }) =>
    nodes.flatMap((node) => {
      const others = nodes.filter((other) => other !== node);
      const delay = delayOf(node);
      // A disk that hangs completes no sync, so it has no delay.
      if (delay !== null && delay < MIN_DELAY_SECONDS) return [];
      const usualDelay = median(others.flatMap((other) => delayOf(other) ?? []));
      if (!isIdle && delay !== null && usualDelay !== undefined && delay >= MIN_NODE_RATIO * usualDelay) {
        return { node: node.name, message: `${describe(node.name, time(delay))}, and ${time(usualDelay)} on other nodes.`, advice };
      }
      const waiting = waitingOn(node, cause);
      const usualWaiting = median(others.map((other) => waitingOn(other, cause))) ?? 0;
      if (waiting < Math.max(1, waitingOn(node) / 2, MIN_NODE_RATIO * usualWaiting)) return [];
      return { node: node.name, message: `Requests on ${node.name} wait mostly for the ${cause}: ${decimal(waiting)} at a time.`, advice };
    }),
  );
  return findings.filter((finding) => findings.find(({ node }) => node === finding.node) === finding);
}

function hotKeys({ keys, total }: Top): Finding[] {
  const minCalls = Math.max(MIN_HOT_KEY_CALLS_PER_SECOND, MIN_HOT_KEY_SHARE * total.callsPerSecond);
  return keys
    .filter(({ usage }) => usage.callsPerSecond > minCalls)
    .map((row) => {
      const calls = row.usage.callsPerSecond;
      return {
        message: `The key "${keyNameOf(row)}" of ${row.table} is hot: it gets ${percent(calls / total.callsPerSecond)} of the requests (${rate(calls)}).`,
        advice: 'Cache it in the client, or spread it over several keys: more nodes do not help one key.',
      };
    });
}

/** Names a user if one stands out. Where all clients are the same user, a client or a table may. */
function largeRequests({ users, clients, tables, total }: Top): Finding[] {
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
    const message = `${name} causes ${share} of the bytes: ${bytes(size)} per request, and ${bytes(otherSize)} for the others.`;
    return [{ message, advice: 'Compress or split large values, or read fewer items at a time.' }];
  }
  return [];
}

function slowExecutions({ operations }: Top): Finding[] {
  return operations.flatMap(({ operation, script, usage }) => {
    const each = meanOf(usage, 'executionSecondsPerSecond');
    if (usage.executionSecondsPerSecond < MIN_EXECUTION_SECONDS_PER_SECOND || each < MIN_EXECUTION_SECONDS) return [];
    const subject = script ? `The script ${script.slice(0, 8)}` : `The operation ${operation}`;
    return {
      message: `${subject} is slow: it executes for ${time(each)} per request, and ${time(usage.executionSecondsPerSecond)} per second.`,
      advice: 'Do less work in each request, because the other writes of the partition wait meanwhile.',
    };
  });
}

const median = (values: number[]) => values.toSorted((one, other) => one - other)[Math.floor(values.length / 2)];
