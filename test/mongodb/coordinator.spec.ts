import { execFileSync } from 'node:child_process';
import { afterEach, describe, expect, it } from '@jest/globals';
import { MongoClient, type MongoClientOptions } from 'mongodb';
import { describeCoordinatorContract } from 'nestjs-ratchet/testing';
import { LISTEN_TIMING } from '../../lib/cluster/coordinators/connection-health.js';
import { standaloneContext } from '../../lib/store/standalone-context.js';
import { MongoCoordinator } from '../../lib/stores/mongodb/cluster/mongo-coordinator.js';
import { COLLECTIONS } from '../../lib/stores/mongodb/collections.js';
import { Database } from '../../lib/stores/mongodb/database.js';
import { ContractParty } from '../../lib/testing/contract/coordinator/subject.js';
import { createFlakyNetwork } from '../support/flaky-network.js';
import { changeUrl, databaseName, serverUrl } from '../support/mongodb/database.js';
import { startReplicaSet } from '../support/mongodb/servers.mjs';
import { until } from '../support/until.js';

const TIMING = { ...LISTEN_TIMING, lastRetryMs: 200 };
const FLOOD = `const client = new (require('mongodb').MongoClient)(process.argv[1]);
  const flood = Array.from({ length: 60 }, () => ({ padding: 'x'.repeat(60_000) }));
  const wakeups = client.db().collection('ratchet.wakeup');
  wakeups.insertOne({}).then(() => wakeups.insertMany(flood)).then(() => client.close());`;
const toEnd: (() => Promise<unknown>)[] = [];
let databases = 0;

afterEach(async () => {
  for (const end of toEnd.splice(0).reverse()) await end();
});

function coordinatorOn(client: MongoClient, timing = TIMING): MongoCoordinator {
  const link = { client, isApps: true, databaseName: undefined, url: undefined };
  return new MongoCoordinator(new Database(link, standaloneContext()), Promise.resolve(), timing);
}

/** Returns the URL of a new database that has only an empty collection of wakeups. */
async function createDatabase(server = serverUrl()): Promise<string> {
  const url = changeUrl(server, { database: databaseName(`wakeups${(databases += 1)}`) });
  const client = await MongoClient.connect(url);
  await client.db().createCollection('ratchet.wakeup', COLLECTIONS.wakeup.options);
  await client.close();
  return url;
}

/** Only this proxy leads to the server, because the driver does not look for other members. */
async function proxyTo(url: string) {
  const client = await MongoClient.connect(url);
  const { primary } = await client.db().command({ hello: 1 });
  await client.close();
  return createFlakyNetwork(changeUrl(url, { hosts: primary as string, directConnection: 'true' }));
}

function open(url: string, options: MongoClientOptions = {}, timing = TIMING) {
  const client = new MongoClient(url, { minHeartbeatFrequencyMS: 50, ...options });
  const party = new ContractParty('node', coordinatorOn(client, timing));
  toEnd.push(() => party.coordinator.close().then(() => client.close()));
  return Object.assign(party, { client });
}

const reaches = (party: ContractParty, state: string) =>
  until(() => party.coordinator.health().state === state);

async function delivers(from: ContractParty, to: ContractParty, lane: string): Promise<void> {
  await until(() => {
    from.wake(lane);
    return to.hasReceived(lane);
  });
}

describeCoordinatorContract(
  'MongoCoordinator',
  async () => {
    const network = await proxyTo(await createDatabase());
    const client = await MongoClient.connect(network.url, { minHeartbeatFrequencyMS: 50 });
    return {
      create: () => coordinatorOn(client),
      cutTransport: () => network.refuse(),
      restoreTransport: () => network.restore(),
      close: () => client.close().then(() => network.close()),
    };
  },
  { canBeCut: true },
);

