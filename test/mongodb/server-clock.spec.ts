import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, expect, it, jest } from '@jest/globals';
import { MongoClient } from 'mongodb';
import { standaloneContext } from '../../lib/store/standalone-context.js';
import { linkClient } from '../../lib/stores/mongodb/client.js';
import { Database } from '../../lib/stores/mongodb/database.js';
import { ServerClock } from '../../lib/stores/mongodb/server-clock.js';
import { realTime } from '../../lib/support/timing/clock.js';
import { serverUrl } from '../support/mongodb/database.js';

const STALL_MS = 2_000;
const client = new MongoClient(serverUrl());
afterEach(() => client.close());

it("the store's time is not behind when the process stalls during its first reading of the server's clock", async () => {
  const context = standaloneContext();
  const database = new Database(await linkClient({ client, database: 'test' }, context), context);
  const hello = () => client.db().command({ hello: 1 });
  jest.spyOn(database.db, 'command').mockImplementationOnce(() => hello().finally(() => sleep(STALL_MS)));

  const behindMs = await database.request('app', async () => {
    const serverTime = (await hello())['localTime'] as Date;
    return serverTime.getTime() - database.now.getTime();
  });

  expect(behindMs).toBeLessThan(STALL_MS / 2);
});

it("the server's clock is read again after a reply that took 10 ms", () => {
  const clock = new ServerClock();
  clock.observe(new Date(), realTime.monotonicMs() - 10);
  expect(clock.isStale).toBe(true);
});
