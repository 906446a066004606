import * as check from './arguments.js';
import { Core } from './core.js';
import { UnavailableError } from './errors.js';
import { type Options, settingsOf } from './options.js';
import { AttemptFailure } from './retry.js';
import { Table } from './table.js';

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

  /** Closes all connections after the active calls. A later call opens them again. */
  close() {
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
