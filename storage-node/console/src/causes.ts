// Groups the problems of the cluster by their cause, so that a lost node is one problem.

import type { Schemas } from './api/client';

type Problem = Schemas['ClusterProblem'];

/** A problem with the highest severity of itself and its consequences. */
export type Cause = Problem & { consequences: Problem[] };

const SEVERITIES: Schemas['Severity'][] = ['critical', 'warning', 'info'];
/** What a lost node causes, and up to how many seconds after its loss that can begin. */
const MAX_DELAY_SECONDS: Record<string, number> = {
  under_replicated: Infinity,
  missing_meta_voters: Infinity,
  no_leader: Infinity,
  no_metadata_leader: Infinity,
  failed_operations: 60,
};
/** Problems are noticed in different ways, so a consequence can seem older than its cause. */
const MAX_LEAD_SECONDS = 15;

const isLoss = ({ kind }: Problem) => kind === 'node_unreachable';

/** Returns the most severe cause first, and a lost node before others of its severity. */
export function groupByCause(problems: Problem[]): Cause[] {
  const latestLosses = problems.filter(isLoss).toSorted((one, other) => one.sinceSecondsAgo - other.sinceSecondsAgo);
  const causeOf = (problem: Problem) => latestLosses.find((loss) => explains(loss, problem));
  const causes = problems
    .filter((problem) => !causeOf(problem))
    .map((cause) => {
      const consequences = problems.filter((problem) => causeOf(problem) === cause);
      const severity = SEVERITIES.find((each) => [cause, ...consequences].some(({ severity }) => severity === each)) ?? cause.severity;
      return { ...cause, severity, consequences };
    });
  const rank = (cause: Cause) => 2 * SEVERITIES.indexOf(cause.severity) + (isLoss(cause) ? 0 : 1);
  return causes.toSorted((one, other) => rank(one) - rank(other));
}

function explains(loss: Problem, problem: Problem): boolean {
  const maxDelay = MAX_DELAY_SECONDS[problem.kind];
  const delay = loss.sinceSecondsAgo - problem.sinceSecondsAgo;
  return maxDelay !== undefined && delay >= -MAX_LEAD_SECONDS && delay <= maxDelay;
}
