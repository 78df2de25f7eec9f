/** A group of two instances, each with a database on its own shard. They share the app's client, and so its transactions. */
import { type DynamicModule, Module } from '@nestjs/common';
import { MongoClient } from 'mongodb';
import { RatchetModule, type RatchetModuleOptions } from 'nestjs-ratchet';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { Accounts } from './accounts.js';

/** `pick` depends on these names, so they stay the same when a database moves to another shard. */
const INSTANCES = ['jobs0', 'jobs1'];

@Module({})
export class ShardsModule {
  static forRoot(
    client: MongoClient,
    url: string,
    options?: Pick<RatchetModuleOptions, 'heartbeat'>,
  ): DynamicModule {
    return {
      module: ShardsModule,
      imports: INSTANCES.map((name) =>
        RatchetModule.forRoot({
          name,
          group: 'shards',
          store: mongoStore({ client, url, database: `ratchet_sample_${name}` }),
          startup: { onDatabaseDown: 'continue' },
          ...options,
        }),
      ),
      providers: [Accounts, { provide: MongoClient, useValue: client }],
    };
  }
}

/** Does what an administrator does once, before the first start. MongoDB would otherwise choose the shards itself. */
export async function createDatabases(client: MongoClient): Promise<void> {
  const admin = client.db('admin');
  const { shards } = (await admin.command({ listShards: 1 })) as { shards: { _id: string }[] };
  for (const [index, name] of INSTANCES.entries()) {
    const primaryShard = shards[index % shards.length]?._id;
    await admin.command({ enableSharding: `ratchet_sample_${name}`, primaryShard });
  }
  // A transaction that writes to several shards cannot create a collection.
  for (const name of ['bookings', 'statements']) await client.db('ratchet_sample').createCollection(name);
}
