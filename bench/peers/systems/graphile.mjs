/**
 * graphile-worker, which deletes a job that has succeeded. The mode `batched` has the settings behind the figures of
 * its page "Performance"; `large` goes beyond them, with a local queue of 2 000 jobs; `pooled` is `batched`
 * without a local queue.
 */
import { Logger, makeWorkerUtils, run } from 'graphile-worker';
import { sqlStorage } from '../sql-storage.mjs';

const batched = {
  maxPoolSize: 25,
  localQueue: { size: 500 },
  completeJobBatchDelay: 0,
  failJobBatchDelay: 0,
};
const MODES = {
  default: {},
  batched,
  large: { ...batched, localQueue: { size: 2000 } },
  pooled: { ...batched, localQueue: { size: -1 } },
};
const logger = new Logger(() => (level, message) => level === 'error' && console.error(message));

export async function open({ url, mode, slots, handler }) {
  const worker = { connectionString: url, concurrentJobs: slots ?? 1, ...MODES[mode] };
  const options = { logger, preset: { worker } };
  const queue = handler
    ? await run({ ...options, noHandleSignals: true, parsedCronItems: [], taskList: { noop: handler } })
    : await makeWorkerUtils(options);
  return {
    enqueue: (payload) => queue.addJob('noop', payload),
    enqueueMany: (payloads, queueOf) =>
      queue.addJobs(
        payloads.map((payload) => ({ identifier: 'noop', payload, queueName: queueOf?.(payload) })),
      ),
    close: () => (handler ? queue.stop() : queue.release()),
  };
}

export async function storage({ url }) {
  // A worker makes the schema and registers its task.
  await (await open({ url, handler() {} })).close();
  return sqlStorage(url, {
    table: 'graphile_worker._private_jobs',
    insert: `insert into graphile_worker._private_jobs (task_id, payload)
             select (select id from graphile_worker._private_tasks), json_build_object('n', n)
               from generate_series(1, $1::int) n`,
  });
}
