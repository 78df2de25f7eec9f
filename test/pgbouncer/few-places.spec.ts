import { isDeepStrictEqual } from 'node:util';
import { afterEach, expect, it } from '@jest/globals';
import pg from 'pg';
import { clientConfigOf } from '../../lib/stores/postgres/connections/connection-config.js';
import { EngineConnections } from '../../lib/stores/postgres/connections/engine-connections.js';
import { ChaosFixture } from '../chaos/chaos-fixture.js';
import { pollOption } from '../support/poll.js';
import { testLogger } from '../support/test-logger.js';
import { until } from '../support/until.js';
import { type PgBouncer, startPgBouncer } from './pgbouncer.js';

/**
 * In session mode, each client connection occupies one connection of PgBouncer's pool. The client pool, the service
 * connection and the claimer take one each, and LISTEN takes a fourth. No connection is left for recording outcomes.
 */
const chaos = new ChaosFixture('few-places', [
  { file: 'engine-connections.ts', from: /CONNECT_TIMEOUT_MS = \w+/g, to: 'CONNECT_TIMEOUT_MS = 3_000' },
]);
let pooler: PgBouncer;

afterEach(() => pooler.close());

it.each([
  [3, { coordinator: 'none', poll: pollOption(100) }],
  [4, {}],
])(
  'behind PgBouncer in session mode with a pool of %i connections, a node under load runs each job once',
  async (places, options) => {
    pooler = await startPgBouncer(chaos.database.url, { pool_mode: 'session', default_pool_size: places });
    const small = { pool: { client: 1 }, lanes: { default: { bufferSize: 10 } } };
    const node = chaos.start({ ...options, ...small }, 'a', { url: pooler.url });
    const warnings = (): string[] =>
      node.log.filter((line) =>
        line.includes('Could not open an extra database connection for job outcomes'),
      );
    const all: string[] = [];
    const load = async (): Promise<void> => {
      // The parent enqueues behind a backlog, so by the client pool, which thus keeps its place.
      all.push(...(await chaos.enqueueQuick(300)));
      all.push((await chaos.scheduler.enqueueNamed('chaos.parent', {}, { priority: 'critical' })).id);
      await chaos.sees('select where not exists (select from ratchet.job)');
    };
    while (warnings().length === 0) await load();
    await load();
    expect(warnings()).toHaveLength(1);
    expect(await chaos.tally()).toMatchObject([{ status: 'succeeded', crashes: 0, executions: 1, ran: 1 }]);
    expect(await chaos.judge(all)).toEqual([]);
  },
  60_000,
);

it("a busy recorder gives PgBouncer's last connection to a waiting client, and keeps recording", async () => {
  pooler = await startPgBouncer(chaos.database.url, { pool_mode: 'session', default_pool_size: 2 });
  const engine = new EngineConnections(clientConfigOf(pooler.url), 1, 'busy', testLogger());
  const client = new pg.Client(pooler.url);
  const pid = () => [{ statement: { text: 'select pg_backend_pid()' }, parameters: [] }];
  const sharesAPlace = async (): Promise<boolean> =>
    isDeepStrictEqual(...(await Promise.all([engine.loops.claim(pid), engine.loops.record(pid)])));
  try {
    await until(async () => !(await sharesAPlace()));
    let served = false;
    await Promise.all([
      client
        .connect()
        .then(() => client.query('select'))
        .then(() => (served = true)),
      until(async () => (await sharesAPlace()) && served),
    ]);
    expect(await sharesAPlace()).toBe(true);
  } finally {
    await Promise.all([client.end(), engine.close()]);
  }
});
