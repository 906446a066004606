// The active problems of the cluster, each with what is affected, where to look and what to do.

import { Link } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { sentence, time } from '../format';
import { nodePath, tablePath } from './view';

type Problem = Schemas['ClusterProblem'];

const MAX_NAMES = 3;
const SEVERITIES: Schemas['Severity'][] = ['critical', 'warning', 'info'];
const SYMBOLS = { critical: '✖', warning: '▲', info: 'ℹ', degraded: '▲', healthy: '●', unknown: '○' };

/** The view that shows the cause of a kind of problem. Problems of other kinds are about the nodes in `names`. */
const CAUSES: Record<string, { name: string; to: string }> = {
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

/** The severity of a problem, or the health of the cluster. */
export function SeverityLabel({ severity }: { severity: Schemas['Severity'] | Schemas['Health'] }) {
  return (
    <span class={`severity ${severity}`}>
      <span aria-hidden="true">{SYMBOLS[severity]}</span> {sentence(severity)}
    </span>
  );
}

export function ProblemList({ problems }: { problems: Problem[] }) {
  // A lost node is the usual cause of the other problems, so it is the first of its severity.
  const rank = ({ kind, severity }: Problem) => 2 * SEVERITIES.indexOf(severity) + (kind === 'node_unreachable' ? 0 : 1);
  const sorted = problems.toSorted((one, other) => rank(one) - rank(other));
  return (
    <ul class="problems" aria-label="Active problems">
      {sorted.map((problem) => (
        <Item key={`${problem.kind} ${problem.severity}`} problem={problem} />
      ))}
    </ul>
  );
}

function Item({ problem }: { problem: Problem }) {
  const { kind, severity, sinceSecondsAgo, lastReportedSecondsAgo, names, affected, advice } = problem;
  const cause = CAUSES[kind];
  const isPartition = names.some((name) => name.includes('/'));
  return (
    <li class={severity}>
      <SeverityLabel severity={severity} />
      <div>
        <strong>{headlineOf(problem)}</strong> <span class="quiet duration">for {time(Math.round(sinceSecondsAgo))}</span>
        {lastReportedSecondsAgo != null && <span class="quiet"> (last reported {time(lastReportedSecondsAgo)} ago)</span>}
        <p>
          {advice.split('`').map((part, position) => (position % 2 ? <code key={position}>{part}</code> : part))}
        </p>
      </div>
      <div class="links">
        {linkedNames(problem).map((name) => (
          <Link key={name} href={pathOf(name, isPartition, cause !== undefined)}>
            {name}
          </Link>
        ))}
        {affected > MAX_NAMES && <span class="quiet">and {affected - MAX_NAMES} more</span>}
        {cause && (
          <Link class="button" href={cause.to}>
            {cause.name}
          </Link>
        )}
      </div>
    </li>
  );
}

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
function pathOf(name: string, isPartition: boolean, isTable: boolean): string {
  if (isPartition) return `/partitions?filter=${encodeURIComponent(name)}`;
  return isTable ? tablePath(name) : nodePath(name);
}
