// The client of the REST API on the node that served this page. The types are generated from openapi.json.

import createClient from 'openapi-fetch';

import type { components, paths } from './schema';

export type Schemas = components['schemas'];

/** The timeout for a read when no data arrives. */
const IDLE_TIMEOUT_MS = 15_000;

export const api = createClient<paths>({ fetch: send });

/** Sends a request. Only reads time out: after an aborted write its outcome would be unknown. */
async function send(request: Request): Promise<Response> {
  if (request.method === 'GET') return sendRead(request);
  return fetch(request).catch(() => {
    throw new Problem('Connection to the node lost: it is not known whether the change was made', 0);
  });
}

/** Sends a request that changes nothing. */
export async function sendRead(request: Request): Promise<Response> {
  const controller = new AbortController();
  let timer = 0;
  const restartTimer = () => {
    clearTimeout(timer);
    timer = window.setTimeout(() => controller.abort(), IDLE_TIMEOUT_MS);
  };
  restartTimer();
  const response = await fetch(request, { signal: controller.signal }).finally(() => clearTimeout(timer));
  const monitor = new TransformStream<Uint8Array, Uint8Array>({
    start: restartTimer,
    transform: (chunk, output) => {
      restartTimer();
      output.enqueue(chunk);
    },
    flush: () => clearTimeout(timer),
  });
  return new Response(response.body && response.body.pipeThrough(monitor), response);
}

let requireLogin = () => {};

/** Sets what happens when the node requires a user. */
export function onLoginRequired(callback: () => void) {
  requireLogin = callback;
}

/** A failed request. The message is the node's explanation. */
export class Problem extends Error {
  constructor(
    message: string,
    readonly status: number,
    /** For a write whose condition was not met: the current version of the key. */
    readonly currentVersion: number | null = null,
    /** For a Redis command that has replied with an error: its code. */
    readonly code: string | null = null,
  ) {
    super(message);
  }
}

/** Returns the data of a response. Throws a [[Problem]] if the request failed. */
export async function unwrap<T>(call: Promise<{ data?: T; error?: unknown; response: Response }>): Promise<T> {
  const { data, error, response } = await call.catch((failure) => {
    throw failure instanceof Problem ? failure : new Problem('Connection to the node lost', 0);
  });
  if (error !== undefined || !response.ok) throw problemOf(error, response.status);
  return data as T;
}

/** Converts the body of a failed response, which may not be JSON. */
export function problemOf(body: unknown, status: number): Problem {
  if (status === 401) requireLogin();
  const members = (typeof body === 'object' && body ? body : {}) as Record<string, unknown>;
  const { detail, title, currentVersion, code } = members;
  const message = [detail, title, body].find((text) => typeof text === 'string' && text !== '');
  return new Problem(
    String(message ?? `the node responded with status ${status}`),
    status,
    typeof currentVersion === 'number' ? currentVersion : null,
    typeof code === 'string' ? code : null,
  );
}
