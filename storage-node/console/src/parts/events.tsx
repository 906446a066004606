// What happened to the cluster.

import { useEffect, useRef } from 'preact/hooks';
import { Link } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { clock, sentence, time } from '../format';
import { type Live, useGet } from '../live';
import { useStatus } from './cluster';
import { nodePath, tablePath } from './view';

export type Event = Schemas['ClusterEvent'];

const RECENT_INTERVAL_MS = 10_000;

/** The newest events, for the charts and the timeline of a page. A change of the health fetches them at once. */
export function useRecentEvents(): Live<Schemas['Events']> {
  const live = useGet('/api/v1/cluster/events', { query: { limit: 200 } }, RECENT_INTERVAL_MS);
  const health = useStatus().value?.health;
  const previous = useRef(health);
  useEffect(() => {
    if (previous.current && previous.current !== health) void live.refresh();
    previous.current = health;
  }, [health]);
  return live;
}

export const isActiveProblem = ({ problem, ended }: Event) => problem != null && ended == null;

/** The view of the node or table that an event is about. */
function pathOf({ kind, subject, problem }: Event): string | null {
  if (!subject || subject.includes(' ')) return null;
  if (kind === 'disk' && subject.includes('/')) return tablePath(subject.split('/')[0] ?? '');
  if (['node', 'disk', 'drain'].includes(kind) || problem === 'write_queue_full') return nodePath(subject);
  return ['table', 'operations', 'split', 'index'].includes(kind) ? tablePath(subject.split('/')[0] ?? '') : null;
}

export const messageOf = ({ kind, message, subject, count }: Event) =>
  sentence(message, subject ? [subject] : []) + (count > 1 ? ` (${count} ${kind === 'drain' ? 'moves' : 'times'})` : '');

/** The duration of an event. That of repetitions includes the pauses between them. */
export function lasted({ kind, count, began, ended }: Event): string {
  if (ended == null) return 'continues';
  const within = count > 1 && kind !== 'drain' ? 'within ' : '';
  return ended - began < 1_000 ? '' : within + time((ended - began) / 1_000);
}

/** The message, with a link to what it is about. */
export function EventMessage({ event }: { event: Event }) {
  const path = pathOf(event);
  return path ? <Link href={path}>{messageOf(event)}</Link> : <>{messageOf(event)}</>;
}

export function LocalView() {
  const name = useStatus().value?.thisNode?.name ?? 'this node';
  return (
    <p class="notice warning">
      <strong>Local view of {name}.</strong> The metadata leader does not respond, so events may be missing.
    </p>
  );
}

/** The newest events. */
export function Timeline({ events }: { events: Event[] }) {
  if (events.length === 0) return <p class="quiet">Nothing has changed</p>;
  return (
    <ol class="timeline">
      {events.map((event) => (
        <li key={`${event.id} ${event.began}`} class={isActiveProblem(event) ? 'problem' : ''}>
          <time>{clock(event.began)}</time>
          <span>
            <EventMessage event={event} /> <span class="quiet">{lasted(event)}</span>
          </span>
        </li>
      ))}
    </ol>
  );
}
