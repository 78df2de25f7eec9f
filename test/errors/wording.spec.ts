import { describe, expect, it } from '@jest/globals';
import { unknownKey, wrongValue } from '../../lib/errors/wording.js';
import { defineJob } from '../../lib/index.js';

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

  it('shows the control characters of an unknown key as escapes', () => {
    expect(() => defineJob('mail', { 'a\n\u202eb': 1 } as object)).toThrow(
      'a\\u000a\\u202eb is not a known key.',
    );
  });
});
