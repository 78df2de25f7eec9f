import 'reflect-metadata';
import { Logger } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { RatchetRuntime } from 'nestjs-ratchet';
import { TickModule } from './tick.module.js';

/** One of the three worker processes. It runs jobs until it is asked to stop or its parent process exits. */
const [, , databaseUrl = '', nodeId = ''] = process.argv;
Logger.overrideLogger(['fatal', 'error']);
const stopped = new Promise<void>((resolve) => {
  process.once('message', () => resolve());
  process.once('disconnect', () => resolve());
});
const app = await NestFactory.createApplicationContext(TickModule.for(databaseUrl, nodeId), {
  abortOnError: false,
});
await stopped;
await app.get(RatchetRuntime).drain();
await app.close();
if (process.connected) process.disconnect?.();
