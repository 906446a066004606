// Searches for items: by their keys, or by an index. The URL of the view has the same parameters.

import { get } from '../live';
import { api, type Schemas, unwrap } from './client';
import { type Item, parseItems } from './items';

const PAGE_SIZE = 50;

/** How a search compares keys or indexed values, with its label. */
export const OPERATORS = {
  prefix: 'starts with',
  equals: '=',
  in: 'is one of',
  range: 'is from … to',
  missing: 'is missing',
};
export type Operator = keyof typeof OPERATORS;

export interface Query {
  /** The name of the index; empty to search by key. */
  index: string;
  operator: Operator;
  value: string;
  /** The end of a range, exclusive. */
  to: string;
  /** A condition on JSON values, such as `$.age >= 18`. Only for searches by key. */
  filter: string;
  descending: boolean;
}

export interface ItemPage {
  items: Item[];
  cursor?: string | null;
  plan?: Schemas['QueryPlan'] | null;
}

export function operatorsOf(index: Schemas['Index'] | undefined): Operator[] {
  if (!index) return ['prefix', 'range'];
  return ['equals', 'in', ...(index.type === 'string' ? (['prefix'] as const) : []), 'range', 'missing'];
}

const defaultOperator = (index: string): Operator => (index ? 'equals' : 'prefix');

export function queryFrom(params: URLSearchParams): Query {
  const text = (name: string) => params.get(name) ?? '';
  const index = text('index');
  const operator = text('op') in OPERATORS ? (text('op') as Operator) : defaultOperator(index);
  return { index, operator, value: text('value'), to: text('to'), filter: text('where'), descending: text('order') === 'desc' };
}

export function paramsOf({ index, operator, value, to, filter, descending }: Query): Record<string, string> {
  const op = operator === defaultOperator(index) ? '' : operator;
  const all = { index, op, value, to: operator === 'range' ? to : '', where: index ? '' : filter, order: descending ? 'desc' : '' };
  return Object.fromEntries(Object.entries(all).filter(([, text]) => text !== ''));
}

/** The range of keys that a search selects. */
export function keysOf({ index, operator, value, to }: Query): { prefix?: string; startKey?: string; endKey?: string } {
  if (index) return {};
  if (operator === 'range') return { ...(value && { startKey: value }), ...(to && { endKey: to }) };
  return value ? { prefix: value } : {};
}

function conditionOf({ operator, value, to }: Query) {
  if (operator === 'missing') return { missing: true };
  if (operator === 'range') return { ...(value && { from: value }), ...(to && { to }) };
  return value ? { [operator]: value } : {};
}

export async function search(table: string, query: Query, cursor: string): Promise<ItemPage> {
  const page = { limit: PAGE_SIZE, ...(cursor && { cursor }), ...(query.descending && { reverse: true }) };
  if (!query.index) {
    const params = { path: { table }, query: { ...page, ...keysOf(query), ...(query.filter && { filter: query.filter }) } };
    return parseItems(await unwrap(api.GET('/api/v1/tables/{table}/kv/range', { params, parseAs: 'text' })));
  }
  const params = { path: { table, index: query.index }, query: { ...page, ...conditionOf(query), explain: true } };
  return parseItems(await unwrap(api.GET('/api/v1/tables/{table}/indexes/{index}/items', { params, parseAs: 'text' })));
}

/** Counts all items that a search by an index finds. */
export async function countItems(table: string, query: Query): Promise<number> {
  const params = { path: { table, index: query.index }, query: { ...conditionOf(query), count: true } };
  return (await get('/api/v1/tables/{table}/indexes/{index}/items', params)).count;
}
