/**
 * The systems that are measured. A system is a queue in one configuration (its `mode`), and its `adapter` is a file in
 * this folder. An adapter exports two functions:
 *
 * - `open({ url, mode, slots, handler, ...workload })` returns `enqueue`, `enqueueMany`, `enqueueInTransaction` and
 *   `close`. If it is given a handler, it also starts a worker that calls the handler with each payload. An adapter that
 *   has no worker of its own returns `run`, which does the work and resolves to the number of jobs.
 * - `storage({ url, mode })` lets the runner prepare and check a round. It returns `fill`, `drained`, `clear` and
 *   `close`, and `succeeded` if the queue keeps finished jobs.
 *
 * `open` also returns the queue's own objects, such as `boss`, on which the benchmark in ../calls/ calls other methods.
 *
 * An adapter supports only what the scenarios need from it. The workload can have these properties:
 *
 * - `mostlyIdle`: Jobs arrive one by one, so the worker should be tuned for a short wait.
 * - `jobs`: The size of the backlog.
 * - `steps`: Each job runs this many durable steps before the handler.
 * - `keys`: Job `n` has the key `n % keys`, and the jobs of one key run one at a time.
 * - `limit`: This many jobs of one key run at a time instead, in any order.
 * - `hasLimitedHandler`: The worker has a second handler, which has a limit and gets no jobs.
 * - `agent`: The worker also runs the conversation of agent.mjs, which `startAgent` starts.
 * - `writers`: The worker also runs the jobs of tokens.mjs, which `startWriter` starts.
 * - `readsStreams`: The process reads the streams of those jobs with `readStream`.
 * - `moduleOptions` and `providers`: Further options of Ratchet's module, and further providers of its app.
 * - `isSilent`: Ratchet's app logs nothing.
 * - `hasContext`: Ratchet carries a value from each enqueue to its handler, with the option `context`.
 */
export const SYSTEMS = {
  ratchet: { adapter: 'ratchet', server: 'postgres' },
  'ratchet-drop': { adapter: 'ratchet', mode: 'drop', server: 'postgres' },
  bare: { adapter: 'bare', server: 'postgres' },
  'graphile-default': { adapter: 'graphile', mode: 'default', server: 'postgres' },
  'graphile-tuned': { adapter: 'graphile', mode: 'tuned', server: 'postgres' },
  'graphile-batched': { adapter: 'graphile', mode: 'batched', server: 'postgres' },
  'graphile-2000': { adapter: 'graphile', mode: 'large', server: 'postgres' },
  'pgboss-fetch': { adapter: 'pg-boss', mode: 'fetch', server: 'postgres' },
  'pgboss-worker': { adapter: 'pg-boss', mode: 'worker', server: 'postgres' },
  'dbos-queue': { adapter: 'dbos', mode: 'queue', server: 'postgres' },
  'dbos-client': { adapter: 'dbos', mode: 'client', server: 'postgres' },
  'dbos-direct': { adapter: 'dbos', mode: 'direct', server: 'postgres' },
  bullmq: { adapter: 'bullmq', server: 'redis' },
  'bullmq-postgres': { adapter: 'bullmq-postgres', server: 'postgres' },
  'ratchet-mongodb': { adapter: 'ratchet-mongodb', server: 'mongodb' },
  'agenda-default': { adapter: 'agenda', mode: 'default', server: 'mongodb' },
  'agenda-tuned': { adapter: 'agenda', mode: 'tuned', server: 'mongodb' },
};
