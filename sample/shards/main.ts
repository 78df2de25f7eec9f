/**
 * The entry point of `npm run sample:shards`. It books three amounts for each of four accounts, and prints which instance
 * ran them. On the cluster of DATABASE_URL, it touches only databases whose names begin with `ratchet_sample`.
 */
import 'reflect-metadata';
import { NestFactory } from '@nestjs/core';
import { MongoClient } from 'mongodb';
import { type JobHandle, RatchetInstances } from 'nestjs-ratchet';
import { Accounts } from './accounts.js';
import { createDatabases, ShardsModule } from './shards.module.js';

const url = process.env['DATABASE_URL']?.trim();
const client = url?.startsWith('mongodb') ? await MongoClient.connect(url) : undefined;
if (!url || !client || (await client.db().command({ hello: 1 }))['msg'] !== 'isdbgrid') {
  console.error('Set DATABASE_URL to the URL of mongos, the router of a sharded MongoDB cluster.');
  process.exit(2);
}

await createDatabases(client);
const app = await NestFactory.createApplicationContext(ShardsModule.forRoot(client, url), {
  logger: ['error', 'warn'],
});
try {
  const accounts = app.get(Accounts);
  await accounts.bookings.deleteMany();
  await accounts.statements.deleteMany();
  const jobs: JobHandle[] = [];
  await client.withSession(async (session) => {
    for (const cents of [100, 200, 300])
      for (const id of ['ada', 'bob', 'cy', 'dee'])
        jobs.push(await session.withTransaction(() => accounts.book(id, cents, session)));
  });
  await Promise.all(jobs.map((job) => job.result()));
  for await (const { _id, lines } of accounts.statements.find().sort('_id'))
    console.log(`${_id} on ${app.get(RatchetInstances).pick('shards', _id).name}: ${lines.join(', ')}`);
} finally {
  await app.close();
  await client.close();
}
