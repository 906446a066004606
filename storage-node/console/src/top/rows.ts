// The names and the means of the rows of Top.

import type { Schemas } from '../api/client';
import { formatKey, keyOf } from '../api/items';
import { shorten } from '../format';

type Row = Schemas['TopRow'];
type Usage = Schemas['TopUsage'];

export const MAX_ROWS = 10;

/** The mean of a measure for one request. */
export const meanOf = (usage: Usage, measure: keyof Usage) => (usage.callsPerSecond > 0 ? usage[measure] / usage.callsPerSecond : 0);

/** The mean number of requests that wait on a node, for one cause or for all. */
export const waitingOn = ({ waits }: Schemas['TopNode'], cause?: string) =>
  waits.reduce((sum, wait) => sum + (wait.cause === (cause ?? wait.cause) ? wait.requests : 0), 0);

export const busiestFirst = (rows: Row[], measure: keyof Usage) => rows.toSorted((one, other) => other.usage[measure] - one.usage[measure]);

export const keyNameOf = (row: Row) => shorten(formatKey(keyOf(row)), 40);

export const userNameOf = ({ user }: Row) => (user == null ? '(other users)' : user || '(anonymous)');

export const clientNameOf = ({ clientName, clientAddress }: Row) => shorten([clientName, clientAddress].filter(Boolean).join(' '), 40) || '(unknown)';
