// Whether the data can be restored and to which time, all backups, and the restore of a table.

import { useState } from 'preact/hooks';
import { useLocation } from 'wouter-preact';

import { api, type Schemas, unwrap } from '../api/client';
import { bytes, clock, count } from '../format';
import { get, useGet, useLive } from '../live';
import { BackupSummary, testResult } from '../parts/backup-summary';
import { ConfirmButton, Dialog, FormButtons, useAction } from '../parts/confirm';
import { type Column, DataTable } from '../parts/data-table';
import { SettingDialog } from '../parts/setting-dialog';
import { ErrorMessage, Loaded, tablePath, Title } from '../parts/view';

type Backup = Schemas['Backup'];
type Job = Schemas['Job'];

/** Each list reads all manifests from the store, so it is rarely fetched while nothing changes. */
const IDLE_INTERVAL_MS = 60_000;
const BUSY_INTERVAL_MS = 3_000;

const isRunning = (job?: Job | null) => job != null && job.ended == null;

export function Backups() {
  const live = useGet('/api/v1/cluster/settings', {}, IDLE_INTERVAL_MS);
  const store = live.value?.settings.find(({ name }) => name === 'backup_store');
  const hasStore = store && ((store.value ?? store.default) !== 'off' || store.overriddenOn.length > 0);
  if (hasStore && live.value) return <BackupList settings={live.value} settingsChanged={live.refresh} />;
  return (
    <>
      <Title text="Backups" />
      <Loaded live={live}>{({ version }) => store && <NoStore setting={store} version={version} changed={live.refresh} />}</Loaded>
    </>
  );
}

/** Explains how to begin. */
function NoStore({ setting, version, changed }: { setting: Schemas['Setting']; version: number; changed: () => Promise<void> }) {
  const [open, setOpen] = useState(false);
  return (
    <>
      <p class="notice warning">There are no backups, because no backup store is set.</p>
      <p>
        A store is a folder that all nodes share, such as <code>file:///mnt/backups</code>, or an object store, such as{' '}
        <code>s3://company/backups?region=eu-central-1</code>. <code>trilith backup store URL</code> sets it too, and checks that all nodes can use
        it.
      </p>
      {setting.declaredIn ? (
        <p>Managed in {setting.declaredIn}</p>
      ) : (
        <button type="button" class="main" onClick={() => setOpen(true)}>
          Set backup store
        </button>
      )}
      {open && <SettingDialog {...{ setting, version, changed }} close={() => setOpen(false)} />}
    </>
  );
}

function BackupList({ settings, settingsChanged }: { settings: Schemas['Settings']; settingsChanged: () => Promise<void> }) {
  const [busy, setBusy] = useState(false);
  const fetchAll = async () => {
    const all = await get('/api/v1/cluster/backups', {});
    setBusy(isRunning(all.job) || isRunning(all.test));
    return all;
  };
  const live = useLive(fetchAll, 'backups', busy ? BUSY_INTERVAL_MS : IDLE_INTERVAL_MS);
  const start = useAction(() => unwrap(api.POST('/api/v1/cluster/backups')).then(live.refresh));
  const isSaving = isRunning(live.value?.job);
  return (
    <>
      <Title text="Backups">
        <button type="button" class="main" disabled={start.busy || isSaving} onClick={() => void start.run()}>
          Back up now
        </button>
      </Title>
      {start.problem && <ErrorMessage problem={start.problem} />}
      <Loaded live={live}>
        {(all) => (
          <>
            <BackupSummary all={all} settings={settings} changed={() => Promise.all([settingsChanged(), live.refresh()])} />
            {all.job && <Progress job={all.job} />}
            {all.test && <Progress job={all.test} />}
            {all.backups.length > 0 && <List backups={all.backups} changed={live.refresh} />}
          </>
        )}
      </Loaded>
    </>
  );
}

const JOB_NAMES = { backup: 'Backup', restore: 'Restore of the cluster', test: 'Restore test' };

/** A running job, or why the last one failed. */
function Progress({ job }: { job: Job }) {
  const name = JOB_NAMES[job.kind];
  if (job.failure) return <p class="error">{`${name} ${job.id} failed: ${job.failure}`}</p>;
  if (!isRunning(job)) return null;
  return (
    <>
      <p>
        {name} is running
        {job.totalBytes > 0 && `: ${bytes(job.bytes)} of ${bytes(job.totalBytes)}`}
      </p>
      {job.problem && <p class="error">No progress: {job.problem}</p>}
    </>
  );
}

