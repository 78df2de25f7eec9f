import { afterEach, expect, it } from '@jest/globals';
import { isProduction } from '../../../lib/support/input/environment.js';

const before = process.env['NODE_ENV'];
afterEach(() => void (process.env['NODE_ENV'] = before));

it.each([
  ['production', true],
  ['production ', true],
  ['production\r', true],
  ['"production"', true],
  ['preproduction', false],
  ['test', false],
  ['', false],
])('NODE_ENV=%j counts as production: %s', (value, expected) => {
  process.env['NODE_ENV'] = value;
  expect(isProduction()).toBe(expected);
});
