// The active problems of the cluster, each with what is affected, where to look and what to do.

import { Link } from 'wouter-preact';

import type { Schemas } from '../api/client';
import type { Cause } from '../causes';
import { sentence, time } from '../format';
import { nodePath, tablePath, topPath } from './view';

type Problem = Schemas['ClusterProblem'];

const MAX_NAMES = 3;
const SYMBOLS = { critical: '✖', warning: '▲', info: 'ℹ', degraded: '▲', healthy: '●', unknown: '○' };

/** The view that shows the cause of a kind of problem. Problems of other kinds are about the nodes in `names`. */
const VIEWS: Record<string, { name: string; to: string }> = {
  no_leader: { name: 'Show partitions', to: '/partitions?sort=-Status' },
  partitions_starting: { name: 'Show partitions', to: '/partitions?sort=-Status' },
  under_replicated: { name: 'Show partitions', to: '/partitions?sort=-Status' },
  no_healthy_replica: { name: 'Show partitions', to: '/partitions?sort=-Status' },
  replicas_differ: { name: 'Show partitions', to: '/partitions?sort=-Status' },
  slow_operations: { name: 'Slow operations', to: '/slow' },
  failed_operations: { name: 'Slow operations', to: '/slow' },
  no_metadata_leader: { name: 'Show nodes', to: '/nodes' },
  missing_meta_voters: { name: 'Show nodes', to: '/nodes' },
  backup_failed: { name: 'Backups', to: '/backups' },
  backup_overdue: { name: 'Backups', to: '/backups' },
  restore_test_failed: { name: 'Backups', to: '/backups' },
  restore_test_overdue: { name: 'Backups', to: '/backups' },
  backup_damaged: { name: 'Backups', to: '/backups' },
  old_backup_damaged: { name: 'Backups', to: '/backups' },
  continuous_backup_late: { name: 'Backups', to: '/backups' },
};
/** The kinds of problems that the load of clients may cause. */
const LOAD_PROBLEMS = ['slow_operations', 'write_queue_full', 'hot_key'];

/** The severity of a problem, or the health of the cluster. */
export function SeverityLabel({ severity }: { severity: Schemas['Severity'] | Schemas['Health'] }) {
  return (
    <span class={`severity ${severity}`}>
      <span aria-hidden="true">{SYMBOLS[severity]}</span> {sentence(severity)}
    </span>
  );
}

export function ProblemList({ causes }: { causes: Cause[] }) {
  return (
    <ul class="problems" aria-label="Active problems">
      {causes.map((cause) => (
        <Item key={`${cause.kind} ${cause.severity} ${cause.names}`} cause={cause} />
      ))}
    </ul>
  );
}

function Item({ cause }: { cause: Cause }) {
  return (
    <li class={cause.severity}>
      <SeverityLabel severity={cause.severity} />
      <div>
        <strong>{headlineOf(cause)}</strong> <Duration problem={cause} />
        <Advice problem={cause} />
      </div>
      <Links problem={cause} />
      {cause.consequences.map((problem) => (
        <div key={`${problem.kind} ${problem.severity}`} class="consequence">
          <div>
            <span class="quiet">As a result:</span> {headlineOf(problem)} <Duration problem={problem} />
            {/* The advice for the others is to bring back the node. */}
            {problem.severity === 'critical' && <Advice problem={problem} />}
          </div>
          <Links problem={problem} />
        </div>
      ))}
    </li>
  );
}

function Duration({ problem: { sinceSecondsAgo, lastReportedSecondsAgo } }: { problem: Problem }) {
  return (
    <>
      <span class="quiet duration">for {time(Math.round(sinceSecondsAgo))}</span>
      {lastReportedSecondsAgo != null && <span class="quiet"> (last reported {time(lastReportedSecondsAgo)} ago)</span>}
    </>
  );
}

function Advice({ problem }: { problem: Problem }) {
  // The advice is written for the command line.
  const command = (text: string) => (text === 'trilith top' ? <Link href={loadPathOf(problem)}>Top</Link> : <code>{text}</code>);
  return <p>{problem.advice.split('`').map((part, position) => (position % 2 ? command(part) : part))}</p>;
}

function Links({ problem }: { problem: Problem }) {
  const { kind, affected } = problem;
  const view = VIEWS[kind];
  return (
    <div class="links">
      {linkedNames(problem).map((name) => (
        <Link key={name} href={pathOf(name, problem)}>
          {name}
        </Link>
      ))}
      {affected > MAX_NAMES && <span class="quiet">and {affected - MAX_NAMES} more</span>}
      {LOAD_PROBLEMS.includes(kind) && (
        <Link class="button" href={loadPathOf(problem)}>
          Show in Top
        </Link>
      )}
      {view && (
        <Link class="button" href={view.to}>
          {view.name}
        </Link>
      )}
    </div>
  );
}

/** Only a hot key leads to the load of its table: another table may be what makes a table slow. */
const loadPathOf = ({ kind, affected, names }: Problem) => topPath(kind === 'hot_key' && affected === 1 ? names[0] : undefined);

/** The names that get a link. "other tables" is no name. */
const linkedNames = ({ names }: Problem) => names.slice(0, MAX_NAMES).filter((name) => !name.includes(' '));

/** The message, without a list at its end that the links repeat. */
function headlineOf(problem: Problem): string {
  const { message, names } = problem;
  const list = `: ${linkedNames(problem).join(', ')}`;
  const repeated = [list, `${list}, …`].find((end) => message.endsWith(end));
  return sentence(repeated ? message.slice(0, -repeated.length) : message, names);
}

/** The view of an affected partition, table or node. */
function pathOf(name: string, { kind, names }: Problem): string {
  if (names.some((each) => each.includes('/'))) return `/partitions?filter=${encodeURIComponent(name)}`;
  if (kind === 'hot_key') return topPath(name);
  return kind in VIEWS ? tablePath(name) : nodePath(name);
}
