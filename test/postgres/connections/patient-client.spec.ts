// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from '@jest/globals';
import { clientConfigOf } from '../../../lib/stores/postgres/connections/connection-config.js';
import { PatientClient } from '../../../lib/stores/postgres/connections/patient-client.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { createTcpProxy, type TcpProxy } from '../../support/tcp-proxy.js';

describe('PatientClient', () => {
  let database: TestDatabase;
  let proxy: TcpProxy;
  beforeAll(async () => {
    database = await createTestDatabase();
  });
  beforeEach(async () => {
    proxy = await createTcpProxy(database.url);
  });
  afterEach(() => proxy.close());
  afterAll(() => database.drop());

  const silence = { kind: 'unknown', sourceCode: 'ETIMEDOUT' };

  it("ignores a lock_timeout in the application's startup options", async () => {
    const url = `${database.url}?options=${encodeURIComponent('-c lock_timeout=1s')}`;
    await new PatientClient(clientConfigOf(url)).use((send) =>
      send(`create table seen as select current_setting('lock_timeout') as value`),
    );
    expect(await database.query('select value from seen')).toEqual([{ value: '0' }]);
  });

  it('times out if the server accepts the connection but never replies', async () => {
    proxy.freeze();
    const client = new PatientClient(clientConfigOf(proxy.url), { connectMs: 100 });
    await expect(client.use(() => Promise.resolve())).rejects.toMatchObject(silence);
  });

  it('times out if the server stops replying, and can be used again', async () => {
    const client = new PatientClient(clientConfigOf(proxy.url), { replyMs: 100 });
    const work = client.use(async (send) => {
      await send('select 1');
      proxy.freeze();
      await send('select 2');
    });
    await expect(work).rejects.toMatchObject(silence);
    proxy.thaw();
    await client.use((send) => send('select 3'));
  });

  it('fails the running statement and rejects later use after abandon()', async () => {
    const client = new PatientClient(clientConfigOf(proxy.url));
    const work = client.use((send) => {
      client.abandon();
      return send('select pg_sleep(60)');
    });
    await expect(work).rejects.toMatchObject({ code: 'STORE_FAULT' });
    await expect(client.use((send) => send('select 1'))).rejects.toMatchObject({ code: 'STORE_CLOSED' });
  });
});
