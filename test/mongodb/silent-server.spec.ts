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
    changeUrl(database.url, { hosts: primary as string, directConnection: 'true' }),
  );
  const connect = jest.spyOn(MongoClient.prototype, 'connect');
  try {
    const connection = await mongoStore({ url: network.url }).connect(standaloneContext());
    await connection.open();
    const onClosed = jest.fn();
    (connect.mock.contexts[0] as MongoClient).once('topologyClosed', onClosed);
    network.swallow();
    await connection.close();
    await connection.disconnect?.();
    expect(onClosed).toHaveBeenCalled();
  } finally {
    connect.mockRestore();
    await network.close();
    await database.release();
  }
});
