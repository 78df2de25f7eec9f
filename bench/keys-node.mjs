/** The process that enqueues for keys.mjs, with the build of the given checkout. Each message asks for one round. */
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import pg from 'pg';

/** The options that each kind of key gives a job. A debounced job has its key in the payload. */
const KINDS = {
  idempotency: (key) => ({ idempotencyKey: key }),
  return: (key) => ({ businessKey: key, onConflict: 'return' }),
  replace: (key) => ({ businessKey: key, onConflict: 'replace' }),
  debounce: () => ({}),
};

const [folder, url] = process.argv.slice(2);
const load = (file) => import(pathToFileURL(resolve(folder, file)).href);
const { Noop, startApp } = await load('bench/app.mjs');
const { defineJob } = await load('dist/index.js');
const Debounced = defineJob('bench.debounced', { debounce: { key: ({ key }) => key, period: '1h' } });
const { scheduler } = await startApp(url, { worker: false });
const client = new pg.Client({ connectionString: url });
await client.connect();

process.on('message', async (round) => process.send(await enqueueRound(round)));
process.on('disconnect', () => process.exit());
process.send('ready');

/** Returns the microseconds for each job. A second call with the same arguments finds all keys taken. */
async function enqueueRound({ title, way, kind, jobsPerCall, calls, round }) {
  const definition = kind === 'debounce' ? Debounced : Noop;
  const startedAt = performance.now();
  for (let call = 0; call < calls; call += 1) {
    const keys = Array.from({ length: jobsPerCall }, (_, at) => `${title} ${round} ${call} ${at}`);
    const items = keys.map((key) => ({ payload: { key }, options: KINDS[kind](key) }));
    const [{ payload, options }] = items;
    if (way === 'SQL')
      await client.query('select ratchet.enqueue($1, $2, $3)', [definition.name, payload, options]);
    else if (jobsPerCall === 1) await scheduler.enqueue(definition, payload, options);
    else await scheduler.enqueueMany(definition, items);
  }
  return ((performance.now() - startedAt) * 1_000) / (calls * jobsPerCall);
}
