/**
 * graphile-worker, which deletes a job that has succeeded. The modes are:
 *
 * - `default`: No option is set.
 * - `tuned`: The starting values that the documentation of `localQueue` and `completeJobBatchDelay` recommends.
 * - `batched`: The settings behind the figures on its page "Performance".
 * - `large`: The same, with a local queue of 2 000 jobs.
 *
 * No mode sets `refetchDelay`, which saves CPU time by letting new jobs wait.
 */
import { Logger, makeWorkerUtils, run } from 'graphile-worker';
import { fillInBatches, sqlStorage } from '../sql-storage.mjs';

const batching = (size, delayMs) => ({
  localQueue: { size },
  completeJobBatchDelay: delayMs,
  failJobBatchDelay: delayMs,
});
const MODES = {
  default: () => ({}),
  tuned: (slots) => batching(slots + 1, 250),
  batched: () => ({ maxPoolSize: 25, ...batching(500, 0) }),
  large: () => ({ maxPoolSize: 25, ...batching(2000, 0) }),
};
/** Nothing wakes a worker when a named queue becomes free. With the default, a drain could stand still for 2 s. */
const NAMED_QUEUE_POLL_MS = 50;
const logger = new Logger(() => (level, message) => level === 'error' && console.error(message));

export async function open({ url, mode = 'default', slots = 1, handler, keys, mostlyIdle }) {
  const worker = {
    connectionString: url,
    concurrentJobs: slots,
    ...MODES[mode](slots),
    ...(keys && !mostlyIdle && { pollInterval: NAMED_QUEUE_POLL_MS }),
  };
  const options = { logger, preset: { worker } };
  const queue = handler
    ? await run({ ...options, noHandleSignals: true, parsedCronItems: [], taskList: { noop: handler } })
    : await makeWorkerUtils(options);
  const jobOf = (payload) => ({ identifier: 'noop', payload, queueName: keys && `key-${payload.n % keys}` });
  return {
    queue,
    enqueue: (payload) => queue.addJob('noop', payload, { queueName: jobOf(payload).queueName }),
    enqueueMany: (payloads) => queue.addJobs(payloads.map(jobOf)),
    enqueueInTransaction: (transaction, payload, key) =>
      transaction.query(`select from graphile_worker.add_job('noop', $1::json, job_key := $2)`, [
        JSON.stringify(payload),
        key,
      ]),
    close: () => (handler ? queue.stop() : queue.release()),
  };
}

export async function storage({ url }) {
  // A worker creates the schema and registers its task.
  await (await open({ url, handler() {} })).close();
  const queues = 'graphile_worker._private_job_queues';
  const tables = await sqlStorage(url, {
    table: 'graphile_worker._private_jobs',
    others: [queues],
    insert: `insert into graphile_worker._private_jobs (task_id, payload)
             select (select id from graphile_worker._private_tasks), json_build_object('n', n)
               from generate_series(1, $1::int) n`,
  });
  return {
    ...tables,
    async fill(jobs, { keys } = {}) {
      if (!keys) return tables.fill(jobs);
      await fillInBatches(await open({ url, keys }), jobs);
      await tables.settle(queues);
    },
  };
}
