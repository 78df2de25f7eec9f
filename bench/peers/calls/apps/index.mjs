/**
 * The systems on which the rows run, and their stores. Each system is a file in this folder, which exports
 * `open({ url, store, build, isClient, hasOwnPool, moduleOptions })`.
 * That function resolves to `close` and `appFor(name)`.
 *
 * `appFor` returns the **app** that a row gets: the system's own objects, and a job or queue called `name`, so that the
 * jobs of the warm-up stay apart from those that are measured. node.mjs adds the `settings` with which the system was opened.
 * The apps of the queues also have these methods, as far as
 * the rows need them. Each adds `count` jobs, and resolves to their ids.
 *
 * - `addDelayed(count)`: The jobs are due tomorrow.
 * - `addSucceeded(count)` and `addFailed(count)`: The jobs have ended, and no worker would run them again.
 */
export const STORES_OF = {
  ratchet: ['postgres', 'mongodb'],
  pgboss: ['postgres'],
  dbos: ['postgres'],
  graphile: ['postgres'],
  bullmq: ['postgres', 'redis'],
  agenda: ['mongodb'],
  plain: ['postgres', 'mongodb'],
};
