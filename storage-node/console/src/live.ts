// Polls the data on the screen, but only while the page is visible.

import { useCallback, useEffect, useRef, useState } from 'preact/hooks';

import { api, Problem, unwrap } from './api/client';
import type { paths } from './api/schema';

export interface Live<T> {
  /** The last response. It stays when later requests fail. */
  value?: T;
  /** When the last response arrived, in milliseconds since 1970. */
  updatedAt?: number;
  /** Why the last request failed. */
  problem?: Problem;
  /** Fetches now. */
  refresh: () => Promise<void>;
}

interface State<T> extends Omit<Live<T>, 'refresh'> {
  id: string;
}

/** The last responses of polled requests, so that a view shows them at once when it opens again. */
const recent = new Map<string, State<unknown>>();
const MAX_RECENT = 20;

function remember(state: State<unknown>) {
  recent.delete(state.id);
  recent.set(state.id, state);
  const oldest = recent.keys().next().value;
  if (recent.size > MAX_RECENT && oldest !== undefined) recent.delete(oldest);
}

/** Fetches once, and again `intervalMs` after each response. A different `id` means different data. */
export function useLive<T>(fetch: () => Promise<T>, id: string, intervalMs = 0): Live<T> {
  const known = () => (recent.get(id) ?? { id }) as State<T>;
  const [state, setState] = useState<State<T>>(known);
  const latest = useRef({ fetch, id });
  latest.current = { fetch, id };
  // Only the response to the latest request counts, in whatever order responses arrive.
  const requests = useRef(0);

  const refresh = useCallback(async () => {
    const request = ++requests.current;
    // An outdated `refresh` fetches the latest data as well.
    const { fetch, id } = latest.current;
    let next: { value: T; updatedAt: number } | { problem: Problem };
    try {
      next = { value: await fetch(), updatedAt: Date.now() };
    } catch (error) {
      next = { problem: error instanceof Problem ? error : new Problem(String(error), 0) };
    }
    if (request !== requests.current) return;
    if ('value' in next && intervalMs > 0) remember({ id, ...next });
    setState((before) => ('value' in next ? { id, ...next } : { ...(before.id === id ? before : { id }), ...next }));
  }, [id, intervalMs]);

  useEffect(() => {
    let timer = 0;
    let ended = false;
    const poll = async () => {
      clearTimeout(timer);
      if (!document.hidden) await refresh();
      if (!ended && intervalMs > 0 && !document.hidden) timer = window.setTimeout(poll, intervalMs);
    };
    void poll();
    document.addEventListener('visibilitychange', poll);
    return () => {
      ended = true;
      requests.current += 1;
      clearTimeout(timer);
      document.removeEventListener('visibilitychange', poll);
    };
  }, [refresh, intervalMs]);

  return { ...(state.id === id ? state : known()), refresh };
}

type Operation<P> = P extends keyof paths ? (paths[P] extends { get: infer Get } ? Get : never) : never;
type ResponseOf<P> = Operation<P> extends { responses: { 200: { content: { 'application/json': infer Data } } } } ? Data : never;
type ParametersOf<P> = Operation<P> extends { parameters: infer All } ? Pick<All, keyof All & ('path' | 'query')> : never;

/** Reads a route of the REST API. */
export function get<P extends keyof paths>(path: P, params: ParametersOf<P>): Promise<ResponseOf<P>> {
  const send = api.GET as (path: P, options: object) => Parameters<typeof unwrap<ResponseOf<P>>>[0];
  return unwrap(send(path, { params }));
}

/** Polls a route of the REST API. */
export function useGet<P extends keyof paths>(path: P, params: ParametersOf<P>, intervalMs = 0): Live<ResponseOf<P>> {
  return useLive(() => get(path, params), `${path} ${JSON.stringify(params)}`, intervalMs);
}

/** The current time in milliseconds since 1970, every second. */
export function useNow(): number {
  const [now, setNow] = useState(Date.now);
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), 1_000);
    return () => clearInterval(timer);
  }, []);
  return now;
}
