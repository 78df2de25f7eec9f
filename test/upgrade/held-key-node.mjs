/** The old node of held-key-cases.ts. Its arguments are the URLs of the database and of the compiled library. */
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { isMongoUrl, ownConnection } from './app-database.mjs';

const WEEK_MS = 7 * 86_400_000;
const [url, library] = process.argv.slice(2);
const ratchet = await import(library);
const { mongoStore } = isMongoUrl(url) ? await import(new URL('stores/mongodb/index.js', library).href) : {};
const Charge = ratchet.defineJob('charge');

class Jobs {
  charge() {}
}
ratchet.Job(Charge)(Jobs.prototype, 'charge', Object.getOwnPropertyDescriptor(Jobs.prototype, 'charge'));

class App {}
Module({ imports: [ratchet.RatchetModule.forRoot(ownConnection(url, mongoStore))], providers: [Jobs] })(App);
const app = await NestFactory.createApplicationContext(App, { logger: false });
const { OPEN_STORE } = await import(new URL('nest/ports.js', library).href);

async function answer(request) {
  if (request === 'retain')
    return app
      .get(OPEN_STORE)
      .jobs.retain({ historyMs: WEEK_MS, executionMs: WEEK_MS, deadLetterMs: WEEK_MS });
  const { id, created } = await app.get(ratchet.JobScheduler).enqueue(Charge, undefined, request);
  return { id, created };
}
process.on('disconnect', () => process.exit());
process.on('message', async (request) => process.send(await answer(request)));
process.send('ready');
