import * as check from './arguments.js';
import { Attempts } from './attempts.js';
import { Core } from './core.js';
import { AlreadyExistsError, UnavailableError } from './errors.js';
import { methods, ttlMessage } from './messages.js';
import { type CallOptions, type Options, settingsOf } from './options.js';
import { AttemptFailure } from './retry.js';
import { Table } from './table.js';

/** The options of a new table. */
export interface TableOptions extends CallOptions {
  /** The number of partitions at first, which is also the minimum. Default: 1. */
  partitions?: number;
  /** The time to live of items that are written without one. Default: they do not expire. */
  defaultTtlMs?: number;
  /** Reject values that are not JSON. */
  jsonOnly?: boolean;
  /** Also succeed if the table exists. Its options do not change. */
  ifAbsent?: boolean;
}

/**
 * A client of one cluster, and the keys of its table `default`. One client per process is enough. It opens
 * connections when calls need them, and does not keep the process alive.
 */
export class Client extends Table {
  /**
   * Creates a client without connecting. `endpoints` are one or more `HOST:PORT`. Without them, the client
   * uses the environment variable `TRILITH_ENDPOINT`, or a node on this machine. Without a user, it uses
   * `TRILITH_USER_FOLDER`.
   */
  constructor(endpoints?: string | readonly string[], options: Options = {}) {
    super(new Core(settingsOf(endpoints, options)), 'default');
  }

  /** The keys of a table. */
  table(name: string): Table {
    check.text(name, 'name');
    return new Table(this.core, name);
  }

  /** Creates a table, and waits until its partitions have leaders. */
  async createTable(name: string, options: TableOptions = {}): Promise<Table> {
    const table = this.table(name);
    check.tableOptions(options, 'options');
    const { partitions, defaultTtlMs, jsonOnly, ifAbsent } = options;
    const values = jsonOnly ? { constraint: 'CONSTRAINT_JSON_ONLY' as const } : undefined;
    const request = {
      name,
      partitions,
      options: { default_ttl_ms: ttlMessage(defaultTtlMs), values },
      wait: true,
    };
    try {
      await new Attempts(this.core, 'not_idempotent', options).unary(methods.createTable, () => request);
    } catch (error) {
      if (!(ifAbsent && error instanceof AlreadyExistsError)) throw error;
    }
    this.core.map.expire();
    return table;
  }

  /** The names of all tables, sorted. */
  async listTables(options: CallOptions = {}): Promise<string[]> {
    check.callOptions(options, 'options');
    const attempts = new Attempts(this.core, 'read_only', options);
    const { tables } = await attempts.unary(methods.listTables, () => ({}));
    return tables.map(({ name }) => name).sort();
  }

  /** Deletes a table with all its items. */
  async deleteTable(name: string, options: CallOptions = {}): Promise<void> {
    check.text(name, 'name');
    check.callOptions(options, 'options');
    await new Attempts(this.core, 'not_idempotent', options).unary(methods.dropTable, () => ({ name }));
  }

  /**
   * Closes all connections after the active calls. A later call opens them again. Locks are lost, and their
   * keys expire: release them first.
   */
  close() {
    for (const lock of this.core.locks) lock.lose('its client was closed');
    this.core.connections.closeAll();
  }
}

/** Creates a client and connects to the first endpoint that responds. See the constructor of `Client`. */
export async function connect(endpoints?: string | readonly string[], options?: Options): Promise<Client> {
  const client = new Client(endpoints, options);
  const { connections, settings } = client.core;
  const reasons: string[] = [];
  for (const endpoint of settings.endpoints) {
    const connection = await connections.get(endpoint);
    if (!(connection instanceof AttemptFailure)) return client;
    // The first calls use other nodes.
    connections.suspect(endpoint);
    reasons.push(connection.message);
  }
  throw new UnavailableError(reasons.join('; '));
}
