/** A MongoDB replica set as the store of a chaos test. Each test gets a new database on it, and one on PostgreSQL for the checkers. */
import { MongoClient } from 'mongodb';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { standaloneContext } from '../../../lib/store/standalone-context.js';
import { linkClient } from '../../../lib/stores/mongodb/client.js';
import { Database } from '../../../lib/stores/mongodb/database.js';
import { type ChaosApp, type ChaosStore } from '../../chaos/chaos-store.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { type FlakyNetwork } from '../../support/flaky-network.js';
import { changeUrl } from '../../support/mongodb/database.js';
import { type MongoServers } from '../../support/mongodb/servers.mjs';
import { HistoryCopy } from './history-copy.js';
import { createReplicaSetProxy } from './replica-set-proxy.js';

/** Each pattern matches the BSON of a command. */
export const REQUESTS = {
  claim: /update\0[^]*\$set\0[^]*claimToken\0[^]*\$(?:inc|add)\0[^]*claimSeq\0/,
  outcome: /update\0[^]*\$unset\0[^]*bucketId\0/,
  'write of steps': /update\0[^]*stepLog\0/,
  'load of steps': /find\0[^]*movedEntries\0/,
  commit: /commitTransaction\0/,
  'write in a transaction': /isCommitted\0[^]*autocommit\0/,
  'write of waits': /update\0[^]*\$set\0[^]*branches\0/,
  wake: /update\0[^]*branches\.topic\0/,
  'write of a batch': /(?:update|insert|findAndModify)\0[^]{4}ratchet\.batch\0/,
  'read of signals': /(?:find|aggregate)\0[^]{4}ratchet\.signal\0/,
};

export class MongoChaosStore implements ChaosStore {
  readonly stepRequests = REQUESTS;
  readonly elections = {
    'step-downs': async (): Promise<void> => {
      await this.replicaSet.stepDown();
    },
    'killed primaries': (): Promise<void> => this.#killPrimary(),
  };
  url = '';
  #store!: Database;
  #checkers!: TestDatabase;
  #history!: HistoryCopy;

  constructor(private readonly servers: () => MongoServers) {}

  get replicaSet(): MongoServers {
    return this.servers();
  }

  get options(): ChaosStore['options'] {
    return { store: mongoStore({ url: this.url }) };
  }

  /** The number of claims that arrived after their bucket was taken over, up to the last `publishHistory`. */
  get lateClaims(): number {
    return this.#history.lateClaims;
  }

  async open(): Promise<TestDatabase> {
    await this.replicaSet.heal();
    this.#checkers = await createTestDatabase();
    // The store must use the concern `majority` although the URL asks for less.
    this.url = changeUrl(this.replicaSet.url, { database: this.#checkers.name, w: '1' });
    const context = standaloneContext();
    const link = await linkClient({ url: this.url }, context);
    await (await mongoStore({ client: link.client }).connect(context)).migrations?.migrate();
    this.#store = new Database(link, context);
    await this.#store.db.createCollection('app.effect');
    this.#history = await HistoryCopy.start(this.#store, this.#checkers);
    return this.#checkers;
  }

  async connectApp(): Promise<ChaosApp> {
    // The app commits its own transactions, so their write concern is the app's choice.
    const client = await MongoClient.connect(changeUrl(this.url, { w: 'majority' }));
    return {
      options: { store: mongoStore({ client }) },
      transaction: (work) => client.withSession((session) => session.withTransaction(work)),
      close: () => client.close(),
    };
  }

  async countLive(): Promise<Map<string, number>> {
    const stages = [{ $match: { endedAt: { $exists: false } } }, { $sortByCount: '$name' }];
    const names = await this.#store.jobs
      .aggregate<{ _id: string; count: number }>(stages, { readConcern: { level: 'snapshot' } })
      .toArray();
    return new Map(names.map(({ _id, count }) => [_id, count]));
  }

  /** Counts the jobs that the primary has, even if no other member has them. */
  countOnPrimary(filter: Parameters<Database['jobs']['countDocuments']>[0]): Promise<number> {
    return this.#store.jobs.countDocuments(filter, { readConcern: { level: 'local' } });
  }

  /** Returns the stored owner of a lease, which contains the id of its node. */
  async leaseHolder(_id: string): Promise<string> {
    const leases = this.#store.db.collection<{ _id: string; owner: string }>('ratchet.lease');
    return (await leases.findOne({ _id }))!.owner;
  }

  publishHistory(): Promise<void> {
    return this.#history.update();
  }

  createRoad(): Promise<FlakyNetwork> {
    const hosts = this.replicaSet.members.map(({ host }) => host);
    return createReplicaSetProxy(this.url, hosts);
  }

  /** The MongoDB database is left to the end of the replica set. */
  async close(): Promise<void> {
    await this.#store.client.close();
    await this.#checkers.drop();
  }

  /** The member stays down until the next kill or the next test, because a restart takes seconds. */
  async #killPrimary(): Promise<void> {
    await this.replicaSet.heal();
    const primary = await this.replicaSet.primary();
    // Without a checkpoint, the restart would replay up to a minute of writes.
    await primary.command({ fsync: 1 });
    await primary.kill();
    await this.replicaSet.primary();
  }
}
