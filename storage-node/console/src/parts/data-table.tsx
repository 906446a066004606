// A table that sorts and filters its rows, and renders only the visible ones of a long list. The URL keeps its state.

import type { ComponentChildren } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { useSearchParams } from 'wouter-preact';

type Value = string | number | boolean | null | undefined;

export interface Column<Row> {
  name: string;
  cell: (row: Row) => ComponentChildren;
  /** What the column sorts and filters by. Without it, the column does neither. */
  value?: (row: Row) => Value;
  kind?: 'number' | 'name' | 'text';
}

interface CommonProps<Row> {
  label: string;
  rows: Row[];
  /** The first column names the row. */
  columns: Column<Row>[];
  id: (row: Row) => string | number;
  empty?: string;
}

interface TableProps<Row> extends CommonProps<Row> {
  /** The initial order: the name of a column, after `-` if it is descending. */
  order?: string;
  /** The prefix of the URL parameters, if a view has several tables. */
  prefix?: string;
}

interface GridProps<Row> extends CommonProps<Row> {
  view: TableView;
  /** Whether the node sorts and filters. Columns then need no `value`. */
  isRemote?: boolean;
  /** The position of the first of `rows` among the matching ones. */
  offset: number;
  /** The number of rows that match the filter, and of all rows. */
  matching: number;
  total: number;
}

type TableView = ReturnType<typeof useTableView>;

/** Shorter lists are rendered completely, with rows of any height. */
export const MAX_RENDERED = 100;
const ROW_HEIGHT = 32;
/** The number of rows above and below the visible ones. */
const MARGIN = 10;
/** Shorter lists need no filter. */
const MIN_FILTERED = 8;

/** A table that has all its rows. */
export function DataTable<Row>({ rows, order, prefix, ...common }: TableProps<Row>) {
  const view = useTableView(order, prefix);
  const shown = useMemo(() => arrange(rows, common.columns, view.sort, view.filter), [rows, view.sort, view.filter]);
  return <Grid {...common} view={view} rows={shown} offset={0} matching={shown.length} total={rows.length} />;
}

/** The order, the filter and the scroll position of a table. */
export function useTableView(order = '', prefix = '') {
  const [params, setParams] = useSearchParams();
  const [scroll, setScroll] = useState({ top: 0, height: 800 });
  const set = (name: 'sort' | 'filter', value: string) =>
    setParams(
      (before) => {
        const next = new URLSearchParams(before);
        if (value) next.set(prefix + name, value);
        else next.delete(prefix + name);
        return next;
      },
      { replace: true },
    );
  const scrolled = (event: Event) => {
    const { scrollTop, clientHeight } = event.currentTarget as HTMLElement;
    setScroll({ top: scrollTop, height: clientHeight });
  };
  /** The range of rows to render, of a list with this length. */
  const rangeOf = (length: number) => {
    if (length <= MAX_RENDERED) return { first: 0, last: length };
    const visible = Math.ceil(scroll.height / ROW_HEIGHT);
    // A filter can make the list shorter than the scroll position.
    const first = Math.max(0, Math.min(Math.floor(scroll.top / ROW_HEIGHT), length - visible) - MARGIN);
    return { first, last: Math.min(length, first + visible + 2 * MARGIN) };
  };
  return { sort: params.get(`${prefix}sort`) ?? order, filter: params.get(`${prefix}filter`) ?? '', set, scrolled, rangeOf };
}

/** A table whose rows are already sorted and filtered. It may have only a part of them. */
export function Grid<Row>({ label, rows, columns, id, empty = 'None', view, isRemote = false, offset, matching, total }: GridProps<Row>) {
  const { sort, filter, set, scrolled, rangeOf } = view;
  const range = rangeOf(matching);
  const first = Math.max(range.first, offset);
  const shown = rows.slice(first - offset, Math.max(first, range.last) - offset);
  const isLong = matching > MAX_RENDERED;
  return (
    <>
      {(total >= MIN_FILTERED || filter) && (isRemote || columns.some(({ value }) => value)) && (
        <div class="filter">
          <input type="search" aria-label={`Filter ${label}`} placeholder="Filter" value={filter} onInput={(event) => set('filter', event.currentTarget.value)} />
          <span class="quiet">{matching === total ? total : `${matching} of ${total}`}</span>
        </div>
      )}
      <div class={`grid ${isLong ? 'long' : ''}`} role="region" aria-label={label} tabIndex={0} onScroll={scrolled}>
        <table aria-rowcount={matching + 1}>
          <thead>
            <tr>
              {columns.map((column) =>
                isRemote || column.value ? (
                  <SortHeader key={column.name} column={column} sort={sort} setSort={(next) => set('sort', next)} />
                ) : (
                  <th key={column.name} class={column.kind}>
                    {column.name}
                  </th>
                ),
              )}
            </tr>
          </thead>
          <tbody>
            {isLong && <Space rows={first} />}
            {shown.map((row, position) => (
              <tr key={id(row)} aria-rowindex={first + position + 2}>
                {columns.map(({ name, cell, kind }, column) =>
                  column === 0 ? (
                    <th key={name} scope="row" class={kind}>
                      {cell(row)}
                    </th>
                  ) : (
                    <td key={name} class={kind}>
                      {cell(row)}
                    </td>
                  ),
                )}
              </tr>
            ))}
            {isLong && <Space rows={matching - first - shown.length} />}
          </tbody>
        </table>
        {matching === 0 && <p class="quiet empty">{filter ? 'No matches' : empty}</p>}
      </div>
    </>
  );
}

/** Takes the place of rows that are not rendered. */
function Space({ rows }: { rows: number }) {
  return rows > 0 ? <tr aria-hidden="true" style={{ height: `${rows * ROW_HEIGHT}px` }} /> : null;
}

function SortHeader<Row>({ column: { name, kind }, sort, setSort }: { column: Column<Row>; sort: string; setSort: (sort: string) => void }) {
  const direction = sort === name ? 'ascending' : sort === `-${name}` ? 'descending' : 'none';
  // Of numbers, the largest matter most.
  const next = direction === 'none' ? (kind === 'number' ? `-${name}` : name) : direction === 'ascending' ? `-${name}` : name;
  return (
    <th class={kind} aria-sort={direction}>
      <button type="button" class="plain" onClick={() => setSort(next)}>
        {name}
      </button>
    </th>
  );
}

function arrange<Row>(rows: Row[], columns: Column<Row>[], sort: string, filter: string): Row[] {
  const words = filter.toLowerCase().split(/\s+/).filter(Boolean);
  const matches = (row: Row) => {
    const text = columns.map(({ value }) => value?.(row) ?? '').join(' ').toLowerCase();
    return words.every((word) => text.includes(word));
  };
  const matching = words.length === 0 ? rows : rows.filter(matches);
  const value = columns.find(({ name }) => name === sort.replace(/^-/, ''))?.value;
  if (!value) return matching;
  const sign = sort.startsWith('-') ? -1 : 1;
  return matching.toSorted((one, other) => sign * compare(value(one), value(other)));
}

const collator = new Intl.Collator('en', { numeric: true });

/** Missing values are the smallest. */
function compare(one: Value, other: Value): number {
  if (one == null || other == null) return Number(one != null) - Number(other != null);
  return typeof one === 'string' ? collator.compare(one, String(other)) : Number(one) - Number(other);
}
