/** The rig must really lose what it says that it loses. Otherwise the failover tests would pass without a failover. */
import { afterEach, describe, expect, it } from '@jest/globals';
import pg from 'pg';
import { FailoverRig } from './failover-rig.js';

describe('the failover rig', () => {
  let rig: FailoverRig;
  const clients: pg.Client[] = [];

  afterEach(async () => {
    await Promise.all(clients.splice(0).map((client) => client.end()));
    await rig.close();
  });

  async function connect(): Promise<pg.Client> {
    const client = new pg.Client({ connectionString: rig.url });
    client.on('error', () => {});
    await client.connect();
    clients.push(client);
    return client;
  }

  it('loses the commits made while the standby lags, and leaves open connections on a read-only old primary', async () => {
    rig = await FailoverRig.start();
    const before = await connect();
    await before.query(`create table note as select 'kept' as text`);
    await rig.startLag();
    await before.query(`insert into note values ('lost')`);

    await rig.failOver({ oldPrimary: 'read-only' });

    await expect(before.query('delete from note')).rejects.toMatchObject({ code: '25006' });
    expect((await (await connect()).query('delete from note returning text')).rows).toEqual([
      { text: 'kept' },
    ]);
  }, 120_000);

  it('keeps every commit with a synchronous standby, and can leave the address on a server in recovery', async () => {
    rig = await FailoverRig.start({ synchronous: true });
    await (await connect()).query(`create table note as select 'kept' as text`);

    await rig.failOver({ oldPrimary: 'in recovery', moveAddress: false });

    await expect((await connect()).query('delete from note')).rejects.toMatchObject({ code: '25006' });
    rig.moveAddress();
    expect((await (await connect()).query('delete from note returning text')).rows).toEqual([
      { text: 'kept' },
    ]);
  }, 120_000);
});
