// What happened to the cluster, newest first.

import { clock } from '../format';
import { useGet } from '../live';
import { type Column, DataTable } from '../parts/data-table';
import { type Event, EventMessage, lasted, messageOf } from '../parts/events';
import { Loaded, Title } from '../parts/view';

const COLUMNS: Column<Event>[] = [
  { name: 'Time', value: ({ began }) => began, cell: ({ began }) => clock(began) },
  { name: 'Lasted', kind: 'number', value: ({ began, ended }) => (ended ?? Date.now()) - began, cell: lasted },
  { name: 'Kind', value: ({ kind }) => kind, cell: ({ kind }) => kind },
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
];

export function Events() {
  const live = useGet('/api/v1/cluster/events', {}, 5_000);
  return (
    <>
      <Title text="Events" />
      <Loaded live={live}>
        {({ events }) => <DataTable label="Events" rows={events} columns={COLUMNS} id={({ id }) => id} empty="Nothing has happened yet" />}
      </Loaded>
    </>
  );
}
