// What happened to the cluster.

import { Link } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { clock, sentence, time } from '../format';
import { nodePath, tablePath } from './view';

export type Event = Schemas['ClusterEvent'];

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

/** The newest events. */
export function Timeline({ events }: { events: Event[] }) {
  if (events.length === 0) return <p class="quiet">Nothing has changed</p>;
  return (
    <ol class="timeline">
      {events.map((event) => (
        <li key={event.id} class={event.problem && event.ended == null ? 'problem' : ''}>
          <time>{clock(event.began)}</time>
          <span>
            <EventMessage event={event} /> <span class="quiet">{lasted(event)}</span>
          </span>
        </li>
      ))}
    </ol>
  );
}
