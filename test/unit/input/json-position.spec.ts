import { expect, it } from '@jest/globals';
import { findJsonMistake } from '../../../lib/support/input/json-position.js';

it.each([
  ['', 'line 1, column 1'],
  ['{a:1}', 'line 1, column 2'],
  ["{'a':1}", 'line 1, column 2'],
  ['{"a":1,}', 'line 1, column 8'],
  ['[1,]', 'line 1, column 4'],
  ['{"a":1', 'line 1, column 7'],
  ['{"a":1} x', 'line 1, column 9'],
  ['{"a":tru}', 'line 1, column 9'],
  ['{"a":“b”}', 'line 1, column 6'],
  ['{"path":"C:\\Users"}', 'line 1, column 13'],
  ['{\r\n "a": -1.5e3\r\n "b": 2\r\n}', 'line 3, column 2'],
  ['["in JSON at position 99", x]', 'line 1, column 28'],
])('the first mistake of %j is at %s', (text, place) => {
  expect(findJsonMistake(text)).toBe(place);
});
