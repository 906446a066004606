// The cluster settings and their history.

import { useState } from 'preact/hooks';

import type { Schemas } from '../api/client';
import { clock } from '../format';
import { useGet } from '../live';
import { Allowed } from '../parts/cluster';
import { type Column, DataTable } from '../parts/data-table';
import { SettingDialog, withoutBackticks } from '../parts/setting-dialog';
import { Loaded, Title } from '../parts/view';

type Setting = Schemas['Setting'];
type Change = Schemas['SettingChange'];

const valueOf = (setting: Setting) => setting.value ?? setting.default ?? 'Automatic';

const HISTORY_COLUMNS: Column<Change>[] = [
  { name: 'When', value: ({ at }) => at, cell: ({ at }) => clock(at) },
  { name: 'Setting', value: ({ name }) => name, cell: ({ name }) => name },
  { name: 'From', value: ({ before }) => before, cell: ({ before }) => before ?? 'default' },
  { name: 'To', value: ({ after }) => after, cell: ({ after }) => after ?? 'default' },
  { name: 'By', value: ({ declaredIn, by }) => declaredIn ?? by, cell: ({ declaredIn, by }) => declaredIn ?? by ?? '–' },
];

export function Settings() {
  const all = useGet('/api/v1/cluster/settings', {}, 5_000);
  const history = useGet('/api/v1/cluster/settings/history', {}, 5_000);
  const [selected, setSelected] = useState<Setting>();
  const changed = () => Promise.all([all.refresh(), history.refresh()]);
  const columns: Column<Setting>[] = [
    {
      name: 'Setting',
      value: ({ name, description }) => `${name} ${description}`,
      cell: ({ name, description }) => (
        <>
          {name}
          <small>{withoutBackticks(description)}</small>
        </>
      ),
    },
    { name: 'Value', value: valueOf, cell: (setting) => <Value setting={setting} /> },
    {
      name: 'Actions',
      cell: (setting) =>
        setting.declaredIn ? (
          <small>Managed in {setting.declaredIn}</small>
        ) : (
          <Allowed right="admin">
            <button type="button" aria-label={`Change ${setting.name}`} onClick={() => setSelected(setting)}>
              Change
            </button>
          </Allowed>
        ),
    },
  ];
  return (
    <>
      <Title text="Settings" />
      <p class="quiet">Cluster-wide. A node's own flags take precedence.</p>
      <Loaded live={all}>
        {({ settings, version }) => (
          <>
            <DataTable label="Settings" rows={settings} columns={columns} id={({ name }) => name} />
            {selected && <SettingDialog setting={selected} version={version} changed={changed} close={() => setSelected(undefined)} />}
          </>
        )}
      </Loaded>
      <h2>Changes</h2>
      <Loaded live={history}>
        {({ changes }) => (
          <DataTable
            label="Changes"
            rows={changes}
            columns={HISTORY_COLUMNS}
            id={({ version, name }) => `${version} ${name}`}
            prefix="changes-"
            empty="No changes yet"
          />
        )}
      </Loaded>
    </>
  );
}

function Value({ setting }: { setting: Setting }) {
  const { value, setBy, pendingRestartOn, overriddenOn } = setting;
  return (
    <>
      {value == null ? <span class="quiet">{valueOf(setting)}</span> : <strong>{value}</strong>}
      {setBy && <small>by {setBy}</small>}
      {pendingRestartOn.length > 0 && <small>Restart pending on: {pendingRestartOn.join(', ')}</small>}
      {overriddenOn.length > 0 && <small>Overridden on: {overriddenOn.join(', ')}</small>}
    </>
  );
}