function List({ backups, changed }: { backups: Backup[]; changed: () => Promise<void> }) {
  const [restored, setRestored] = useState<string>();
  const test = (id: string) => unwrap(api.POST('/api/v1/cluster/backups/{id}/test', { params: { path: { id } } })).then(changed);
  const columns: Column<Backup>[] = [
    { name: 'Backup', value: ({ moment }) => moment, cell: ({ moment }) => (moment == null ? 'Unknown time' : clock(moment)) },
    { name: 'ID', value: ({ id }) => id, cell: ({ id }) => id },
    { name: 'State', value: state, cell: (backup) => <span class={backup.damage ? 'bad' : ''}>{state(backup)}</span> },
    { name: 'Size', kind: 'number', value: (backup) => backup.bytes, cell: (backup) => bytes(backup.bytes) },
    { name: 'Items', kind: 'number', value: ({ items }) => items, cell: ({ items }) => items.toLocaleString('en') },
    {
      name: 'Restore test',
      value: ({ lastTest }) => testResult(lastTest),
      cell: (backup) => (
        <>
          {testResult(backup.lastTest)}
          {backup.lastTest?.failure && <small>{backup.lastTest.failure}</small>}
        </>
      ),
    },
    {
      name: 'Actions',
      cell: ({ id }) => (
        <div class="buttons">
          <button type="button" onClick={() => setRestored(id)}>
            Restore table as…
          </button>
          <ConfirmButton name="Test" title="Test this backup?" action={() => test(id)}>
            <p>All its tables are restored under hidden names, one after the other, compared with the backup, and dropped.</p>
          </ConfirmButton>
        </div>
      ),
    },
  ];
  return (
    <>
      <DataTable label="Backups" rows={backups} columns={columns} id={({ id }) => id} />
      {restored && <RestoreTable backup={restored} close={() => setRestored(undefined)} />}
    </>
  );
}

function state({ damage, oneMoment }: Backup): string {
  if (damage) return `Damaged: ${damage}`;
  return oneMoment ? 'Complete' : 'Complete, several moments';
}

function RestoreTable({ backup, close }: { backup: string; close: () => void }) {
  const live = useGet('/api/v1/cluster/backups/{id}', { path: { id: backup } });
  return (
    <Dialog title="Restore table as…" close={close}>
      <Loaded live={live}>{({ tables }) => <RestoreForm {...{ backup, tables, close }} />}</Loaded>
    </Dialog>
  );
}

function RestoreForm({ backup, tables, close }: { backup: string; tables: Schemas['BackupTable'][]; close: () => void }) {
  const [, navigate] = useLocation();
  const [table, setTable] = useState(tables[0]?.name ?? '');
  const [name, setName] = useState('');
  const [state, setState] = useState('latest');
  const [moment, setMoment] = useState('');
  const to = state === 'time' ? moment : state;
  const newName = name || `${table}-restored`;
  const { busy, problem, run } = useAction(() => unwrap(api.POST('/api/v1/cluster/restores', { body: { table, name: newName, backup, to } })));
  const submit = async (event: Event) => {
    event.preventDefault();
    // The page of the table shows the progress.
    if (await run()) navigate(tablePath(newName));
  };
  return (
    <form onSubmit={submit}>
      <p>Existing tables are not changed. Clients see the new table once it is complete.</p>
      <label>
        Table
        <select value={table} onChange={(event) => setTable(event.currentTarget.value)}>
          {tables.map((saved) => (
            <option key={saved.name} value={saved.name}>
              {saved.name} ({count(saved.items, 'item')}, {bytes(saved.bytes)})
            </option>
          ))}
        </select>
      </label>
      <label>
        State
        <select value={state} onChange={(event) => setState(event.currentTarget.value)}>
          <option value="latest">Newest saved state</option>
          <option value="">As in this backup</option>
          <option value="time">At a time or mark</option>
        </select>
      </label>
      {state === 'time' && (
        <label>
          Time or mark
          <input required placeholder="2026-12-21T11:59:00Z" value={moment} onInput={(event) => setMoment(event.currentTarget.value)} />
        </label>
      )}
      <label>
        New name
        <input maxLength={128} placeholder={`${table}-restored`} value={name} onInput={(event) => setName(event.currentTarget.value)} />
      </label>
      <FormButtons name="Restore" {...{ busy, problem, close }} disabled={table === ''} />
    </form>
  );
}
