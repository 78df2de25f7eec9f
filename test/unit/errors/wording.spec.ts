import { describe, expect, it, jest } from '@jest/globals';
import { nearest, unknownKey, wrongValue } from '../../../lib/errors/wording.js';
import { defineJob } from '../../../lib/index.js';

class Login {
  readonly value = 'hunter2';
}

describe('the message for a rejected value', () => {
  it.each([
    [42, 'a string', 'must be a string, but it is the number 42.'],
    ['5', 'a number. Remove the quotes.', 'must be a number, but it is the string "5". Remove the quotes.'],
    ['', 'a name', 'must be a name, but it is an empty string.'],
    ['buffered', 'cannot be combined with businessKey', '"buffered" cannot be combined with businessKey.'],
    ['secret', unknownKey('x', ['until']), 'is not a known key. The only key is until.'],
  ])('names the value and the rule: %j, %j', (value, allowed, message) => {
    expect(wrongValue(value, allowed)).toBe(message);
  });

  it.each([
    ['postgres://ann:hunter2@host/shop'],
    [`postgres://ann:hunter2${'x'.repeat(100)}@host/shop`],
    [['postgres://ann:hunter2@host/shop']],
    [{ type: 'postgres', password: 'hunter2' }],
    [{ password: "it's hunter2" }],
    ['host=db password=hunter2 dbname=shop'],
    ["host=db password='my hunter2' dbname=shop"],
  ])('hides the password in %j', (value) => {
    for (const allowed of ['a number', 'cannot be combined with store'])
      expect(wrongValue(value, allowed)).not.toContain('hunter2');
    expect(wrongValue(value, 'a number')).toContain('[redacted]');
  });

  it.each([
    [{ secret: 'hunter2' }, '{ secret: [redacted] }'],
    [{ token: 12345, port: 1 }, '{ token: [redacted], port: 1 }'],
    [
      { ssl: { key: 'a\nhunter2', passphrase: 'hunter2' } },
      '{ ssl: { key: [redacted], passphrase: [redacted] } }',
    ],
    [
      { clientSecret: 'hunter2', 'x-api-key': 'hunter2' },
      "{ clientSecret: [redacted], 'x-api-key': [redacted] }",
    ],
    [{ user: 'ann', pass: 'hunter2', bypass: 'a' }, "{ user: 'ann', pass: [redacted], bypass: 'a' }"],
    [{ key: Buffer.from('hunter2'), port: 1 }, '{ key: [redacted], port: 1 }'],
    [{ tokens: ['a ]', 'hunter2'], port: 1 }, '{ tokens: [redacted], port: 1 }'],
    [{ credentials: { id: 'hunter2' }, port: 1 }, '{ credentials: [redacted], port: 1 }'],
    [{ credentials: new Login(), port: 1 }, '{ credentials: [redacted], port: 1 }'],
    [{ secrets: new Map([['a', 'hunter2']]), port: 1 }, '{ secrets: [redacted], port: 1 }'],
    [{ secrets: Object.setPrototypeOf({ a: 'hunter2' }, null) as object }, '{ secrets: [redacted] }'],
    [{ key: Uint8Array.of(1, 2), port: 1 }, '{ key: [redacted], port: 1 }'],
    [{ secret: 'hunter2'.repeat(1_000) }, '{ secret: [redacted]'],
    [{ token: undefined, keyPrefix: 'a' }, "{ token: undefined, keyPrefix: 'a' }"],
  ])('hides the secrets in an object, and shows its other values (case %#)', (value, shown) => {
    expect(wrongValue(value, 'a number')).toBe(`must be a number, but it is ${shown}.`);
  });

  it('shows the control characters of an unknown key as escapes', () => {
    expect(() => defineJob('mail', { 'a\n\u202eb': 1 } as object)).toThrow(
      'a\\u000a\\u202eb is not a known key.',
    );
  });
});

describe('a "did you mean" suggestion', () => {
  it('finds a name that is four letters longer or shorter', () => {
    expect(nearest('maxCrashRedelive', ['maxCrashRedeliveries'])).toBe('maxCrashRedeliveries');
    expect(nearest('concurrencyOfIt', ['concurrency'])).toBe('concurrency');
  });

  it('does not read a value that is much longer than every name', () => {
    const lowerCase = jest.spyOn(String.prototype, 'toLowerCase');
    const near = nearest('x'.repeat(5_000_000), ['skip', 'queue', 'allow']);
    const reads = lowerCase.mock.calls.length;
    lowerCase.mockRestore();
    expect([near, reads]).toEqual([undefined, 0]);
  });
});
