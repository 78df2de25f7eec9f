/** Named instances under a real SIGTERM, and with databases that accept connections and never reply. */
// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { RatchetHealthIndicator } from 'nestjs-ratchet/health';
import { compileLibrary, WorkerProcess } from '../../chaos/worker-process.js';
import { scrape } from '../../behaviour/metrics/scrape.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { openInstancesApp } from '../../support/instances-app.js';
import { until } from '../../support/until.js';

describe('a process with two instances', () => {
  let database: TestDatabase;
  let library: string;
  beforeAll(async () => {
    library = compileLibrary('instances');
    database = await createTestDatabase();
  });
  afterAll(() => database.drop());

  it.each(['with', 'without'])(
    'drains all instances together on SIGTERM, %s shutdown hooks',
    async (schema) => {
      const { url } = database;
      const options = { schema, hasHooks: schema === 'with' };
      const script = '../postgres/instances/draining-worker.mjs';
      const worker = new WorkerProcess({ library, url, sideUrl: url, nodeId: '', options, script });
      try {
        await worker.until(({ event }) => event === 'begin', 2);
        worker.kill('SIGTERM');
        expect(await worker.exited).toEqual({ code: null, signal: 'SIGTERM' });
      } finally {
        await worker.end();
      }
      expect(worker.log).toEqual([]);
      const statuses = (name: string) =>
        database.query(`select status from ${schema}${name}.jobs order by id`);
      expect(await statuses('a')).toEqual([{ status: 'succeeded' }, { status: 'pending' }]);
      expect(await statuses('b')).toEqual([{ status: 'succeeded' }]);
    },
  );
});

it('silent databases of named instances stop neither the boot, health, metrics, the overview nor the shutdown', async () => {
  const opened = await openInstancesApp(['default', 'mute', 'silent'], () => 'ops');
  const proxies = ['mute', 'silent'].map((name) => opened.proxyOf(name));
  try {
    opened.proxyOf('silent').freeze();
    await opened.instances.get().scheduler.enqueueNamed('later', null, { delay: '1h' });
    expect(opened.app.get(RatchetHealthIndicator).isReady().ratchet).toMatchObject({
      status: 'up',
      instances: { mute: { status: 'down' } },
    });
    const [overview, metrics] = await Promise.all([fetch(`${opened.url}/api/instances`), scrape(opened.app)]);
    expect(await overview.json()).toMatchObject([
      { name: 'default', status: 'up', delayed: 1 },
      { name: 'mute', status: 'down' },
      { name: 'silent', status: 'silent' },
    ]);
    expect(metrics).toContain('jobs_enqueued_total{name="later",lane="default"} 1');
    await opened.app.close();
    await until(() => proxies.every((proxy) => proxy.connections() === 0), 5_000);
  } finally {
    await opened.close();
  }
});
