// One node: its state, load and slow operations, with actions to drain and remove it.

import { useState } from 'preact/hooks';
import { Link } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { api, unwrap } from '../api/client';
import { groupByCause } from '../causes';
import { bytes, count, decimal, time } from '../format';
import { get, useGet, useLive } from '../live';
import { Chart, type Curve } from '../parts/chart';
import { Allowed, useStatus } from '../parts/cluster';
import { ConfirmButton, Dialog } from '../parts/confirm';
import { type Event, Timeline, useRecentEvents } from '../parts/events';
import { Findings, useTop } from '../parts/findings';
import { ChartOptions, METRICS_INTERVAL_MS, OperationCharts, periodOf, useRange } from '../parts/metrics';
import { ifReported, NodeStatus } from '../parts/node-table';
import { ProblemList } from '../parts/problems';
import { SlowOperations } from '../parts/slow-operations';
import { DiskUsage, Facts, Loaded, Title } from '../parts/view';
import { findingsOf } from '../top/findings';

type Node = Schemas['Node'];

const RECENT_EVENTS = 8;

export function NodeView({ name }: { name: string }) {
  const status = useStatus();
  const events = useRecentEvents().value?.events ?? [];
  const top = useTop();
  return (
    <Loaded live={status}>
      {({ nodes, problems }) => {
        const node = nodes.find((node) => node.name === name || node.id === name);
        if (!node) return <Missing name={name} />;
        const own = groupByCause(problems).filter(({ names }) => names.includes(node.name));
        return (
          <>
            <Title text={node.name}>
              <RestartCheck node={node} />
              <Allowed right="admin">
                <Actions node={node} changed={status.refresh} />
              </Allowed>
            </Title>
            {own[0] && (
              <div class={`notice ${own[0].severity}`}>
                <ProblemList causes={own} />
              </div>
            )}
            {top && <Findings findings={findingsOf(top).filter((finding) => finding.node?.name === node.name)} hasLinks />}
            <Details node={node} />
            <Metrics node={node} events={events} />
            {node.alive && (
              <>
                <h2>Slow operations</h2>
                <SlowOperations node={node.name} />
              </>
            )}
            <h2>What changed</h2>
            <Timeline events={events.filter(({ subject }) => subject === node.name).slice(0, RECENT_EVENTS)} />
          </>
        );
      }}
    </Loaded>
  );
}

function Missing({ name }: { name: string }) {
  return (
    <>
      <Title text={name} />
      <p>The cluster has no node with this name. It may have been removed.</p>
    </>
  );
}

function Details({ node }: { node: Node }) {
  const { addresses, maxReplicas, replicas } = node;
  return (
    <Facts
      facts={{
        Status: <NodeStatus node={node} />,
        Leaders: ifReported(node, String(node.leaders)),
        Replicas: <Link href={`/partitions?filter=${encodeURIComponent(node.name)}`}>{maxReplicas ? `${replicas} (limit: ${maxReplicas})` : replicas}</Link>,
        'Replication lag': ifReported(node, count(node.entriesBehind, 'entry', 'entries')),
        Disk: <DiskUsage free={node.diskFreeBytes} total={node.diskTotalBytes} />,
        Uptime: ifReported(node, time(node.uptimeSeconds)),
        Version: node.version || '–',
        Zone: node.zone || '–',
        Metadata: node.hasMetaReplica ? 'Replica' : 'No replica',
        HTTP: addresses.http ?? '–',
        gRPC: addresses.grpc ?? '–',
      }}
    />
  );
}

function Metrics({ node, events }: { node: Node; events: Event[] }) {
  const { range, period } = useRange();
  const params = () => ({ path: { node: node.id }, query: period() });
  const live = useLive(() => get('/api/v1/cluster/nodes/{node}/metrics', params()), `metrics of ${node.id} ${range}`, METRICS_INTERVAL_MS);
  const charts = (metrics: Schemas['NodeMetrics']) => (
    <>
      <OperationCharts axis={metrics.axis} operations={metrics.operations} events={events} />
      <Resources metrics={metrics} events={events} />
    </>
  );
  return (
    <>
      <ChartOptions />
      {node.alive ? (
        <Loaded live={live}>{charts}</Loaded>
      ) : live.value?.operations.readsPerSecond.some((value) => value !== null) ? (
        <>
          <p class="quiet">The charts end when the node was lost. Its slow operations return when it responds again.</p>
          {charts(live.value)}
        </>
      ) : (
        <p class="quiet">{live.value || live.problem ? 'No copy of its metrics is available. They return when the node responds again.' : 'Loading…'}</p>
      )}
    </>
  );
}

