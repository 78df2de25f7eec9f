/** Ratchet's injected services, on either store. `isClient` opens an app that has no worker. */
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { payloadOf, range, SLOTS } from '../rows/shapes.mjs';

export async function open({ store, build, url, isClient, moduleOptions }) {
  const ratchet = await import(build);
  const adapter = await import(`../../systems/${store === 'mongodb' ? 'ratchet-mongodb' : 'ratchet'}.mjs`);
  const { app, close } = await adapter.open({
    build,
    url,
    slots: SLOTS,
    handler: isClient ? undefined : () => {},
    moduleOptions,
  });
  const services = {
    ratchet,
    url,
    bin: join(dirname(createRequire(import.meta.url).resolve(`${build}/package.json`)), 'dist/cli/bin.js'),
    scheduler: app.get(ratchet.JobScheduler),
    recurring: app.get(ratchet.RecurringScheduler),
    handlers: app.get(ratchet.RatchetHandlers),
    events: app.get(ratchet.RatchetEvents),
  };
  // Every failed job would write a stack trace. An app pays for its own logger, and the peers log nothing either.
  app.useLogger(false);
  return { appFor: (name) => appFor(services, name), close };
}

function appFor(services, name) {
  const { ratchet, scheduler, handlers, events } = services;
  const define = (suffix, policy) => ratchet.defineJob(`${name}.${suffix}`, { maxRetries: 0, ...policy });
  const app = {
    ...services,
    name,
    define,
    job: define('job'),
    signal: ratchet.defineSignal(`${name}.signal`),
    work: (handler, job = app.job) => handlers.register(job, handler),

    /** Resolves when `count` jobs have had the event. Unlike `result()`, this sends no statement. */
    until: (event, count, job = app.job) =>
      new Promise((resolve) => {
        let left = count;
        const stop = events.on(event, (seen) => {
          if (seen.name !== job.name || --left > 0) return;
          stop();
          resolve();
        });
      }),

    /** Enqueues `count` jobs with one call. The other properties are options of each job. */
    async add(count, { job = app.job, tenant, ...options } = {}) {
      const items = range(count).map((n) => ({ payload: payloadOf(n), options }));
      const handles = await (tenant ? scheduler.forTenant(tenant) : scheduler).enqueueMany(job, items);
      return handles.map(({ id }) => id);
    },

    /** Enqueues `count` jobs, and waits until each has had the event. */
    async addUntil(event, count, options) {
      const [, ids] = await Promise.all([app.until(event, count, options?.job), app.add(count, options)]);
      return ids;
    },

    /** Works like `addUntil`, with a handler that is removed afterwards. */
    async addHandled(event, count, handler, options) {
      const { unregister } = await app.work(handler, options?.job);
      const ids = await app.addUntil(event, count, options);
      await unregister();
      return ids;
    },

    addDelayed: (count, options) => app.add(count, { delay: '1d', ...options }),
    addSucceeded: (count, options) => app.addHandled('job.succeeded', count, ({ n }) => n, options),
    addFailed: (count, options) =>
      app.addHandled('job.failed', count, () => Promise.reject(new Error('Failed on purpose.')), options),
  };
  return app;
}
