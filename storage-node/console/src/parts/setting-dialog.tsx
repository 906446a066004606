// The dialog that changes a cluster setting.

import { useState } from 'preact/hooks';

import { api, type Schemas, unwrap } from '../api/client';
import { Dialog, FormButtons, useAction } from './confirm';

/** The name that the history shows for changes made here. */
const CHANGED_BY = 'the console';

/** Removes the backticks around names, which are meant for the help of the command line. */
export const withoutBackticks = (description: string) => description.replaceAll('`', '');

interface SettingChange {
  setting: Schemas['Setting'];
  version: number;
  changed: () => Promise<unknown>;
  close: () => void;
}

export function SettingDialog({ setting, version, changed, close }: SettingChange) {
  const { name, description, valueFormat, appliesImmediately } = setting;
  // The version from when the dialog opened, so that a concurrent change is not overwritten unseen.
  const [openedVersion] = useState(version);
  const [value, setValue] = useState(setting.value ?? '');
  const { busy, problem, run } = useAction(() => {
    const body = { settings: { [name]: value === '' ? null : value }, by: CHANGED_BY, version: openedVersion };
    return unwrap(api.PATCH('/api/v1/cluster/settings', { body })).then(changed);
  });
  const submit = async (event: Event) => {
    event.preventDefault();
    if (await run()) close();
  };
  return (
    <Dialog title={name} close={close}>
      <form onSubmit={submit}>
        <p>{withoutBackticks(description)}.</p>
        <label>
          Value ({valueFormat}){setting.default && `, for example ${setting.default}`}
          <input value={value} placeholder={setting.default ?? ''} onInput={(event) => setValue(event.currentTarget.value)} autocomplete="off" />
          <small>{appliesImmediately ? 'Applies immediately.' : 'Requires a restart.'} Leave empty for the default.</small>
        </label>
        <FormButtons name="Save" {...{ busy, problem, close }} />
      </form>
    </Dialog>
  );
}