function Resources({ metrics, events }: { metrics: Schemas['NodeMetrics']; events: Event[] }) {
  const period = periodOf(metrics.axis, [metrics.operations], events);
  const { processorUsedCores, processorFreeCores, memoryBytes, diskUsedBytes, syncP50Seconds, syncP99Seconds, entriesBehind } = metrics;
  const whole = (value: number) => Math.round(value).toLocaleString('en');
  const chart = (title: string, curves: Curve[], format: (value: number) => string) => <Chart {...{ title, period, curves, format }} />;
  return (
    <div class="charts">
      {chart('Disk sync', [{ name: 'p99', values: syncP99Seconds, colour: 'writes' }, { name: 'p50', values: syncP50Seconds, colour: 'reads' }], time)}
      {chart('Processor', [{ name: 'used cores', values: processorUsedCores, colour: 'reads' }, { name: 'free cores', values: processorFreeCores, colour: 'node-1' }], decimal)}
      {chart('Memory', [{ name: 'used', values: memoryBytes, colour: 'reads' }], bytes)}
      {chart('Data on disk', [{ name: 'used', values: diskUsedBytes, colour: 'reads' }], bytes)}
      {chart('Entries to apply', [{ name: 'behind', values: entriesBehind, colour: 'writes' }], whole)}
    </div>
  );
}

function Actions({ node, changed }: { node: Node; changed: () => Promise<void> }) {
  const params = { path: { node: node.id } };
  return (
    <>
      {node.state === 'serving' ? (
        <ConfirmButton
          name="Drain"
          title={`Drain ${node.name}?`}
          action={() => unwrap(api.POST('/api/v1/cluster/nodes/{node}/drain', { params })).then(changed)}
        >
          <p>
            {count(node.replicas, 'replica')} and all leaders move to other nodes. All data stays available for reads and writes. You can undrain the
            node at any time.
          </p>
        </ConfirmButton>
      ) : (
        <ConfirmButton
          name="Undrain"
          title={`Undrain ${node.name}?`}
          action={() => unwrap(api.POST('/api/v1/cluster/nodes/{node}/undrain', { params })).then(changed)}
        >
          <p>The node accepts replicas again.</p>
        </ConfirmButton>
      )}
      {node.state === 'drained' && (
        <ConfirmButton
          name="Remove"
          title={`Remove ${node.name} permanently?`}
          typed={node.name}
          danger
          action={() => unwrap(api.POST('/api/v1/cluster/nodes/{node}/remove', { params })).then(changed)}
        >
          <p>The node has no replicas, so no data is lost. Its identity cannot be used again. With an empty data directory it can join as a new node.</p>
        </ConfirmButton>
      )}
    </>
  );
}

function RestartCheck({ node }: { node: Node }) {
  const [open, setOpen] = useState(false);
  return (
    <>
      <button type="button" onClick={() => setOpen(true)}>
        Check restart safety
      </button>
      {open && <RestartDialog node={node} close={() => setOpen(false)} />}
    </>
  );
}

function RestartDialog({ node, close }: { node: Node; close: () => void }) {
  const live = useGet('/api/v1/cluster/nodes/{node}/can-restart', { path: { node: node.id } });
  return (
    <Dialog title={`Restart safety of ${node.name}`} close={close}>
      <Loaded live={live}>
        {({ canRestart, reason }) => (
          <p>
            <strong>{canRestart ? 'Safe now' : 'Not safe now'}.</strong> {reason}
          </p>
        )}
      </Loaded>
      <div class="buttons">
        <button type="button" onClick={close}>
          Close
        </button>
      </div>
    </Dialog>
  );
}
