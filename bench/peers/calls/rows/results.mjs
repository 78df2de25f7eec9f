/** Waiting for a job or a batch, and following its progress. */
import { now } from '../../numbers.mjs';
import { payloadOf, PLAIN, range, timed } from './shapes.mjs';

/** A handler returns the time of its start, which all processes read from the same clock. */
const reportStart = async () => now();
const work = (app) => app.work(reportStart);
const withWorker = (given) => async (app, size) => {
  await work(app);
  return given(app, size);
};
const numbers = (_app, size) => range(size);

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
};
