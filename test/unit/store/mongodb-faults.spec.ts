import { expect, it } from '@jest/globals';
import { MongoWriteConcernError } from 'mongodb';
import { faultKindOf, isServerFault } from '../../../lib/store/faults/store-fault.js';
import { toStoreError, writeErrorsOf } from '../../../lib/stores/mongodb/faults.js';
import { UnlistedErrors } from '../../../lib/stores/mongodb/unlisted-errors.js';

const faultOf = (code: number, message = 'refused', errorLabels: string[] = []): unknown =>
  toStoreError(Object.assign(new Error(message), { name: 'MongoServerError', code, errorLabels }));

it("blames the server for Atlas's space quota, but not for Atlas's other refusals", () => {
  expect(isServerFault(faultOf(8_000, 'you are over your space quota, using 513 MB of 512 MB'))).toBe(true);
  expect(faultKindOf(faultOf(8_000, 'bad auth : authentication failed'))).toBe('fatal');
});

it('finds blocked writes behind a duplicate key in a bulk write', () => {
  const writeErrors = [11_000, 371].map((code, index) => ({ code, index }));
  expect(isServerFault(toStoreError({ name: 'MongoBulkWriteError', code: 11_000, writeErrors }))).toBe(true);
});

it.each([64, 91, 189, 11_602])(
  'does not trust the duplicate key of a single write whose confirmation has failed with the code %i',
  (code) => {
    const writeErrors = [{ index: 0, code: 11_000 }];
    const error = new MongoWriteConcernError({
      ok: 1,
      writeErrors,
      writeConcernError: { code, errmsg: 'lost' },
    });
    expect(faultKindOf(toStoreError(error))).toBe('unknown');
    expect(writeErrorsOf(error)).toBeUndefined();
  },
);

it('does not take a failed connection for a lack of resources', () => {
  const error = toStoreError({ name: 'MongoNetworkError', errorLabels: ['SystemOverloadedError'] });
  expect([faultKindOf(error), isServerFault(error)]).toEqual(['unknown', false]);
});

it.each([
  ['TransientTransactionError', 'rolled_back'],
  ['RetryableWriteError', 'unknown'],
  ['SystemOverloadedError', 'unknown'],
])('gives an unknown code of MongoDB with the label %s the kind %s', (label, kind) => {
  expect(faultKindOf(faultOf(987_654, 'refused', [label]))).toBe(kind);
});

it('treats an unknown code of MongoDB as an outage until it has kept coming for a minute', () => {
  let nowMs = 0;
  const errors = new UnlistedErrors({ monotonicMs: () => nowMs });
  const kindAt = (seconds: number, code = 987_654): string => {
    nowMs = seconds * 1_000;
    return faultKindOf(errors.judge(faultOf(code)));
  };
  const kinds = [0, 59, 60, 100, 160].map((seconds) => kindAt(seconds));
  expect(kinds).toEqual(['unknown', 'unknown', 'fatal', 'fatal', 'unknown']);
  expect(isServerFault(errors.judge(faultOf(987_654)))).toBe(true);
  expect([13, 18, 121].map((code) => kindAt(160, code))).toEqual(['fatal', 'fatal', 'fatal']);
});
