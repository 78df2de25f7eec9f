/**
 * For bench/limits.mjs, which forks it: graphile-worker fills its named queues round-robin, and drains them. With `probe` its handlers
 * take a while, and it tells the most that ran at once.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { meter } from './meter.mjs';
import { open } from './systems/graphile.mjs';

const { url, mode, slots, jobs, keys, seconds, probe } = JSON.parse(process.argv[2]);
process.on('disconnect', () => process.exit());

const filler = await open({ url });
for (let from = 0; from < jobs; from += 1_000) {
  const payloads = Array.from({ length: Math.min(1_000, jobs - from) }, (_, n) => ({
    key: `key-${(from + n) % keys}`,
  }));
  await filler.enqueueMany(payloads, ({ key }) => key);
}
await filler.close();
const client = new pg.Client({ connectionString: url });
await client.connect();
await client.query('vacuum analyze');
await client.query('checkpoint');
await client.end();

let [running, most, ended] = [0, 0, 0];
async function overlap() {
  most = Math.max(most, ++running);
  await sleep(20);
  running -= 1;
  if (++ended === jobs) process.send(most);
}
await open({ url, mode, slots, handler: probe ? overlap : meter(jobs, seconds) });
