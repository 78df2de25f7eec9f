/**
 * A node with one workflow for each account, which books each event in a transactional step. A job continues after a few events,
 * and ends when it is idle for a moment.
 *
 * argv: as of worker.mjs.
 */
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import pg from 'pg';

const [url, nodeId, options, library] = process.argv.slice(2);
const { defineJob, defineSignal, fromPg, Job, RatchetModule } = await import(library);
const { storeOptions, book } = await (url.startsWith('mongodb') ? connectMongo : connectPostgres)();
const say = (event) => console.log(JSON.stringify({ event }));

const EVENTS_PER_JOB = 10;
const IDLE_MS = 100;
const Account = defineJob('account');
const Posted = defineSignal('posted');

function connectPostgres() {
  const pool = new pg.Pool({ connectionString: url, max: 10 });
  return {
    storeOptions: { connection: url, handlerTransactions: fromPg(pool) },
    book: (client, account, event) =>
      client.query('insert into booking (account, event) values ($1, $2)', [account, event]),
  };
}

async function connectMongo() {
  const { MongoClient } = await import('mongodb');
  const { mongoStore } = await import(new URL('stores/mongodb/index.js', library).href);
  const client = new MongoClient(url);
  const bookings = client.db().collection('booking');
  return {
    storeOptions: { store: mongoStore({ client, url }) },
    book: (session, account, event) =>
      bookings.updateOne({ _id: account }, { $push: { events: event } }, { upsert: true, session }),
  };
}

class Handlers {
  async run(account, ctx) {
    for (let count = 0; count < EVENTS_PER_JOB; count++) {
      const event = await ctx.waitForSignal(`event ${count}`, Posted, { timeout: IDLE_MS });
      if (event === null) return 'idle';
      await ctx.step(`book ${count}`, async (step) => void (await book(step.transaction, account, event)), {
        transactional: true,
      });
    }
    return ctx.continue(account);
  }
}
Job(Account)(Handlers.prototype, 'run', Object.getOwnPropertyDescriptor(Handlers.prototype, 'run'));

class App {}
Module({
  imports: [RatchetModule.forRoot({ ...storeOptions, nodeId, ...JSON.parse(options) })],
  providers: [Handlers],
})(App);
await NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });
say('ready');
