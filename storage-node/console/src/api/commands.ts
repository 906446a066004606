// Sends Redis commands through the REST API, and decodes their replies.

import { api, sendRead, unwrap } from './client';
import { bytesOf, type Content, fromBase64, type Key, toBase64 } from './items';

/** A reply. A map is a list of names and values. */
export type Reply = null | number | boolean | Content | Reply[];

/** The name of a command and its arguments. */
type Command = [string, ...(string | number | Key)[]];

/** Runs a command that changes nothing. */
export const runRead = (table: string, command: Command) => run(table, command, { fetch: sendRead });

/** Runs a command that may write. */
export const runWrite = (table: string, command: Command) => run(table, command, {});

async function run(table: string, [name, ...rest]: Command, options: { fetch?: typeof sendRead }): Promise<Reply> {
  // A key may be binary, and the encoding applies to all arguments.
  const encoded = rest.map((argument) => toBase64(bytesOf(typeof argument === 'object' ? argument : { key: String(argument) })));
  const body = { command: [name, ...encoded], encoding: 'base64' as const };
  const { reply, encoding } = await unwrap(api.POST('/api/v1/tables/{table}/command', { params: { path: { table } }, body, ...options }));
  return decodeReply(reply, encoding === 'base64');
}

/** Decodes a reply. If one of its strings is binary, the node sends all of them in base64. */
export function decodeReply(reply: unknown, isBase64: boolean): Reply {
  if (typeof reply === 'string') return decodeString(reply, isBase64);
  if (typeof reply !== 'object' || reply === null) return reply as Reply;
  return (Array.isArray(reply) ? reply : Object.entries(reply).flat()).map((part) => decodeReply(part, isBase64));
}

const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** A browser does not show these characters, so different members would look the same. */
const CONTROL_CHARACTER = /[\0-\x08\x0b\x0c\x0e-\x1f\x7f]/;

function decodeString(string: string, isBase64: boolean): Content {
  let text: string;
  try {
    text = isBase64 ? utf8.decode(fromBase64(string)) : string;
  } catch {
    return { kind: 'bytes', text: string };
  }
  if (!CONTROL_CHARACTER.test(text)) return { kind: 'text', text };
  return { kind: 'bytes', text: isBase64 ? string : toBase64(new TextEncoder().encode(text)) };
}
