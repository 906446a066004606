// What happened to the cluster, newest first.

import { clock } from '../format';
import { useGet } from '../live';
import { type Column, DataTable } from '../parts/data-table';
import { type Event, EventMessage, isActiveProblem, lasted, LocalView, messageOf } from '../parts/events';
import { Loaded, Title } from '../parts/view';

const COLUMNS: Column<Event>[] = [
  { name: 'Start', value: ({ began }) => began, cell: ({ began }) => <Time ms={began} /> },
  { name: 'End', value: ({ ended }) => ended ?? Date.now(), cell: (event) => <End event={event} /> },
  {
    name: 'Duration',
    kind: 'number',
    value: ({ began, ended }) => (ended ?? Date.now()) - began,
    cell: (event) => (event.ended == null ? '' : lasted(event)),
  },
  {
    name: 'Event',
    value: (event) => `${messageOf(event)} ${event.subject ?? ''}`,
    cell: (event) => (
      <>
        <EventMessage event={event} />
        {event.observedBy && <span class="quiet"> (observed by {event.observedBy})</span>}
      </>
    ),
  },
  { name: 'Kind', value: ({ kind }) => kind, cell: ({ kind }) => kind },
];

export function Events() {
  const live = useGet('/api/v1/cluster/events', {}, 5_000);
  return (
    <>
      <Title text="Events" />
      <Loaded live={live}>
        {({ events, local }) => (
          <div class="events">
            {local && <LocalView />}
            <DataTable label="Events" rows={events} columns={COLUMNS} id={({ id, began }) => `${id} ${began}`} order="-Start" empty="No events" />
          </div>
        )}
      </Loaded>
    </>
  );
}

function Time({ ms }: { ms: number }) {
  return <time dateTime={new Date(ms).toISOString()}>{clock(ms)}</time>;
}

/** A change that took no time has no end. */
function End({ event }: { event: Event }) {
  if (event.ended == null) return <span class={isActiveProblem(event) ? 'bad' : ''}>continues</span>;
  return event.problem || event.ended > event.began ? <Time ms={event.ended} /> : null;
}
