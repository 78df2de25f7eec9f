import 'reflect-metadata';
import { Logger } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { RatchetRuntime } from 'nestjs-ratchet';
import { LanesModule } from './lanes.module.js';

/** A worker process. It runs jobs until it is asked to stop or its parent process exits. */
const [, , databaseUrl = '', nodeId = ''] = process.argv;
Logger.overrideLogger(['fatal', 'error']);
const stopped = new Promise<void>((resolve) => {
  process.once('message', () => resolve());
  process.once('disconnect', () => resolve());
});
const app = await NestFactory.createApplicationContext(LanesModule.for(databaseUrl, nodeId), {
  abortOnError: false,
});
process.send?.('ready');
await stopped;
await app.get(RatchetRuntime).drain();
await app.close();
if (process.connected) process.disconnect?.();
