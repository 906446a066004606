// Elements that all views share: titles, tabs, loading states, errors and bars.

import type { ComponentChildren } from 'preact';
import { useEffect } from 'preact/hooks';
import { Link, useLocation } from 'wouter-preact';

import type { Problem } from '../api/client';
import { bytes, sentence } from '../format';
import type { Live } from '../live';
import { useStatus } from './cluster';

export const tablePath = (table: string) => `/tables/${encodeURIComponent(table)}`;
export const nodePath = (node: string) => `/nodes/${encodeURIComponent(node)}`;
export const topPath = (table?: string) => (table ? `/top?table=${encodeURIComponent(table)}` : '/top');

export function Title({ text, children }: { text: string; children?: ComponentChildren }) {
  useEffect(() => {
    document.title = `${text} · Trilith`;
  }, [text]);
  return (
    <div class="title">
      <h1>{text}</h1>
      {children}
    </div>
  );
}

/** Links to the views of one thing. */
export function Tabs({ label, tabs }: { label: string; tabs: { name: string; to: string }[] }) {
  const [location] = useLocation();
  return (
    <nav class="tabs" aria-label={label}>
      {tabs.map(({ name, to }) => (
        <Link key={to} href={to} aria-current={location === to ? 'page' : undefined}>
          {name}
        </Link>
      ))}
    </nav>
  );
}

/** The way from charts to the causes of what they show. */
export function TopLink({ table }: { table?: string }) {
  return (
    <p>
      <Link href={topPath(table)}>Top: who causes the load, and where requests wait</Link>
    </p>
  );
}

/** Shows the data of a request, with a note while it is loading or outdated. */
export function Loaded<T>({ live, children }: { live: Live<T>; children: (value: T) => ComponentChildren }) {
  const { value, problem } = live;
  // The header says that the connection is lost, and how old the data is.
  const isLost = useStatus().problem?.status === 0 && value !== undefined;
  if (problem?.status === 403) {
    return (
      <section class="notice" aria-label="No access">
        <strong>No access.</strong> {problem.message}.
      </section>
    );
  }
  return (
    <>
      {problem && !isLost && (
        <ErrorMessage problem={problem}>
          {value === undefined ? null : ' Showing older data.'}{' '}
          <button type="button" onClick={() => void live.refresh()}>
            Retry
          </button>
        </ErrorMessage>
      )}
      {value !== undefined ? children(value) : problem ? null : <p class="quiet">Loading…</p>}
    </>
  );
}

export function ErrorMessage({ problem, children }: { problem: Problem; children?: ComponentChildren }) {
  return (
    <p class="error" role="alert">
      {sentence(problem.message)}.{children}
    </p>
  );
}

/** The disk usage of a node: a bar, and the free space as text. */
export function DiskUsage({ free, total }: { free: number; total: number }) {
  if (total === 0) return <>–</>;
  return (
    <span class="usage">
      <meter min={0} max={total} high={total * 0.8} optimum={0} value={total - free} aria-label="Disk usage" /> {bytes(free)} free
    </span>
  );
}

/** Names with their values. */
export function Facts({ facts }: { facts: Record<string, ComponentChildren> }) {
  return (
    <dl class="facts">
      {Object.entries(facts).map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}
