// The form of results for `JSON.stringify`, which rejects a `bigint`.

import { isUtf8 } from 'node:buffer';

/**
 * Converts the members of an object. A `bigint` becomes text, because it has 64 bits. Bytes become text too.
 * If they are not UTF-8, they are in a member such as `valueBase64`.
 */
export function jsonOf(object: object): object {
  const members = Object.entries(object).map(([name, value]: [string, unknown]) => {
    if (typeof value === 'bigint') return [name, String(value)];
    if (!Buffer.isBuffer(value)) return [name, value];
    return isUtf8(value) ? [name, value.toString()] : [`${name}Base64`, value.toString('base64')];
  });
  return Object.fromEntries(members) as object;
}

/** Gives a plain object a `toJSON`, which is not listed among its members. */
export function serializable<T extends object>(object: T): T {
  return Object.defineProperty(object, 'toJSON', { value: toJSON });
}

function toJSON(this: object): object {
  return jsonOf(this);
}
