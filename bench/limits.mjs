/**
 * `npm run bench:limits -- [--only keys,busy,turn,rates] [--jobs N] [--keys N] [--waiting N] [--turns N] [--runs N] [--seconds N]`:
 * what limits cost. A drain has 24 slots and no-op handlers, and is timed from its first handler to its last, for `--seconds` at most.
 * The comparison with graphile-worker, and the cost of a limit for other jobs, are scenarios of `npm run bench:peers`.
 */
import { RatchetLimits } from '../dist/index.js';
import { startApp } from './app.mjs';
import { BUSY_KEY, JOBS } from './limits-node.mjs';
import { quantile } from './peers/numbers.mjs';
import { compare, line, rateOf, scenarios, settle, start } from './scenarios.mjs';

const SIZES = { jobs: 100_000, keys: 10_000, waiting: 1_000_000, turns: 500, runs: 3, seconds: 30 };
/** Turns that are not counted, while the code is cold. */
const WARM_UP = 20;

const SCENARIOS = {
  async keys() {
    const without = await drain(PLAIN);
    compare('with keys / without limits', await drain(KEYED), without, 'at least 0.5');
  },
  async busy() {
    const beside = (waiting) =>
      drain({ ...KEYED, title: `beside a busy key with ${waiting} waiting`, busy: 1 + waiting });
    const without = await beside(0);
    compare('with them / without', await beside(size.waiting), without, 'about 1');
  },
  async rates() {
    const counted = await drain({ title: 'a rate that counts starts', handlers: ['rated'] });
    compare(
      'with costs / without',
      await drain({ title: 'a rate with a cost', handlers: ['costed'] }),
      counted,
      'at least 0.5',
    );
  },
  async turn() {
    await handOver('on the same node', ['ping']);
    await handOver('to another process', ['ping', 'pong']);
  },
};

const { size, freshUrl, measure, run } = scenarios('bench_limits', SCENARIOS, SIZES);

const PLAIN = { title: 'without limits', handlers: ['plain'] };
const KEYED = { title: `limit 1 over ${size.keys} keys`, handlers: ['keyed'] };
/** Of jobs for the first of the `handlers`, behind `busy` jobs of one key whose head never ends. */
function drain({ title, handlers, busy = 0 }) {
  return measure(title, async (url) => {
    const { scheduler, close } = await startApp(url, { worker: false });
    const fill = async (count, keyOf) => {
      for (let from = 0; from < count; from += 10_000) {
        const length = Math.min(10_000, count - from);
        const jobs = Array.from({ length }, (_, n) => ({ payload: { key: keyOf(from + n) } }));
        await scheduler.enqueueMany(JOBS[handlers[0]], jobs);
      }
    };
    await fill(busy, () => BUSY_KEY);
    await fill(size.jobs, (n) => `key-${n % size.keys}`);
    await close();
    await settle(url);
    return rateOf(start('limits-node.mjs', { url, handlers, jobs: size.jobs, seconds: size.seconds }));
  });
}

/** From the end of a handler to the start of the next in its line, whose jobs go round the `names`; each name has a process. */
async function handOver(title, names) {
  const url = await freshUrl();
  const { app, scheduler, close } = await startApp(url, { worker: false });
  const count = WARM_UP + size.turns + 1;
  const workers = names.map((name) => start('limits-node.mjs', { url, handlers: [name] }));
  await Promise.all(workers.map((worker) => worker.next()));
  const turns = [];
  const all = new Promise((resolve) => {
    for (const { child } of workers) child.on('message', (turn) => turns.push(turn) === count && resolve());
  });
  const limits = app.get(RatchetLimits);
  // So that the enqueues wake nobody while turns are measured.
  await limits.pause('bench.turn');
  for (let no = 0; no < count; no++) await scheduler.enqueue(JOBS[names[no % names.length]], { no });
  await limits.resume('bench.turn');
  await close();
  await Promise.race([all, ...workers.map(({ failed }) => failed)]);
  await Promise.all(workers.map((worker) => worker.stop()));
  turns.sort((a, b) => a.no - b.no);
  const gaps = turns.slice(1).map(({ began }, before) => began - turns[before].ended);
  if (gaps.some((gap) => gap < 0)) throw new Error('jobs of one line overlapped, or ran out of order');
  const [p50, p99] = [0.5, 0.99].map((share) => quantile(gaps.slice(WARM_UP), share).toFixed(1));
  line(`a free turn, ${title}`, `${p50.padStart(7)} ms p50, ${p99} ms p99  goal: p50 at most 10 ms`);
}

await run();
