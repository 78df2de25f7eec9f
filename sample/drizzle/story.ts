/**
 * Starts the app, signs up two customers, and prints what was saved. One of the two sign-ups fails and is rolled back.
 */
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { drizzle } from 'drizzle-orm/node-postgres';
import { fromDrizzle, JobScheduler, RatchetModule, RecurringScheduler } from 'nestjs-ratchet';
import { coordinatorByUrl } from '../coordinator/by-url.js';
import { Customers } from './customers.js';
import { customers, DB, ENGINE_SCHEMA, resetTables } from './database.js';

export async function tellStory(url: string, say: (line: string) => void): Promise<void> {
  const db = drizzle(url);
  db.$client.on('error', ({ message }) => console.warn(message));
  await resetTables(db);

  @Module({
    imports: [
      RatchetModule.forRoot({
        connection: url,
        schema: ENGINE_SCHEMA,
        handlerTransactions: fromDrizzle(db),
        coordinator: coordinatorByUrl(),
      }),
    ],
    providers: [Customers, { provide: DB, useValue: db }],
  })
  class AppModule {}

  const app = await NestFactory.createApplicationContext(AppModule, { logger: ['error'] });
  try {
    const desk = app.get(Customers);
    await desk
      .signUp('Bob', 'declined')
      .catch((error: unknown) => say(`Bob: rolled back (${String(error)})`));
    const job = await desk.signUp('Ada', 'good');
    await job.result();
    say(`Ada: welcomed in execution ${(await app.get(JobScheduler).get(job.id))?.executions ?? 0}`);
    for (const { name, credit } of await db.select().from(customers))
      say(`customer ${name}, credit ${credit}`);
    for await (const { id } of app.get(RecurringScheduler).listAll()) say(`schedule ${id}`);
  } finally {
    await app.close();
    await db.$client.end();
  }
}