describe('the coordinator of the MongoDB store', () => {
  it('listens on an empty collection at once, and a later node gets no earlier message', async () => {
    const url = await createDatabase();
    const [first, second] = [open(url), open(url)];
    await delivers(first, second, 'early');
    await delivers(first, second, 'flushed');
    const late = open(url);
    await delivers(first, late, 'late');
    await Promise.all([reaches(first, 'connected'), reaches(second, 'connected')]);
    expect([late.hasReceived('early'), first.catchUps, second.catchUps]).toEqual([false, 1, 1]);
  });

  it('catches up and listens again after newer messages have overrun its cursor', async () => {
    const url = await createDatabase();
    const [sender, listener] = [open(url), open(url)];
    await reaches(listener, 'connected');
    // The listener cannot read while this process waits for the other one.
    execFileSync(process.execPath, ['-e', FLOOD, url]);
    await until(() => listener.catchUps > 1);
    await delivers(sender, listener, 'after');
    expect(listener.coordinator.health().state).toBe('connected');
  });

  it('reports a connection that has gone silent, and catches up when it is back', async () => {
    const network = await proxyTo(await createDatabase());
    toEnd.push(() => network.close());
    const listener = open(network.url, {}, { ...TIMING, probeEveryMs: 100, replyMs: 1_000 });
    await reaches(listener, 'connected');
    network.swallow();
    await reaches(listener, 'down');
    const { catchUps } = listener;
    network.restore();
    await reaches(listener, 'connected');
    expect(listener.catchUps).toBeGreaterThan(catchUps);
  });

  it("reports a lost connection as soon as the driver clears the pool of its cursor's server", async () => {
    const listener = open(await createDatabase());
    await reaches(listener, 'connected');
    const { primary } = await listener.client.db().command({ hello: 1 });
    const { catchUps } = listener;
    listener.client.emit('connectionPoolCleared', { address: primary as string } as never);
    await until(() => listener.catchUps > catchUps);
  });

  it('keeps its cursor while it is idle for longer than the socketTimeoutMS of the client', async () => {
    const listener = open(await createDatabase(), { socketTimeoutMS: 2_000, monitorCommands: true });
    let waits = 0;
    await reaches(listener, 'connected');
    listener.client.on('commandSucceeded', ({ commandName }) => (waits += Number(commandName === 'getMore')));
    await until(() => waits >= 3);
    expect(listener.catchUps).toBe(1);
  });

  it('with maxPoolSize 1, logs a warning instead of listening, and still sends wakeups', async () => {
    const url = await createDatabase();
    const small = open(url, { maxPoolSize: 1 });
    await delivers(small, open(url), 'sent');
    expect(small.coordinator.health()).toMatchObject({
      state: 'down',
      detail: expect.stringContaining('maxPoolSize'),
    });
  });

  it('leaves one connection of a shared client to the app, and does not count a closed instance', async () => {
    const first = open(await createDatabase(), { maxPoolSize: 2 });
    const openBeside = (): ContractParty => {
      const party = new ContractParty('other', coordinatorOn(first.client));
      toEnd.push(() => party.coordinator.close());
      return party;
    };
    await reaches(first, 'connected');
    const second = openBeside();
    await delivers(second, first, 'sent');
    expect(second.coordinator.health()).toMatchObject({
      state: 'down',
      detail: expect.stringContaining('maxPoolSize is 2'),
    });
    await first.coordinator.close();
    await reaches(openBeside(), 'connected');
  });

  it('restores the cap after many messages if no worker listens', async () => {
    const { client, coordinator } = open(await createDatabase(), { maxPoolSize: 1 });
    const wakeups = client.db().collection('ratchet.wakeup');
    await wakeups.drop();
    await (coordinator as MongoCoordinator)['broadcast'](Array.from({ length: 1_000 }, () => 'hello'));
    expect(await wakeups.isCapped()).toBe(true);
  });

  it('restores the cap of a collection that was dropped, and listens again', async () => {
    const url = await createDatabase();
    const [sender, listener] = [open(url), open(url)];
    await Promise.all([reaches(sender, 'connected'), reaches(listener, 'connected')]);
    const wakeups = sender.client.db().collection('ratchet.wakeup');
    await wakeups.drop();
    await delivers(sender, listener, 'after');
    expect(await wakeups.options()).toMatchObject({ ...COLLECTIONS.wakeup.options });
  });

  it('delivers wakeups again after the primary was killed and another member was elected', async () => {
    const servers = await startReplicaSet({ members: 3, electionTimeoutMs: 1_000 });
    toEnd.push(() => servers.stop());
    const url = await createDatabase(servers.url);
    const [sender, listener] = [open(url), open(url)];
    await delivers(sender, listener, 'before');
    // A wakeup can arrive before the first catch-up, which must not pass for the catch-up after the election.
    await reaches(listener, 'connected');
    const { catchUps } = listener;
    await (await servers.primary()).kill();
    await delivers(sender, listener, 'after');
    await until(() => listener.catchUps > catchUps);
    expect(listener.coordinator.health().state).toBe('connected');
  }, 120_000);
});
