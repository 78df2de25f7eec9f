/** The old node of mixed-cases.ts. Its arguments are the URLs of the database and of the compiled library, and further module options as JSON. */
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { isMongoUrl, openAppDatabase } from './app-database.mjs';
import { defineMixedApp } from './mixed-app.mjs';

const [url, library, more] = process.argv.slice(2);
const ratchet = await import(library);
const { mongoStore } = isMongoUrl(url) ? await import(new URL('stores/mongodb/index.js', library).href) : {};
const database = await openAppDatabase(url, mongoStore);
const { Handlers, options } = defineMixedApp(ratchet, database, 'old');

class App {}
Module({
  imports: [ratchet.RatchetModule.forRoot({ ...options, ...database.ownConnection(), ...JSON.parse(more) })],
  providers: [Handlers],
})(App);
const logger = { log() {}, warn() {}, error: (message) => process.send({ error: String(message) }) };
process.on('disconnect', () => process.exit());
await NestFactory.createApplicationContext(App, { logger }).then(
  () => process.send({ isReady: true }),
  (error) => process.send({ error: String(error) }, () => process.exit(1)),
);
