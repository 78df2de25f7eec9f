/**
 * An app without a worker, of any release, that makes one call of `JobScheduler`, says `ready` with the answer, and ends.
 * After an enqueue, the event also has the job's id.
 *
 * argv: as of worker.mjs; the options are `method` and its `parameters`.
 */
import 'reflect-metadata';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';

const [url, , options, library] = process.argv.slice(2);
const { method, parameters } = JSON.parse(options);
const { JobScheduler, RatchetModule } = await import(library);
/** The module options that name the store. */
const storeOptions = url.startsWith('mongodb:')
  ? { store: (await import(new URL('stores/mongodb/index.js', library).href)).mongoStore({ url }) }
  : { connection: url };

class App {}
Module({ imports: [RatchetModule.forRoot({ ...storeOptions, worker: false })] })(App);
const app = await NestFactory.createApplicationContext(App, { logger: ['error', 'warn'] });
const answer = await app.get(JobScheduler)[method](...parameters);
const event = { event: 'ready', pid: process.pid, answer: String(answer), job: answer?.id };
process.stdout.write(`${JSON.stringify(event)}\n`);
await app.close();
