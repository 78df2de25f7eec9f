/**
 * The entry point of `npm run sample:mongodb`, an app on `@nestjs/mongoose`. It signs up two customers, of whom one is
 * rolled back, and prints what was saved. On the server of DATABASE_URL, it touches only the database `ratchet_sample`.
 */
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { getConnectionToken, MongooseModule } from '@nestjs/mongoose';
import type { Connection } from 'mongoose';
import { JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { Customer, Customers, CustomerSchema } from './customers.js';

const url = process.env['DATABASE_URL']?.trim();
if (!url?.startsWith('mongodb')) {
  console.error(
    'Set DATABASE_URL to the URL of a MongoDB replica set. docs/mongodb.md shows how to start one.',
  );
  process.exit(2);
}

@Module({
  imports: [
    MongooseModule.forRoot(url, { dbName: 'ratchet_sample' }),
    MongooseModule.forFeature([{ name: Customer.name, schema: CustomerSchema }]),
    RatchetModule.forRootAsync({
      inject: [getConnectionToken()],
      useFactory: (client: Connection) => ({ store: mongoStore({ client, url }) }),
    }),
  ],
  providers: [Customers],
})
class AppModule {}

const app = await NestFactory.createApplicationContext(AppModule, { logger: ['error', 'warn'] });
try {
  const customers = app.get(Customers);
  await customers.model.init();
  await customers.model.deleteMany();
  await customers
    .signUp('Bob', 'declined')
    .catch((error: unknown) => console.log(`Bob: rolled back (${String(error)})`));
  const job = await customers.signUp('Ada', 'good');
  await job.result();
  console.log(`Ada: welcomed in execution ${(await app.get(JobScheduler).get(job.id))?.executions ?? 0}`);
  for (const { name, credit } of await customers.model.find())
    console.log(`customer ${name}, credit ${credit}`);
} finally {
  await app.close();
}
