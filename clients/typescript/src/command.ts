// The arguments and replies of Redis commands.

import { type Bytes, toBuffer } from './bytes.js';
import { CommandError } from './errors.js';
import type { ReplyMessage } from './messages.js';

/** An argument of a command. Numbers are sent as text. */
export type Argument = Bytes | number | bigint;

/**
 * The reply of a command. A bulk string is a `Buffer`, a simple string such as `OK` a `string`, an integer a
 * `bigint`, and a score a `number`. Only scripts return a `CommandError`, as an element.
 *
 * A map is an array of `[key, value]`, because a `Map` would compare its binary keys by identity.
 * `Object.fromEntries` converts one whose keys are text.
 */
export type Reply = null | Buffer | string | bigint | number | boolean | CommandError | Reply[];

export function encodeArgument(argument: Argument): Buffer {
  return toBuffer(typeof argument === 'object' ? argument : String(argument));
}

/** The first key of most commands. After a wrong guess the node forwards the command. */
export function guessKey(words: readonly Buffer[]): Buffer | undefined {
  return words[words[0]?.toString().toLowerCase().startsWith('eval') ? 3 : 1];
}

export function replyOf(reply: ReplyMessage | null): Reply {
  switch (reply?.kind) {
    case undefined:
      return null;
    case 'data':
      return reply.data;
    case 'status':
      return reply.status;
    case 'integer':
      return BigInt(reply.integer);
    case 'number':
      return reply.number;
    case 'boolean':
      return reply.boolean;
    case 'array':
      return reply.array.elements.map(replyOf);
    case 'map':
      return reply.map.pairs.map(({ key, value }) => [replyOf(key), replyOf(value)]);
    case 'error':
      return new CommandError(reply.error);
  }
}
