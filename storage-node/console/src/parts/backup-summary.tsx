// Whether the data of the cluster can be restored, to which time, and whether that will stay so.

import { useState } from 'preact/hooks';

import type { Schemas } from '../api/client';
import { clock, sentence, time } from '../format';
import { useStatus } from './cluster';
import { SettingDialog } from './setting-dialog';

type Job = Schemas['Job'];

interface SummaryProps {
  all: Schemas['Backups'];
  settings: Schemas['Settings'];
  changed: () => Promise<unknown>;
}

const ago = (ms: number) => `${time(Math.max(1, Math.round((Date.now() - ms) / 1_000)))} ago`;

export function testResult(test: Job | null | undefined): string {
  if (!test) return 'None';
  if (test.ended == null) return 'Running';
  return `${test.failure ? 'Failed' : 'Passed'} ${ago(test.ended)}`;
}

export function BackupSummary({ all, settings, changed }: SummaryProps) {
  const { store, schedule, testSchedule, restorableUntil } = all;
  const problems = useStatus().value?.problems ?? [];
  const risks = risksOf(all, problems);
  const verdict = restorableUntil == null ? 'critical' : risks.length > 0 ? 'warning' : 'healthy';
  const change = (name: string) => <ChangeSetting {...{ name, settings, changed }} />;
  return (
    <>
      <div class={`notice ${verdict}`} role="status">
        <strong>{HEADLINES[verdict]}</strong>
        {risks.length > 0 && (
          <ul>
            {risks.map((risk) => (
              <li key={risk}>{risk}.</li>
            ))}
          </ul>
        )}
      </div>
      <div class="cards">
        <section class="card" aria-label="Newest restorable time">
          <h2>Newest restorable time</h2>
          <strong>{restorableUntil == null ? 'None' : clock(restorableUntil)}</strong>
          {restorableUntil != null && <div class="quiet">{ago(restorableUntil)}</div>}
        </section>
        <section class="card" aria-label="Schedule">
          <h2>Schedule</h2>
          <strong>{schedule ?? 'None'}</strong>
          <div class="quiet">
            {schedule ? 'In the format of cron.' : 'Backups start only on request.'} {change('backup_schedule')}
          </div>
        </section>
        <section class="card" aria-label="Last restore test">
          <h2>Last restore test</h2>
          <strong>{testResult(all.test)}</strong>
          <div class="quiet">
            {testSchedule ? `Schedule: ${testSchedule}` : 'Tests start only on request.'} {change('backup_test_schedule')}
          </div>
        </section>
      </div>
      <p class="store">
        Store: <code>{store}</code>
      </p>
    </>
  );
}

const HEADLINES = {
  critical: 'There is no backup that can be restored.',
  warning: 'A backup exists, but needs attention.',
  healthy: 'Backups are scheduled, and the last restore test has passed.',
};

/** Why a restore may fail, or return old data. */
function risksOf({ backups, schedule, test: newest }: Schemas['Backups'], problems: Schemas['ClusterProblem'][]): string[] {
  // While a test is running, the one before it counts.
  const test = [newest, ...backups.map(({ lastTest }) => lastTest)].find((test) => test?.ended != null);
  const reported = problems.filter(({ kind, severity }) => severity !== 'info' && /backup|restore_test/.test(kind));
  const risks = [
    backups[0]?.damage && 'The newest backup is damaged',
    !schedule && 'No backups are scheduled',
    backups.length > 0 && !test && 'No restore test has passed yet',
    test?.failure && 'The last restore test has failed',
    ...reported.map(({ message }) => sentence(message)),
  ];
  return risks.filter((risk) => typeof risk === 'string');
}

/** A setting that a resource manages can be changed only there. */
function ChangeSetting({ name, settings: { settings, version }, changed }: Omit<SummaryProps, 'all'> & { name: string }) {
  const [open, setOpen] = useState(false);
  const setting = settings.find((setting) => setting.name === name);
  if (!setting || setting.declaredIn) return null;
  return (
    <>
      <button type="button" class="link" aria-label={`Change ${name}`} onClick={() => setOpen(true)}>
        Change
      </button>
      {open && <SettingDialog {...{ setting, version, changed }} close={() => setOpen(false)} />}
    </>
  );
}
