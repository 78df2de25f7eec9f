import { once } from 'node:events';
import { expect, it, jest } from '@jest/globals';
import { MongoClient } from 'mongodb';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { standaloneContext } from '../../lib/store/standalone-context.js';
import { createFlakyNetwork } from '../support/flaky-network.js';
import { borrowDatabase, changeUrl } from '../support/mongodb/database.js';

it("closes the connections of Ratchet's own client although the server does not reply", async () => {
  const database = await borrowDatabase();
  const { primary } = await database.db.command({ hello: 1 });
  const network = await createFlakyNetwork(
    changeUrl(database.url, { hosts: primary as string, directConnection: 'true', maxPoolSize: '1' }),
  );
  const connect = jest.spyOn(MongoClient.prototype, 'connect');
  try {
    const connection = await mongoStore({ url: network.url }).connect(standaloneContext());
    await connection.open();
    const onClosed = jest.fn();
    const client = connect.mock.contexts[0] as MongoClient;
    client.once('topologyClosed', onClosed);
    network.swallow();
    // The driver only waits for the server if it has no idle connection.
    const checkedOut = once(client, 'connectionCheckedOut');
    void connection.jobs.get('any').catch(() => undefined);
    await checkedOut;
    await connection.close();
    await connection.disconnect?.();
    expect(onClosed).toHaveBeenCalled();
  } finally {
    connect.mockRestore();
    await network.close();
    await database.release();
  }
});
