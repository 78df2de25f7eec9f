/** The old node of dormant-cases.ts. Its arguments are the URLs of the database and of the compiled library, and `declares` if it has the decorator. */
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { isMongoUrl, openAppDatabase } from './app-database.mjs';

const [url, library, declares] = process.argv.slice(2);
const ratchet = await import(library);
const { mongoStore } = isMongoUrl(url) ? await import(new URL('stores/mongodb/index.js', library).href) : {};
const database = await openAppDatabase(url, mongoStore);

class Jobs {
  purge() {}
}
const method = Object.getOwnPropertyDescriptor(Jobs.prototype, 'purge');
ratchet.Job(ratchet.defineJob('purge'))(Jobs.prototype, 'purge', method);
if (declares)
  ratchet.Recurring({ every: '1h' }, { id: 'purge', overlap: 'allow' })(Jobs.prototype, 'purge', method);

class App {}
const options = { ...database.ownConnection(), recurring: { convergence: declares ? '5m' : 1 } };
Module({ imports: [ratchet.RatchetModule.forRoot(options)], providers: [Jobs] })(App);
const app = await NestFactory.createApplicationContext(App, { logger: false });
const { OPEN_STORE } = await import(new URL('nest/ports.js', library).href);
process.on('disconnect', () => process.exit());
process.on('message', async (request) => {
  await (request === 'sweep' ? app.get(OPEN_STORE).schedules.sweep(1) : app.close());
  process.send('done');
});
process.send('ready');
