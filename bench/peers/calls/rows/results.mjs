/** Waiting for a job or a batch, and following its progress. */
import assert from 'node:assert/strict';
import { now } from '../../numbers.mjs';
import {
  counted,
  each,
  eachFound,
  numbers,
  payloadOf,
  PLAIN,
  range,
  repeated,
  REPEATS,
  succeededJobs,
  timed,
} from './shapes.mjs';

/** A handler returns the time of its start, which all processes read from the same clock. */
const reportStart = async () => now();
const work = (app) => app.work(reportStart);
const withWorker = (given) => async (app, size) => {
  await work(app);
  return given(app, size);
};

const enqueueAndWait = timed(async ({ scheduler, job }, n) =>
  (await scheduler.enqueue(job, payloadOf(n))).result(),
);
const bullmq = {
  async given(app, size) {
    app.events = await app.openEvents();
    return range(size);
  },
  call: timed(async ({ queue, name, events }, n) =>
    (await queue.add(name, payloadOf(n))).waitUntilFinished(events),
  ),
};
const plain = { ...PLAIN.writeEach(3), call: timed((app, n) => PLAIN.writeEach(3).call(app, [n])) };

const PAGE = 50;
const VALUES = range(20);

const enqueueBatch = ({ scheduler, job }, size) => scheduler.enqueueBatch(job, range(size).map(payloadOf));
const endedBatch = withWorker(async (app, size) => {
  const batch = await enqueueBatch(app, size);
  await batch.result();
  return app.scheduler.batch(batch.id);
});

export const RESULTS = {
  'handle.result': {
    size: 50,
    unit: 'jobs, each enqueued and awaited in the process that runs it',
    rankBy: 'p50',
    goals: [{ figure: 'p50', atMost: 1.5, of: 'dbos' }],
    run: {
      ratchet: { given: withWorker(numbers), call: enqueueAndWait },
      dbos: timed(async ({ define }, n) => (await define('timed', reportStart)(payloadOf(n))).getResult()),
      bullmq: { ...bullmq, given: withWorker(bullmq.given) },
      plain,
    },
  },
  'handle.result:remote': {
    size: 50,
    unit: 'jobs, each enqueued and awaited in another process',
    rankBy: 'p50',
    goals: [{ figure: 'p50', atMost: 2, ofFigure: 'startP50' }],
    run: { ratchet: { worker: work, call: enqueueAndWait }, bullmq: { ...bullmq, worker: work }, plain },
  },
  'handle.result:ended': {
    size: 30,
    unit: 'calls for jobs that have succeeded',
    rankBy: 'tookMs',
    covers: ['scheduler.handle'],
    given: succeededJobs,
    run: {
      ratchet: each(({ scheduler }, id) => scheduler.handle(id).result()),
      dbos: each(({ DBOS }, id) => DBOS.getResult(id)),
      plain: PLAIN.readEach,
    },
  },
  'handle.result:many': {
    size: 200,
    unit: 'jobs, all enqueued and awaited at once',
    run: {
      ratchet: {
        given: withWorker(numbers),
        call: ({ scheduler, job }, items) =>
          Promise.all(items.map(async (n) => (await scheduler.enqueue(job, payloadOf(n))).result())),
      },
      dbos: ({ runAll, start }, _, size) => runAll(size, start),
      plain: PLAIN.writeEach(),
    },
  },
  'scheduler.watch': {
    size: 30,
    unit: 'jobs, each enqueued and watched to its end',
    rankBy: 'tookMs',
    run: {
      ratchet: {
        given: withWorker(numbers),
        call: eachFound(async ({ scheduler, job }, n) =>
          Array.fromAsync(scheduler.watch((await scheduler.enqueue(job, payloadOf(n))).id)),
        ),
      },
      plain: PLAIN.writeEach(3),
    },
  },
  'scheduler.stream': {
    size: 30,
    unit: `reads of an ended stream of ${VALUES.length} values`,
    run: {
      ratchet: {
        given: (app, size) =>
          app.addHandled('job.succeeded', size, (_, ctx) => VALUES.forEach((value) => ctx.emit(value))),
        call: eachFound(({ scheduler }, id) => Array.fromAsync(scheduler.stream(id))),
      },
      dbos: {
        given: ({ DBOS, define, runAll }, size) =>
          runAll(
            size,
            define('writer', async () => {
              for (const value of VALUES) await DBOS.writeStream('values', value);
              await DBOS.closeStream('values');
            }),
          ),
        call: eachFound(({ DBOS }, id) => Array.fromAsync(DBOS.readStream(id, 'values'))),
      },
      plain: PLAIN.readEach,
    },
  },
  'batch.result': {
    size: 20,
    unit: 'batches of 5 jobs, each enqueued and awaited',
    rankBy: 'tookMs',
    run: {
      ratchet: {
        given: withWorker(numbers),
        call: each(async (app) => (await enqueueBatch(app, 5)).result()),
      },
      dbos: each(({ runAll, start }) => runAll(5, start)),
      plain: PLAIN.writeEach(4),
    },
  },
  'batch.progress': {
    size: 500,
    unit: `jobs in the batch, ${REPEATS} calls`,
    covers: ['scheduler.batch'],
    given: enqueueBatch,
    run: { ratchet: repeated((_, batch) => batch.progress()), plain: PLAIN.readPages(1) },
  },
  'batch.page': {
    size: 500,
    unit: `ended jobs in the batch, ${REPEATS} calls`,
    given: endedBatch,
    run: {
      ratchet: repeated(async (_, batch) => (await batch.page({ limit: PAGE })).items),
      plain: PLAIN.readPages(PAGE),
    },
  },
  'batch.page:all': {
    size: 500,
    unit: 'ended jobs, read with `for await`',
    given: endedBatch,
    run: {
      ratchet: counted(async (_, batch) => (await Array.fromAsync(batch)).length),
      plain: PLAIN.readAll,
    },
  },
  'batch.cancel': {
    size: 500,
    unit: 'pending jobs in the batch',
    given: enqueueBatch,
    run: {
      // `cancel` only asks for it. A node cancels the children afterwards.
      async ratchet(_, batch) {
        await batch.cancel();
        await batch.result().catch((error) => assert.equal(error.code, 'BATCH_FAILED'));
      },
      plain: PLAIN.updateAll,
    },
  },
};
