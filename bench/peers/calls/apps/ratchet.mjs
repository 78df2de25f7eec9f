/** Ratchet's injected services, on either store. `isClient` opens an app that has no worker. */
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { payloadOf, range, SLOTS } from '../rows/shapes.mjs';

/** Stands in for the class of `@nestjs/locks`. */
class LocksStorage {
  registerSource() {}
}

export async function open({ store, build, url, isClient, hasOwnPool, moduleOptions }) {
  const ratchet = await import(build);
  const adapter = await import(`../../systems/${store === 'mongodb' ? 'ratchet-mongodb' : 'ratchet'}.mjs`);
  const own = hasOwnPool ? await openOwnPool({ ratchet, store, build, url }) : undefined;
  const { app, close } = await adapter.open({
    build,
    url,
    slots: SLOTS,
    handler: isClient ? undefined : () => {},
    // Every failed job would write a stack trace, and the peers log nothing either.
    isSilent: true,
    moduleOptions: {
      ...moduleOptions,
      ...own?.options,
    },
    providers: [LocksStorage, ratchet.RatchetLocks.for(LocksStorage)],
  });
  const services = {
    ratchet,
    bin: join(dirname(createRequire(import.meta.url).resolve(`${build}/package.json`)), 'dist/cli/bin.js'),
    scheduler: app.get(ratchet.JobScheduler),
    recurring: app.get(ratchet.RecurringScheduler),
    limits: app.get(ratchet.RatchetLimits),
    buckets: app.get(ratchet.RatchetBuckets),
    locks: app.get(ratchet.RatchetLocks),
    statistics: app.get(ratchet.RatchetStatistics),
    monitor: app.get(ratchet.RatchetMonitor),
    runtime: app.get(ratchet.RatchetRuntime),
    encryption: app.get(ratchet.RatchetEncryption),
    async openAnother(options) {
      const other = await adapter.open({ build, isSilent: true, ...options });
      return { scheduler: other.app.get(ratchet.JobScheduler), close: other.close };
    },
    handlers: app.get(ratchet.RatchetHandlers),
    events: app.get(ratchet.RatchetEvents),
  };
  return {
    appFor: (name) => appFor(services, name),
    async close() {
      await close();
      await own?.close();
    },
  };
}

/** Opens the app's own pool, and returns the options that give it to Ratchet. */
async function openOwnPool({ ratchet, store, build, url }) {
  if (store === 'postgres') {
    const { default: pg } = await import('pg');
    const pool = new pg.Pool({ connectionString: url, max: SLOTS + 5 });
    return { options: { handlerTransactions: ratchet.fromPg(pool) }, close: () => pool.end() };
  }
  const { MongoClient } = await import('mongodb');
  const { mongoStore } = await import(`${build}/mongodb`);
  const client = await MongoClient.connect(url);
  return { options: { store: mongoStore({ client, url }) }, close: () => client.close() };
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

    /** Resolves when `count` jobs have had the event, and rejects if one fails instead. Unlike `result()`, this sends no statement. */
    async until(event, count, job = app.job) {
      const { promise, resolve, reject } = Promise.withResolvers();
      let left = count;
      const listen = (type, listener) => events.on(type, (seen) => seen.name === job.name && listener(seen));
      const stops = [
        listen(event, () => --left === 0 && resolve()),
        listen(
          'job.failed',
          ({ error }) =>
            event === 'job.failed' || reject(new Error(`A job of ${job.name} failed.`, { cause: error })),
        ),
      ];
      await promise.finally(() => stops.forEach((stop) => stop()));
    },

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
