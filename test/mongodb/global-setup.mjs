/** Prepares `npm run test:mongodb`: it provides a MongoDB server, and makes it the store of the behaviour specs. No PostgreSQL is started. */
import { provideMongoServer } from '../support/mongodb/run-server.mjs';
import { packPeers } from '../support/packed-peers.mjs';

export default async function setup() {
  packPeers();
  await import('../../tools/build-page.mjs');
  process.env.RATCHET_TEST_STORE = 'mongodb';
  globalThis.__RATCHET_STOP_MONGODB__ = await provideMongoServer();
}
