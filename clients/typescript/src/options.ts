import { existsSync, readFileSync } from 'node:fs';
import { isIP } from 'node:net';
import { join } from 'node:path';

import * as check from './arguments.js';
import { hostOf } from './connection.js';
import { InvalidArgumentError } from './errors.js';

/** The options of a client. The defaults suit a service in the same network as the cluster. */
export interface Options {
  /** The deadline of a call, including all its attempts. Default: 10 seconds. */
  deadlineMs?: number;
  /** The timeout of one attempt. After it another node is tried. Default: 3 seconds. */
  attemptTimeoutMs?: number;
  /** The timeout for opening a connection. Default: 1 second. */
  connectTimeoutMs?: number;
  /** The name of the user. Without it the client is anonymous. */
  user?: string;
  /** The secret of the user. It is sent to other machines only over TLS. */
  password?: string;
  /** A file with the secret, instead of `password`. The client uses a changed secret within seconds. */
  passwordFile?: string;
  /**
   * The folder to which Kubernetes mounts the Secret of a `KVUser`, with `username`, `password` and `ca.crt`.
   * Without a `ca.crt`, the cluster has no certificates and is open, so the client is anonymous.
   */
  userFolder?: string;
  /**
   * The certificate authorities of the nodes, in a PEM file. Enables TLS. Each new connection reads the file
   * again.
   */
  caFile?: string;
  /** The certificate of the client, in a PEM file, if it authenticates with one instead of a secret. */
  certificateFile?: string;
  /** The private key of the certificate, in a PEM file. */
  keyFile?: string;
  /**
   * Whether to send requests directly to the leaders of their keys. Every node also forwards them. Disable
   * this if the nodes' own addresses cannot be reached, as through a forwarded port. Default: true.
   */
  useMap?: boolean;
}

/** The options of a call. */
export interface CallOptions {
  /** The deadline of this call, instead of that of the client. */
  deadlineMs?: number | undefined;
  /**
   * Cancels the call. It then fails with the reason of the signal. A write that may have been sent fails with
   * an `OutcomeUnknownError` instead, whose `cause` is the reason.
   */
  signal?: AbortSignal | undefined;
}

/** The endpoints and options of a client, with all defaults. */
export type Settings = Options &
  Required<Pick<Options, 'deadlineMs' | 'attemptTimeoutMs' | 'connectTimeoutMs' | 'useMap'>> & {
    endpoints: readonly string[];
    /** Whether other machines must not be called, because they would get the secret without TLS. */
    isLocalOnly: boolean;
  };

/** The options of the user in a folder. A wrong folder must not lead to an anonymous client. */
function optionsOfFolder(folder: string): Options {
  const [passwordFile, caFile] = [join(folder, 'password'), join(folder, 'ca.crt')];
  try {
    const user = readFileSync(join(folder, 'username'), 'utf8').trimEnd();
    readFileSync(passwordFile);
    return existsSync(caFile) ? { user, passwordFile, caFile } : {};
  } catch (cause) {
    throw new InvalidArgumentError(`cannot read the user folder: ${(cause as Error).message}`, { cause });
  }
}

/**
 * Checks the options and adds the defaults. Missing endpoints and a missing user come from the environment.
 */
export function settingsOf(endpoints: string | readonly string[] | undefined, options: Options): Settings {
  check.clientOptions(options, 'options');
  const { TRILITH_ENDPOINT, TRILITH_USER_FOLDER } = process.env;
  const hasOwnAccess = options.user !== undefined || options.certificateFile !== undefined;
  const folder = options.userFolder ?? ((!hasOwnAccess && TRILITH_USER_FOLDER) || undefined);
  const found = folder === undefined ? {} : optionsOfFolder(folder);
  const given: Options = Object.fromEntries(Object.entries(options).filter((each) => each[1] !== undefined));
  const addresses = [endpoints ?? (TRILITH_ENDPOINT || '127.0.0.1:7400')].flat().join(',');
  if (/[@?]/.test(addresses)) {
    throw new InvalidArgumentError('an endpoint must be HOST:PORT, without a user, a password or options');
  }
  const settings = {
    endpoints: addresses.split(','),
    deadlineMs: 10_000,
    attemptTimeoutMs: 3_000,
    connectTimeoutMs: 1_000,
    useMap: true,
    ...found,
    ...given,
  };
  const { user, password, passwordFile, caFile, certificateFile, keyFile } = settings;
  if ((user === undefined) !== (password === undefined && passwordFile === undefined)) {
    throw new InvalidArgumentError('a user needs a password, and a password needs a user');
  }
  if ((certificateFile === undefined) !== (keyFile === undefined) || (certificateFile && !caFile)) {
    throw new InvalidArgumentError('a certificate needs `certificateFile`, `keyFile` and `caFile`');
  }
  const isLocalOnly = user !== undefined && caFile === undefined;
  for (const endpoint of settings.endpoints) {
    if (!/^(\[[^\]]+\]|[^:/]+):\d+$/.test(endpoint)) {
      throw new InvalidArgumentError(`invalid endpoint ${JSON.stringify(endpoint)}: use HOST:PORT`);
    }
    if (isLocalOnly && !isOnThisMachine(hostOf(endpoint))) {
      throw new InvalidArgumentError(
        `cannot use ${endpoint}: a secret is sent to other machines only over TLS`,
      );
    }
  }
  const complete = { ...settings, isLocalOnly, useMap: settings.useMap && !isLocalOnly };
  // Applications log clients, with `console.log` or as JSON.
  return Object.defineProperty(complete, 'password', { enumerable: false, get: () => password });
}

function isOnThisMachine(host: string): boolean {
  return host === 'localhost' || host === '::1' || (isIP(host) === 4 && host.startsWith('127.'));
}
