/**
 * The jobs of bench/limits.mjs and, when forked, one node that runs some of them. A process for each measurement, so that none inherits
 * the heap or the compiled code of another.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { defineJob, defineLimit } from '../dist/index.js';
import { Noop, startApp } from './app.mjs';
import { now } from './peers/numbers.mjs';
import { meter } from './meter.mjs';

const OneAtATime = defineLimit('bench.turn', { concurrency: 1 });
export const JOBS = {
  plain: Noop,
  keyed: defineJob('bench.keyed', { concurrency: { limit: 1, key: ({ key }) => key } }),
  rated: defineJob('bench.rated', { rateLimit: { max: 1e9, duration: '1m' } }),
  costed: defineJob('bench.costed', { rateLimit: { max: 1e9, duration: '1m', cost: () => 1_000 } }),
  ping: defineJob('bench.ping', { limits: [OneAtATime] }),
  pong: defineJob('bench.pong', { limits: [OneAtATime] }),
};
/** A job of this key never ends. */
export const BUSY_KEY = 'busy';
/** Long enough for the nodes to have come to rest when the permit comes free. */
const PERMIT_MS = 20;

if (process.argv[1] === import.meta.filename) {
  const { url, handlers, slots, jobs, seconds } = JSON.parse(process.argv[2]);
  const count = jobs && meter(jobs, seconds);
  const drain = ({ key }) => (key === BUSY_KEY ? new Promise(() => {}) : count());
  const takePermit = async ({ no }) => {
    const began = now();
    await sleep(PERMIT_MS);
    process.send({ no, began, ended: now() });
  };
  const options = { concurrency: slots, jobs: handlers.map((name) => JOBS[name]) };
  process.on('disconnect', () => process.exit());
  await startApp(url, options, count ? drain : takePermit);
  if (!count) process.send('ready');
}
