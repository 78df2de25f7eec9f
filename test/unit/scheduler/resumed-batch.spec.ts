/** Checks which payloads an interrupted `ctx.all` still enqueues. */
import { randomUUID } from 'node:crypto';
import { expect, it } from '@jest/globals';
import { printOf } from '../../../lib/client/workflows/payload-prints.js';
import { ResumedBatch } from '../../../lib/client/workflows/resumed-batch.js';
import { CapturedPayload } from '../../../lib/jobs/values/captured-payload.js';

/** Stands for a job that is no longer stored. */
const GONE = undefined;
const IDS = Array.from({ length: 6 }, () => randomUUID());
let nowMs = Date.UTC(2030, 0, 1);

const stamped = (...numbers: number[]) =>
  numbers.map((n) => ({ n, at: new Date((nowMs += 1)).toISOString() }));
const traced = (...numbers: number[]) => numbers.map((n) => ({ id: IDS[n], trace: randomUUID() }));
const byId = (...numbers: number[]) => numbers.map((n) => ({ id: IDS[n] }));

/** Returns the positions in `list` of the payloads that are enqueued. */
function missingOf(sent: readonly unknown[], list: readonly unknown[]): number[] {
  const prints = sent.map((payload) => (payload === GONE ? undefined : printOf(JSON.stringify(payload))));
  const resumed = new ResumedBatch('ctx.all("all")', prints);
  const captured = list.map((payload) => new CapturedPayload(payload, false, Infinity));
  const missing = captured.flatMap((payload) => resumed.take(payload));
  resumed.finish();
  return missing.map((payload) => captured.indexOf(payload));
}

it.each<[string, unknown[], unknown[], number[]]>([
  ['is the same', [1, 2], [1, 2, 3], [2]],
  ['has lost items', [1, 2, 3], [3, 4], [1]],
  ['has lost all enqueued items', [1, 2], [3, 4], [0, 1]],
  ['has lost all enqueued UUIDs', byId(0, 1, 2), byId(3, 4), [0, 1]],
  ['has gained items', [1, 2], [0, 1, 5, 2, 3], [0, 2, 4]],
  ['has another order', [1, 2], [3, 2, 1], [0]],
  ['has equal items', [1, 1, 2], [1, 2, 1, 1, 2], [3, 4]],
  ['has another order of keys', [{ a: 1, b: 2 }], [{ b: 2, a: 1 }], []],
  ['has new times', stamped(1, 2, 3), stamped(1, 2, 3, 4), [3]],
  ['has new times after a new item', stamped(1, 2), stamped(0, 1, 2, 3), [0, 3]],
  ['has new random ids', traced(0, 1, 2), traced(0, 1, 2, 3), [3]],
  ['has an item that only resembles an enqueued one', [...stamped(1, 2), 7], [...stamped(1), 7], [0]],
  ['is the same, and some jobs are deleted', [GONE, 2], [1, 2, 3], [2]],
])('a list that %s gets only its missing jobs', (_, sent, list, missing) => {
  expect(missingOf(sent, list)).toEqual(missing);
});

it.each<[string, unknown[], unknown[]]>([
  ['has new times and has lost items', stamped(1, 2, 3), stamped(2, 3, 4, 5)],
  ['has new random ids and another order', traced(0, 1, 2), traced(2, 0, 1)],
  ['has moved on, and some jobs are deleted', [GONE, 2], [2, 3]],
  ['is shorter, and its jobs are deleted', [GONE, GONE], [2]],
])('a list that %s is refused with the fix', (_, sent, list) => {
  expect(() => missingOf(sent, list)).toThrow('Read the list in a ctx.step');
});
