/** What benches with named scenarios share: their flags, their forked workers, the median of runs, and how a line looks. */
import { fork } from 'node:child_process';
import { on, once } from 'node:events';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { withClient } from './measures.mjs';
import { median } from './peers/numbers.mjs';
import { freshDatabase, startServer } from './server.mjs';

const SLOTS = 24;

export const line = (title, text) => console.log(`  ${title.padEnd(44)} ${text}`);
export const compare = (title, one, other, goal) =>
  line(title, `${(one / other).toFixed(2).padStart(7)} x       goal: ${goal}`);

/** A worker. `failed` rejects when it ends by itself. */
export function start(script, settings) {
  const given = JSON.stringify({ slots: SLOTS, ...settings });
  const child = fork(join(import.meta.dirname, script), [given]);
  const exited = once(child, 'exit');
  const messages = on(child, 'message');
  const failed = exited.then(([code]) => Promise.reject(new Error(`${script} ended with ${code}`)));
  failed.catch(() => {});
  return {
    child,
    failed,
    next: async () => (await Promise.race([messages.next(), failed])).value[0],
    stop: () => (child.kill('SIGKILL'), exited),
  };
}

/** With all else that the worker has told. */
export async function rateOf(worker) {
  const told = await worker.next();
  await worker.stop();
  return { ...told, rate: told.done / (told.ms / 1000) };
}

/** After a fill, or the drain would pay for its writing. */
export function settle(url) {
  return withClient(url, async (client) => {
    await client.query('vacuum analyze ratchet.job');
    await client.query('checkpoint');
  });
}

function refuse(text) {
  console.error(text);
  process.exit(2);
}

/** Reads `--only` and a flag for each of `sizes`, which has `jobs` and `runs`. */
export function scenarios(database, all, sizes) {
  const { values: args } = parseArgs({
    options: Object.fromEntries(['only', ...Object.keys(sizes)].map((name) => [name, { type: 'string' }])),
  });
  const size = Object.fromEntries(
    Object.entries(sizes).map(([name, usual]) => {
      const value = Number(args[name] ?? usual);
      if (!Number.isInteger(value) || value < 1) refuse(`--${name} ${args[name]}: a whole number above 0`);
      return [name, value];
    }),
  );
  const chosen = args.only?.split(',') ?? Object.keys(all);
  if (!chosen.every((name) => Object.hasOwn(all, name)))
    refuse(`--only ${args.only}: some of ${Object.keys(all).join()}`);

  let server;
  /** By title: scenarios share what they compare with. */
  const measured = new Map();
  const freshUrl = async (suffix = '') => (await freshDatabase(server.url, database + suffix)).url;

  /** The median of the runs in jobs a second, each on a fresh database. */
  async function measure(title, runOne) {
    if (!measured.has(title)) {
      const runs = [];
      for (let n = 0; n < size.runs; n++) runs.push(await runOne(await freshUrl()));
      measured.set(title, runs);
    }
    const runs = measured.get(title);
    const rate = median(runs.map((one) => one.rate));
    const each = runs.map(
      (one) => one.rate.toFixed(0) + (one.done < size.jobs ? ` (cut at ${one.done} jobs)` : ''),
    );
    line(title, `${rate.toFixed(0).padStart(7)} jobs/s  [${each.join(', ')}]`);
    return rate;
  }

  async function run() {
    server = await startServer();
    try {
      const { version } = await freshDatabase(server.url, database);
      console.log(`PostgreSQL ${version}, Node ${process.version}, ${SLOTS} slots, ${JSON.stringify(size)}`);
      for (const name of chosen) {
        console.log(name);
        await all[name]();
      }
    } finally {
      await server.stop();
    }
  }

  return { size, freshUrl, measure, run };
}
