// The settings of a table, for the forms that create and change one.

import type { Schemas } from '../api/client';

type Name = 'ttl' | 'partitions' | 'maxPartitions' | 'replicas' | 'touchOnRead' | 'maxBytes' | 'maxRate' | 'buckets';
export type TableFieldValues = Partial<Record<Name, string>>;

interface Field {
  label: string;
  /** What an empty field means. */
  empty: string;
  hint?: string;
  step?: 'any';
  max?: number;
}

const FIELDS: Record<Name, Field> = {
  ttl: { label: 'Default TTL (seconds)', empty: 'None', step: 'any' },
  partitions: { label: 'Minimum partitions', empty: '1', hint: 'The cluster splits partitions by load.', max: 1_024 },
  maxPartitions: { label: 'Maximum partitions', empty: 'As many as buckets', max: 1_024 },
  replicas: { label: 'Replicas', empty: '3', hint: '1, 3, 5 or 7', max: 7 },
  touchOnRead: { label: 'Reads extend the TTL to (seconds)', empty: 'No', step: 'any' },
  maxBytes: { label: 'Storage quota (bytes)', empty: 'None', hint: 'At least 1048576. Above it, only reads and deletes work.' },
  maxRate: { label: 'Rate quota (operations per second)', empty: 'None' },
  buckets: { label: 'Buckets', empty: '64', hint: 'A power of two up to 1024: the limit for partitions. It can never be changed.', max: 1_024 },
};

/** The fields that the form for a new table hides at first, and those that can be changed later. */
export const ADVANCED_FIELDS: Name[] = ['replicas', 'maxPartitions', 'touchOnRead', 'maxBytes', 'maxRate', 'buckets'];
export const CHANGEABLE_FIELDS: Name[] = ['ttl', 'touchOnRead', 'partitions', 'maxPartitions', 'replicas', 'maxBytes', 'maxRate'];

interface FieldsProps {
  names: Name[];
  values: TableFieldValues;
  change: (values: TableFieldValues) => void;
}

export function TableFields({ names, values, change }: FieldsProps) {
  return (
    <>
      {names.map((name) => {
        const { label, empty, hint, step = '1', max } = FIELDS[name];
        return (
          <label key={name}>
            {label}
            <input
              type="number"
              min={step === 'any' ? 0.001 : 1}
              max={max}
              step={step}
              placeholder={empty}
              value={values[name] ?? ''}
              onInput={(event) => change({ ...values, [name]: event.currentTarget.value })}
            />
            {hint && <small>{hint}</small>}
          </label>
        );
      })}
    </>
  );
}

export type TransactionKeys = Schemas['TransactionKeys'];

interface TransactionsProps {
  /** Undefined in a new table: the cluster decides. */
  value: TransactionKeys | undefined;
  change: (value: TransactionKeys) => void;
}

export function TransactionsField({ value, change }: TransactionsProps) {
  return (
    <label>
      Transactions
      <select value={value ?? ''} onChange={(event) => change(event.currentTarget.value as TransactionKeys)}>
        {value === undefined && <option value="">Automatic</option>}
        <option value="oneSlot">One slot</option>
        <option value="anyKeys">Any keys</option>
      </select>
      <small>With any keys, the table is never split. Automatic: any keys only for the databases of Redis.</small>
    </label>
  );
}

/** The current settings of a table. */
export function valuesOf({ ttl, minPartitions, maxPartitions, replicas, touchOnRead, maxBytes, maxRate }: Schemas['Table']): TableFieldValues {
  const text = (value: number | null | undefined) => (value == null ? '' : String(value));
  return {
    ttl: text(ttl),
    partitions: text(minPartitions),
    maxPartitions: text(maxPartitions),
    replicas: text(replicas),
    touchOnRead: text(touchOnRead),
    maxBytes: text(maxBytes),
    maxRate: text(maxRate),
  };
}

/** The members of a request for the fields that differ. An empty field becomes 0, which restores the default. */
export function changesOf(values: TableFieldValues, before: TableFieldValues): Partial<Record<Name, number>> {
  const changed = Object.entries(values).filter(([name, value]) => value !== (before[name as Name] ?? ''));
  return Object.fromEntries(changed.map(([name, value]) => [name, Number(value)]));
}
