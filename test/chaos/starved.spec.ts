import { afterEach, expect, it } from '@jest/globals';
import { ChaosFixture, said } from './chaos-fixture.js';

/** A freeze outlasts the half second after which a buffer releases the jobs of slow handlers. */
const CYCLE_MS = 900;

const chaos = new ChaosFixture('starved');
let cycles: NodeJS.Timeout | undefined;
afterEach(() => clearInterval(cycles));

it('workers that are frozen again and again do not release their buffered jobs and claim them again', async () => {
  const options = { concurrency: 10, lanes: { default: { bufferSize: 200 } }, jobsPerFreeze: 170 };
  const workers = ['a', 'b'].map((id) => chaos.start(options, id, { script: './starved-worker.mjs' }));
  await Promise.all(workers.map((worker) => worker.ready()));
  const all = await chaos.enqueueQuick(2_000);
  cycles = setInterval(() => workers.forEach((worker) => worker.kill('SIGCONT')), CYCLE_MS);
  await chaos.ended(all);

  expect(workers.flatMap(({ events }) => events.filter(said('freezing'))).length).toBeGreaterThanOrEqual(10);
  const [row] = await chaos.database.query<{ succeeded: number; claimsPerJob: number }>(
    `select count(*)::int as succeeded, avg(claim_seq)::float as "claimsPerJob" from ratchet.jobs where status = 'succeeded'`,
  );
  expect(row!.succeeded).toBe(all.length);
  // A busy machine can add a stall that is long enough for a correct release. One full buffer adds 0.1.
  expect(row!.claimsPerJob).toBeLessThanOrEqual(1.2);
}, 60_000);
