// Tests of the JSON checks of the value editor. They need no browser.

import { expect, test } from '@playwright/test';

import { findError, format, tokenize } from '../src/json';

const errorOf = (text: string) => findError(text, tokenize(text));

test('the first error has its place', () => {
  const errors: [string, number][] = [
    ['', 0],
    ['{"oops', 1],
    ['{a: 1}', 1],
    ['[1, x]', 4],
    ['{"a" 1}', 5],
    ['{"a": 1,}', 8],
    ['[1, 2', 5],
    ['1 2', 2],
    ['[01]', 1],
    ['["\t"]', 1],
    ['{"a": [}', 7],
  ];
  for (const [text, at] of errors) expect(errorOf(text)?.at, text).toBe(at);
});

test('the same texts are valid as for JSON.parse', () => {
  const texts = ['{}', '[]', ' null ', '-1.5e+3', '"\\u00e9\\n"', '[[],{"a":{"b":[true,false]}}]', '[1,]', '{"a"}', 'nul', '+1', '.5', "'a'", '[1][2]', '"\\x"', '{"a":1,"a":2}'];
  for (const text of texts) {
    let isValid = true;
    try {
      JSON.parse(text);
    } catch {
      isValid = false;
    }
    expect(errorOf(text) === null, text).toBe(isValid);
  }
});

test('indenting keeps all digits', () => {
  const text = '{"a":[12345678901234567890.10,{}],"b":[],"c":{"d":"x, y"}}';
  const indented = format(tokenize(text));
  expect(indented).toBe('{\n  "a": [\n    12345678901234567890.10,\n    {}\n  ],\n  "b": [],\n  "c": {\n    "d": "x, y"\n  }\n}');
  expect(JSON.parse(indented)).toEqual(JSON.parse(text));
});
