// Tests of how problems are grouped by their cause. They need no browser.

import { expect, test } from '@playwright/test';

import type { Schemas } from '../src/api/client';
import { groupByCause } from '../src/causes';

type Problem = [kind: string, severity: Schemas['Severity'], sinceSecondsAgo: number];

function group(...problems: Problem[]): string[] {
  const complete = problems.map(([kind, severity, sinceSecondsAgo]) => ({ kind, severity, sinceSecondsAgo, affected: 1, names: [], message: '', advice: '' }));
  return groupByCause(complete).map((cause) => `${cause.severity}: ${[cause, ...cause.consequences].map(({ kind }) => kind).join(' ')}`);
}

test('a lost node has its consequences, and their highest severity', () => {
  const causes = group(['no_leader', 'critical', 20], ['backup_failed', 'warning', 10], ['node_unreachable', 'info', 20], ['under_replicated', 'info', 21]);
  expect(causes).toEqual(['critical: node_unreachable no_leader under_replicated', 'warning: backup_failed']);
});

test('a problem that began long before or after the loss has another cause', () => {
  const causes = group(['no_leader', 'critical', 900], ['node_unreachable', 'warning', 600], ['failed_operations', 'info', 10]);
  expect(causes).toEqual(['critical: no_leader', 'warning: node_unreachable', 'info: failed_operations']);
});

test('a consequence belongs to the last loss before it', () => {
  const causes = group(['node_unreachable', 'warning', 600], ['under_replicated', 'warning', 600], ['node_unreachable', 'info', 9], ['no_leader', 'critical', 9]);
  expect(causes).toEqual(['critical: node_unreachable no_leader', 'warning: node_unreachable under_replicated']);
});
