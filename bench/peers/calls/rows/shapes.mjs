/** The parts from which the rows are made. index.mjs describes a row. */
import assert from 'node:assert/strict';
import { median, now } from '../../numbers.mjs';

export const SLOTS = 20;
export const DAY_MS = 86_400_000;

export const range = (length) => Array.from({ length }, (_, n) => n);
export const payloadOf = (n) => ({ n, to: 'ada@example.com' });
export const tomorrow = () => new Date(Date.now() + DAY_MS);

/** The options of Ratchet's module that switch tenants on. */
export const TENANTS = { context: { capture() {}, run: (_saved, _ctx, next) => next(), tenant: 'tenantId' } };

export const numbers = (_app, size) => range(size);
export const delayedJobs = (app, size) => app.addDelayed(size);
export const succeededJobs = (app, size) => app.addSucceeded(size);
export const failedJobs = (app, size) => app.addFailed(size);

/** Wraps the entry of each system. */
export const mapEntries = (entries, wrap) =>
  Object.fromEntries(Object.entries(entries).map(([system, entry]) => [system, wrap(entry)]));

/** Calls `call(app, item)` for one item after the other. A call that reports that it did nothing fails the row. */
export const each = (call) => async (app, items) => {
  for (const item of items) {
    const answer = await call(app, item);
    assert.ok(answer !== false && answer !== null, `The call for ${item} returned ${answer}.`);
  }
};

/** Works like `each` for a call that must return something, and not an empty list. */
export const eachFound = (call) =>
  each(async (app, item) => {
    const found = await call(app, item);
    return found !== undefined && found?.length !== 0 && found;
  });

/** The calls of a row whose size is the number of jobs or schedules that one call looks at. */
export const REPEATS = 20;
export const repeated = (call) => (app, items, size) =>
  eachFound(() => call(app, items, size))(app, range(REPEATS));

/** Prepares `given` with a fixed size, for a row whose size is the number of calls. The items are their numbers. */
export const beside = (given, count) => async (app, size) => {
  await given(app, count);
  return range(size);
};

/** Makes one call, which must resolve to the row's size. */
export const counted = (call) => async (app, items, size) => assert.equal(await call(app, items, size), size);

/** Times `call` for one item after the other. The call resolves to the time at which its job started. */
export const timed = (call) => async (app, items) => {
  const times = [];
  for (const item of items) {
    const calledAt = now();
    const startedAt = await call(app, item);
    times.push({ total: now() - calledAt, start: startedAt - calledAt });
  }
  const medianOf = (name) => median(times.map((time) => time[name]));
  return { figures: { p50: medianOf('total'), startP50: medianOf('start') } };
};

async function plainRows(app, size) {
  await app.insert(0, size);
  return range(size);
}

/** The entries of the plain driver: one statement for each item, or one statement for all items. */
export const PLAIN = {
  readEach: { given: plainRows, call: each((app, n) => app.read(n, 1)) },
  readPages: (length) => ({ given: plainRows, call: repeated((app) => app.read(0, length)) }),
  countRepeatedly: { given: plainRows, call: repeated((app, _, size) => app.count(0, size)) },
  insertEach: { given: numbers, call: each((app, n) => app.insert(n, 1)) },
  insertAll: { given: numbers, call: (app, _, size) => app.insert(0, size) },
  readAll: { given: plainRows, call: (app, _, size) => app.read(0, size) },
  updateAll: { given: plainRows, call: (app, _, size) => app.update(0, size) },
  /** `writes` statements for each item, such as three for a job that is enqueued, claimed and completed. */
  writeEach: (writes = 1) => ({
    given: plainRows,
    call: each(async (app, n) => {
      for (let write = 0; write < writes; write++) await app.update(n, 1);
    }),
  }),
};
