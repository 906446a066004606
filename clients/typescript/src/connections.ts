import { readFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { checkServerIdentity } from 'node:tls';

import { type ChannelCredentials, credentials } from '@grpc/grpc-js';

import { Connection, hostOf } from './connection.js';
import type { Settings } from './options.js';
import { AttemptFailure } from './retry.js';
import { Throttle } from './throttle.js';

/**
 * How long a node is avoided after it did not respond, in milliseconds: at first, and at most. The time
 * doubles with each failure until the node responds.
 */
const SUSPICION_MS = [1_000, 16_000] as const;
/** How often the file of a secret is read again. */
const SECRET_INTERVAL_MS = 10_000;

interface Node {
  connection?: Connection;
  opening?: Promise<Connection | AttemptFailure>;
  suspicion?: { durationMs: number; until: number };
  throttle: Throttle;
}

/**
 * The connections to all nodes that were ever called. They are opened on first use and shared by all calls.
 */
export class Connections {
  private readonly nodes = new Map<string, Node>();
  private readonly authorization: (() => string) | undefined;

  constructor(private readonly settings: Settings) {
    this.authorization = authorizationOf(settings);
  }

  /** The connection to a node. It is opened if there is none. */
  get(address: string): Connection | Promise<Connection | AttemptFailure> {
    const node = this.node(address);
    if (node.connection?.isReady) return node.connection;
    node.opening ??= this.open(address, node).finally(() => delete node.opening);
    return node.opening;
  }

  /** Avoids a node for a while, because it did not respond. */
  suspect(address: string) {
    const node = this.node(address);
    const now = performance.now();
    const { durationMs, until } = node.suspicion ?? { durationMs: SUSPICION_MS[0] / 2, until: 0 };
    // Calls that were active at the same time and failed together count as one failure.
    const nextMs = now < until ? durationMs : Math.min(durationMs * 2, SUSPICION_MS[1]);
    node.suspicion = { durationMs: nextMs, until: now + nextMs };
  }

  /** Ends the avoidance of a node, because it has responded. */
  trust(address: string) {
    delete this.node(address).suspicion;
  }

  isSuspect(address: string): boolean {
    return performance.now() < (this.nodes.get(address)?.suspicion?.until ?? 0);
  }

  throttle(address: string): Throttle {
    return this.node(address).throttle;
  }

  /** Replaces a connection after its active calls. */
  close(connection: Connection) {
    const node = this.node(connection.address);
    if (node.connection !== connection) return;
    delete node.connection;
    connection.close();
  }

  closeAll() {
    for (const { connection } of this.nodes.values()) if (connection) this.close(connection);
  }

  private node(address: string): Node {
    let node = this.nodes.get(address);
    if (!node) this.nodes.set(address, (node = { throttle: new Throttle() }));
    return node;
  }

  private async open(address: string, node: Node): Promise<Connection | AttemptFailure> {
    if (node.connection) this.close(node.connection);
    try {
      const connection = new Connection(address, await this.channelCredentials(address), this.authorization);
      const reason = await connection.open(this.settings.connectTimeoutMs);
      if (reason === undefined) return (node.connection = connection);
      connection.close();
      return new AttemptFailure('not_sent', reason);
    } catch (error) {
      return new AttemptFailure('not_sent', `cannot connect to ${address}: ${(error as Error).message}`);
    }
  }

  private async channelCredentials(address: string): Promise<ChannelCredentials> {
    const { caFile, certificateFile, keyFile } = this.settings;
    if (caFile === undefined) return credentials.createInsecure();
    const read = (file: string | undefined) => (file === undefined ? null : readFile(file));
    const files = await Promise.all([read(caFile), read(keyFile), read(certificateFile)]);
    const host = hostOf(address);
    return credentials.createSsl(...files, {
      checkServerIdentity: (_, certificate) => checkServerIdentity(host, certificate),
    });
  }
}

/** Returns the value of the `authorization` header for the next call. */
function authorizationOf({ user, password, passwordFile }: Settings): (() => string) | undefined {
  if (user === undefined) return undefined;
  const header = (secret: string) => `Basic ${Buffer.from(`${user}:${secret}`).toString('base64')}`;
  if (passwordFile === undefined) {
    const value = header(password!);
    return () => value;
  }
  const read = () => header(readFileSync(passwordFile, 'utf8').trimEnd());
  let [value, readAt] = [read(), performance.now()];
  return () => {
    if (performance.now() - readAt > SECRET_INTERVAL_MS) {
      readAt = performance.now();
      try {
        value = read();
      } catch {
        // The previous secret stays valid for some time after a change.
      }
    }
    return value;
  };
}
