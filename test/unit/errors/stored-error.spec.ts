import { describe, expect, it } from '@jest/globals';
import { ratchetError } from '../../../lib/errors/catalogue.js';
import { describeError, errorText } from '../../../lib/errors/describe-error.js';
import { StepFailedError } from '../../../lib/errors/step-errors.js';
import { failureIn } from '../../../lib/errors/stored-error.js';

const coded = (message: string, code: string | number) => Object.assign(new Error(message), { code });

describe('the failure in a stored error', () => {
  it.each<[string, unknown]>([
    ['no code', new TypeError('The card: it was declined.')],
    ['a code that the message lacks', coded('Declined.', 'card_declined')],
    ['a code inside the message', coded('connect ECONNREFUSED', 'ECONNREFUSED')],
    ['a number as its code', coded('429 Too many requests', 429)],
    ['a code that also occurs in the stack', coded('Declined.', 1)],
    ['another code at the start of the message', coded('RATE_LIMIT: 429', 429)],
    ['several lines', coded('Declined.\nTry again.', 'E_NO')],
    ['a cause with a code', new Error('Failed.', { cause: coded('No.', 'E_NO') })],
    ['a status', Object.assign(new Error('Failed.'), { status: 503 })],
    ["one of Ratchet's codes", ratchetError('OUTCOME_UNKNOWN', 'Job "send"', undefined)],
    ['no Error object', 'Declined.'],
  ])('describes an error with %s, also if a step has thrown that error', (_, error) => {
    const { name, message, code } = describeError(error);
    const text = errorText(error);
    const ofStep = errorText(new StepFailedError('pay', 1, { name, message, text }));
    for (const stored of [text, ofStep]) expect(failureIn(stored)).toEqual({ name, message, code });
  });

  it('keeps the code of a long error that is cut', () => {
    expect(failureIn(errorText(coded(`429 ${'word '.repeat(3_000)}`, 429)).slice(0, 4_000)).code).toBe('429');
  });

  it.each([
    ['TypeError [ERR_INVALID_URL]: Bad.', { name: 'TypeError', message: 'Bad.', code: 'ERR_INVALID_URL' }],
    ['The node died: twice.', { name: 'Error', message: 'The node died: twice.' }],
    [
      'undo failed: Error: x\n  with code x',
      { name: 'Error', message: 'undo failed: Error: x', code: 'UNDO_FAILED' },
    ],
    ['', { name: 'Error', message: '' }],
  ])('reads the text %j', (text, failure) => {
    expect(failureIn(text)).toEqual(failure);
  });
});
