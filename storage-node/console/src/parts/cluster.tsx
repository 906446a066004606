// The state of the cluster, which all views share: one poll keeps the header and the overview up to date.

import { type ComponentChildren, createContext } from 'preact';
import { useContext, useEffect, useState } from 'preact/hooks';
import { useLocation, useSearch } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { clock, time } from '../format';
import { type Live, useGet, useNow } from '../live';

type Status = Schemas['Status'];
type Right = 'read' | 'write' | 'alter' | 'admin';

const STATUS_INTERVAL_MS = 2_000;
/** Without a response for this long, the node is considered lost. Without a majority, a response takes up to 2 s. */
const MAX_AGE_MS = STATUS_INTERVAL_MS + 2_500;

interface Cluster {
  status: Live<Status>;
  /** Whether the node that serves the page has stopped responding. */
  isLost: boolean;
  session: Schemas['Session'] | undefined;
}

const Context = createContext<Cluster>({ status: { refresh: async () => {} }, isLost: false, session: undefined });

export function ClusterProvider({ session, children }: { session: Cluster['session']; children: ComponentChildren }) {
  const status = useGet('/api/v1/cluster/status', {}, STATUS_INTERVAL_MS);
  const isOutdated = useIsOutdated(status.updatedAt ?? 0);
  const isLost = isOutdated || status.problem?.status === 0;
  return <Context.Provider value={{ status, isLost, session }}>{children}</Context.Provider>;
}

export const useStatus = () => useContext(Context).status;

/** The health that the node has reported, for the header and the overview. An old report says nothing about now. */
export function useHealth(): Schemas['Health'] {
  const { status, isLost } = useContext(Context);
  return isLost || !status.value ? 'unknown' : status.value.health;
}

/** Whether the user has a right on a table or, without one, on all of them. The node decides again. */
export function useMay(): (right: Right, table?: string) => boolean {
  const grants = useContext(Context).session?.grants;
  return (right, table) =>
    !grants || grants.some((grant) => (grant.table ?? table) === table && (grant.rights.includes(right) || grant.rights.includes('admin')));
}

/** Shows its content only to users with a right. */
export function Allowed({ right, table, children }: { right: Right; table?: string; children: ComponentChildren }) {
  return useMay()(right, table) ? <>{children}</> : null;
}

/** The node that serves this page, the age of the data and, if the node is lost, the way to the others. */
export function Connection() {
  const { value, updatedAt = 0, refresh } = useStatus();
  const { isLost } = useContext(Context);
  const now = useNow();
  const name = value?.thisNode?.name || 'the node';
  if (!isLost) return <span class="quiet connection">{value ? `${name} · ${age(now - updatedAt)}` : 'Connecting…'}</span>;
  return (
    <div class="lost" role="alert">
      <strong>Connection to {name} lost.</strong> {updatedAt > 0 && `Showing data from ${clock(updatedAt)}. `}
      {value && <OtherNodes status={value} />}{' '}
      <button type="button" onClick={() => void refresh()}>
        Retry
      </button>
    </div>
  );
}

const age = (ms: number) => (ms < 1_500 ? 'updated now' : `updated ${time(Math.round(ms / 1_000))} ago`);

function useIsOutdated(updatedAt: number): boolean {
  const since = Math.max(updatedAt, useVisibleSince());
  const [expired, setExpired] = useState<number>();
  useEffect(() => {
    const timer = setTimeout(() => setExpired(since), MAX_AGE_MS);
    return () => clearTimeout(timer);
  }, [since]);
  return expired === since;
}

/** When the page became visible: a browser that slept has old data, but no lost connection. */
function useVisibleSince(): number {
  const [since, setSince] = useState(Date.now);
  useEffect(() => {
    const update = () => setSince(Date.now());
    document.addEventListener('visibilitychange', update);
    return () => document.removeEventListener('visibilitychange', update);
  }, []);
  return since;
}

/** Links to this view on the other nodes. Behind a proxy, which chooses the node, the page reconnects by itself. */
function OtherNodes({ status }: { status: Status }) {
  const [view] = useLocation();
  const search = useSearch();
  const host = window.location.host.replace('localhost', '127.0.0.1');
  const isNode = ({ addresses }: Schemas['Node']) => addresses.http === host;
  if (!status.nodes.some(isNode)) return <>Reconnecting…</>;
  const others = status.nodes.filter((node) => node.alive && node.addresses.http && !isNode(node));
  return (
    <>
      Open this view on{' '}
      {others.slice(0, 3).map((node, position) => (
        <span key={node.id}>
          {position > 0 && ' · '}
          <a href={`${window.location.protocol}//${node.addresses.http}/console${view}${search && `?${search}`}`}>{node.name}</a>
        </span>
      ))}
    </>
  );
}
