// Checks, formats and colours JSON without parsing numbers, because they may have more digits than JavaScript keeps.

export interface Token {
  kind: 'space' | 'mark' | 'string' | 'number' | 'word' | 'invalid';
  text: string;
  at: number;
}

const TOKEN =
  /(?<space>[ \t\n\r]+)|(?<mark>[{}[\],:])|(?<string>"(?:[^"\\\u0000-\u001f]|\\(?:["\\/bfnrt]|u[\da-fA-F]{4}))*")|(?<number>-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?)|(?<word>true|false|null)|(?<invalid>[^ \t\n\r{}[\],:"]+|"[^\n]*)/gy;

export function tokenize(text: string): Token[] {
  return Array.from(text.matchAll(TOKEN), ({ 0: token, index, groups = {} }) => {
    const kind = Object.keys(groups).find((name) => groups[name] !== undefined) as Token['kind'];
    return { kind, text: token, at: index };
  });
}

export interface SyntaxError {
  message: string;
  at: number;
  length: number;
}

type Expected = 'a value' | 'a value or ]' | 'a name' | 'a name or }' | 'a colon' | 'a comma';

/** Finds the first error in a JSON text. */
export function findError(text: string, tokens: Token[]): SyntaxError | null {
  const open: string[] = [];
  let expected: Expected = 'a value';
  const significant = tokens.filter(({ kind }) => kind !== 'space');
  for (const [position, { kind, text: token, at }] of significant.entries()) {
    const fail = (message: string) => ({ message, at, length: token.length });
    if (kind === 'invalid') {
      return fail(token.startsWith('"') ? 'the string is not complete, or has an invalid character' : `unexpected ${token.slice(0, 20)}`);
    }
    const inObject = open.at(-1) === '{';
    const closes = token === (inObject ? '}' : ']') && open.length > 0;
    if (closes && (expected === 'a comma' || expected.includes(token))) {
      open.pop();
      expected = 'a comma';
    } else if (expected.startsWith('a value') && (token === '{' || token === '[')) {
      open.push(token);
      expected = token === '{' ? 'a name or }' : 'a value or ]';
    } else if (expected.startsWith('a value') && kind !== 'mark') expected = 'a comma';
    else if (expected.startsWith('a name') && kind === 'string') expected = 'a colon';
    else if (expected === 'a colon' && token === ':') expected = 'a value';
    else if (expected === 'a comma' && token === ',' && open.length > 0) expected = inObject ? 'a name' : 'a value';
    else if (expected === 'a comma' && open.length === 0) return fail('text after the end of the value');
    else {
      const previous = significant[position - 1];
      // A missing comma belongs to the end of the previous line, not to the start of the next.
      if (expected === 'a comma' && previous) {
        return { message: `a comma or ${inObject ? '}' : ']'} is missing`, at: previous.at, length: previous.text.length };
      }
      return fail(`expected ${expected}, found ${token.slice(0, 20)}`);
    }
  }
  if (expected === 'a comma' && open.length === 0) return null;
  return { message: open.length > 0 ? `the end is missing: ${open.at(-1)} is not closed` : 'there is no value', at: text.length, length: 0 };
}

/** Puts each member on its own line. The values stay exactly as they are. */
export function format(tokens: Token[]): string {
  let depth = 0;
  let formatted = '';
  const line = () => `\n${'  '.repeat(depth)}`;
  const significant = tokens.filter(({ kind }) => kind !== 'space');
  significant.forEach(({ text }, position) => {
    const isEmpty = '{['.includes(significant[position - 1]?.text ?? '-');
    if (text === '}' || text === ']') {
      depth -= 1;
      formatted += isEmpty ? text : line() + text;
    } else if (text === ',') formatted += text;
    else if (text === ':') formatted += ': ';
    else {
      const startsLine = isEmpty || significant[position - 1]?.text === ',';
      formatted += (startsLine ? line() : '') + text;
      if (text === '{' || text === '[') depth += 1;
    }
  });
  return formatted;
}
