// What stands out in the load, for Top and for the views that lead to it.

import { Link } from 'wouter-preact';

import type { Schemas } from '../api/client';
import { useGet } from '../live';
import type { Finding } from '../top/findings';
import { MAX_ROWS } from '../top/rows';
import { METRICS_INTERVAL_MS } from './metrics';
import { topPath } from './view';

/** The load for other views than Top. Each call polls all nodes, so a view calls it once. */
export function useTop(): Schemas['Top'] | undefined {
  const { value, problem } = useGet('/api/v1/cluster/top', { query: { limit: MAX_ROWS } }, METRICS_INTERVAL_MS);
  // After a failed request, the last load would seem current.
  return problem ? undefined : value;
}

export function Findings({ findings, hasLinks = false }: { findings: Finding[]; hasLinks?: boolean }) {
  if (findings.length === 0) return null;
  return (
    <section aria-label="Findings" class="findings">
      {findings.map(({ message, advice }) => (
        <div class="notice warning">
          <p>
            <strong>{message}</strong> {advice}
          </p>
          {hasLinks && (
            <Link class="button" href={topPath()}>
              Show in Top
            </Link>
          )}
        </div>
      ))}
    </section>
  );
}
