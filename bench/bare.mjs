/**
 * The worker's own statements in two loops of `pg` alone: no Nest, no handler, no context, no fault handling. What the worker does
 * less than this is the cost of its code. `npm run bench:peers` has it as `bare`; `node bench/bare.mjs [JOBS] [SLOTS]` runs it alone.
 */
import { randomUUID } from 'node:crypto';
import { pathToFileURL } from 'node:url';
import pg from 'pg';

/** Prepares to drain the pending jobs called `name`, with the statements of the last `npm run build`. */
export async function drainBare({ url, name, slots }) {
  const load = (path) => import(`../build/${path}.js`);
  const { exchangeParameters, exchangeStatement, lockBucket, shapeOf } = await load(
    'stores/postgres/exchange/exchange',
  );
  const { pinnedOptions } = await load('stores/postgres/connections/driver');
  const { MAX_JOBS_PER_CLAIM } = await load('worker/claiming/claimer');

  const connection = () => new pg.Client({ connectionString: url, options: pinnedOptions(), pipeline: true });
  const [claims, outcomes] = [connection(), connection()];
  await Promise.all([claims.connect(), outcomes.connect()]);
  const bucket = { id: randomUUID(), epoch: 1, lane: 'default', node: { id: 'bare' } };
  await claims.query(
    `insert into ratchet.bucket (id, node_id, node_epoch, lane, status) values ($1, 'bare', 0, 'default', 'active')`,
    [bucket.id],
  );

  const nothing = {
    bucket,
    handlers: [{ name, version: 1 }],
    settle: [],
    progress: [],
    want: 0,
    cursors: {},
    readAll: true,
    suspect: true,
    priorityBoostMs: 900_000,
  };
  function queryFor(asked) {
    const request = { ...nothing, ...asked };
    const statement = exchangeStatement('ratchet', { ...shapeOf(request), lock: false });
    return { ...statement, values: exchangeParameters(request, 0, statement) };
  }
  const lock = { ...lockBucket('ratchet'), values: [bucket.id, bucket.epoch] };
  const claim = queryFor({ want: slots, wantAhead: MAX_JOBS_PER_CLAIM - slots });

  async function record(jobs) {
    const settle = jobs.map(([id, claimSeq]) => ({
      id,
      claimSeq,
      outcome: 'succeeded',
      ranMs: 0,
    }));
    const { rows } = await outcomes.query(queryFor({ settle }));
    if (rows[0].unrecorded) throw new Error(`${rows[0].unrecorded.length} outcomes were not recorded`);
    return jobs.length;
  }

  return {
    async run() {
      const batches = [];
      for (;;) {
        const [, , { rows }] = await Promise.all(
          ['begin', lock, claim, 'commit'].map((query) => claims.query(query)),
        );
        const [, jobs] = JSON.parse(rows[0].jobs ?? '[]');
        if (!jobs) return (await Promise.all(batches)).reduce((sum, count) => sum + count, 0);
        batches.push(record(jobs));
        // As far ahead of its outcomes as the worker may be.
        await batches.at(-4);
      }
    },
    async close() {
      await claims.query('delete from ratchet.bucket where id = $1', [bucket.id]);
      await Promise.all([claims.end(), outcomes.end()]);
    },
  };
}

if (import.meta.url === pathToFileURL(process.argv[1]).href) {
  const [jobs = 100_000, slots = 24] = process.argv.slice(2).map(Number);
  const { freshDatabase, startServer } = await import('./server.mjs');
  const { fill, openStore } = await import('./round-trips.mjs');
  const server = await startServer();
  try {
    const { url } = await freshDatabase(server.url, 'bare');
    await (await openStore(url)).store.close();
    await fill(url, jobs);
    const bare = await drainBare({ url, name: 'bench.noop', slots });
    const start = performance.now();
    const drained = await bare.run();
    console.log(`${Math.round((drained * 1000) / (performance.now() - start))} jobs/s`);
    await bare.close();
  } finally {
    await server.stop();
  }
}
