/**
 * Provides the one MongoDB server that all spec files of a run share. `jest/runner.mjs` calls this file. It takes the first
 * of three sources, and fails if there is none, so that the specs are never skipped.
 */
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { MongoClient } from 'mongodb';
import { hasMongod, startReplicaSet } from './servers.mjs';

const NO_SERVER =
  'These specs need a MongoDB replica set. Set RATCHET_TEST_MONGODB_URL to the URL of one, or set ' +
  'RATCHET_TEST_MONGODB_IMAGE to an image such as mongo:8.0 (this needs Docker), or put mongod on the PATH.';

/** Sets `RATCHET_TEST_MONGODB_URL` and the prefix of the run's databases. Returns the function that cleans up. */
export async function provideMongoServer() {
  const { RATCHET_TEST_MONGODB_URL: url, RATCHET_TEST_MONGODB_IMAGE: image } = process.env;
  const prefix = `ratchet_test_${randomBytes(4).toString('hex')}_`;
  process.env.RATCHET_TEST_MONGODB_PREFIX = prefix;
  if (url) return () => dropDatabases(url, prefix);
  if (!image && !hasMongod()) throw new Error(NO_SERVER);
  const server = image ? await startContainer(image) : await startReplicaSet();
  process.env.RATCHET_TEST_MONGODB_URL = server.url;
  return () => server.stop();
}

async function startContainer(image) {
  const { GenericContainer, Wait } = await import('testcontainers');
  const container = await new GenericContainer(image)
    .withExposedPorts(27017)
    .withCommand(['--replSet', 'rs', '--bind_ip_all', '--setParameter', 'enableTestCommands=1'])
    .withWaitStrategy(Wait.forLogMessage(/Waiting for connections/))
    .start();
  // The member's own address only works inside the container.
  const url = `mongodb://${container.getHost()}:${container.getMappedPort(27017)}/?directConnection=true`;
  const client = await MongoClient.connect(url);
  try {
    const admin = client.db('admin');
    await admin.command({ replSetInitiate: { _id: 'rs', members: [{ _id: 0, host: '127.0.0.1:27017' }] } });
    while (!(await admin.command({ hello: 1 })).isWritablePrimary) await sleep(50);
  } finally {
    await client.close();
  }
  return { url, stop: () => container.stop() };
}

async function dropDatabases(url, prefix) {
  const client = await MongoClient.connect(url);
  try {
    const filter = { name: { $regex: `^${prefix}` } };
    const { databases } = await client.db().admin().listDatabases({ nameOnly: true, filter });
    await Promise.all(databases.map(({ name }) => client.db(name).dropDatabase()));
  } finally {
    await client.close();
  }
}
