// Starts clusters of three nodes for the tests, on separate ports.

import { execFileSync, spawn } from 'node:child_process';
import { chmodSync, closeSync, linkSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync, writeSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';

const offset = 8_000;

/** The HTTP URL of a node. Nodes are numbered from 1. */
export const urlOf = (node: number, portOffset = offset) => `http://127.0.0.1:${7402 + portOffset + 10 * (node - 1)}`;

/** The process ID of a node. */
export const pidOf = (node: number) => Number(readFileSync(join(process.env.CONSOLE_TEST_DATA ?? '', `node-${node}`, 'pid'), 'utf8'));

function programs(): string {
  const folder = process.env.TRILITH_PROGRAMS;
  if (!folder) throw new Error('TRILITH_PROGRAMS must be the folder of the trilith binary: run `make test-console`');
  return folder;
}

/** The value and the offset of the fault "a sync does not return" in the file of `e2e/harness/src/cluster/tampering.c`. */
const SYNC_HANGS = 5;
const DISK_FAULT_OFFSET = 8;

/**
 * Creates a folder with a `trilith` whose nodes can have disk faults: beside it is a `trilith-node` that loads the
 * library for them. It also delays the restart of a killed node.
 */
function programsWithFaults(): string {
  const folder = mkdtempSync(join(programs(), 'console-tests-'));
  const library = join(folder, 'tampering.so');
  const source = fileURLToPath(new URL('../../../e2e/harness/src/cluster/tampering.c', import.meta.url));
  execFileSync('cc', ['-O2', '-shared', '-fPIC', '-o', library, source, '-ldl']);
  linkSync(join(programs(), 'trilith'), join(folder, 'trilith'));
  // The arguments begin with `--data FOLDER`.
  const script = `#!/bin/sh
faults="${folder}/$(basename "$2")"
[ -e "$faults" ] || head -c 16 /dev/zero >"$faults"
while [ -e "$faults.down" ]; do sleep 0.1; done
exec env LD_PRELOAD="${library}" TAMPERING_FILE="$faults" "${programs()}/trilith-node" "$@"
`;
  writeFileSync(join(folder, 'trilith-node'), script);
  chmodSync(join(folder, 'trilith-node'), 0o755);
  return folder;
}

/** Lets the disk of a node hang, or repairs it. */
export function setDiskHangs(node: string, hangs: boolean) {
  const file = openSync(join(process.env.CONSOLE_TEST_PROGRAMS ?? '', node), 'r+');
  writeSync(file, new Uint8Array(new Int32Array([hangs ? SYNC_HANGS : 0]).buffer), 0, 4, DISK_FAULT_OFFSET);
  closeSync(file);
}

const downFile = (node: number) => join(process.env.CONSOLE_TEST_PROGRAMS ?? '', `node-${node}.down`);

/** Kills a node, which stays down until `repairNodes`. */
export function killNode(node: number) {
  writeFileSync(downFile(node), '');
  process.kill(pidOf(node), 'SIGKILL');
}

const restartNode = (node: number) => rmSync(downFile(node), { force: true });

/** Ends all faults. Files whose tests cause faults call it in `afterEach`, which also runs after a failure or a timeout. */
export function repairNodes() {
  for (const node of [1, 2, 3]) {
    setDiskHangs(`node-${node}`, false);
    restartNode(node);
    try {
      process.kill(pidOf(node), 'SIGCONT');
    } catch (error) {
      // A killed node has no process until it has restarted.
      if (!['ESRCH', 'ENOENT'].includes((error as NodeJS.ErrnoException).code ?? '')) throw error;
    }
  }
}

/** Runs `trilith` as the owner of a cluster. Returns what it prints. */
export function trilith(data: string, ...args: string[]): string {
  return execFileSync(join(programs(), 'trilith'), ['--endpoint', `unix:${join(data, 'node-1/admin.sock')}`, ...args], { encoding: 'utf8' });
}

/** Writes the items of a table to its files, which make up its size. */
export function flushTable(table: string) {
  for (const node of ['node-1', 'node-2', 'node-3']) trilith(process.env.CONSOLE_TEST_DATA ?? '', 'node', 'compact', node, '--table', table);
}

/** Starts a cluster with these options of `trilith dev`. */
export async function startCluster(portOffset: number, options: string[] = [], folder = programs()) {
  const data = mkdtempSync(join(tmpdir(), 'trilith-console-'));
  const dev = spawn(join(folder, 'trilith'), ['dev', '--data', data, '--port-offset', String(portOffset), ...options], {
    stdio: ['ignore', 'pipe', 'inherit'],
    // The tests look at plans, and start the moves themselves.
    env: { ...process.env, TRILITH_REBALANCE: 'manual' },
  });
  const output: string[] = [];
  const ready = async () => {
    for await (const line of createInterface({ input: dev.stdout })) {
      output.push(line);
      if (line === 'ready') return;
    }
    throw new Error(`the cluster did not start:\n${output.join('\n')}`);
  };
  await ready();
  // Keep reading, or the process blocks when the pipe is full.
  dev.stdout.resume();
  const stop = async () => {
    const ended = new Promise((done) => dev.once('exit', done));
    dev.kill('SIGINT');
    await ended;
    rmSync(data, { recursive: true, force: true });
  };
  return { data, stop };
}

export default async function start() {
  const folder = programsWithFaults();
  const { data, stop } = await startCluster(offset, [], folder);
  process.env.CONSOLE_TEST_DATA = data;
  process.env.CONSOLE_TEST_PROGRAMS = folder;
  return async () => {
    repairNodes();
    await stop();
    rmSync(folder, { recursive: true });
  };
}
