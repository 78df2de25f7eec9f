/** Starts the workers and the clients of the specs about encryption, and reports what the workers' handlers received. */
import { afterEach } from '@jest/globals';
import { type INestApplicationContext, Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { defineJob, defineSignal, type EncryptionOptions, RatchetModule } from 'nestjs-ratchet';
import { pollOption } from '../support/poll.js';
import { begun, type ChaosFixture, SOON } from './chaos-fixture.js';
import type { WorkerProcess } from './worker-process.js';

/** These definitions match the handlers of encryption-worker.mjs. */
export const Echo = defineJob<string>('secret.echo', { maxRetries: 0 });
export const Steps = defineJob<string>('secret.steps', { maxRetries: 0 });
export const Waiting = defineJob<string>('secret.waiting', { maxRetries: 0 });
export const Failing = defineJob<string>('secret.failing', { maxRetries: 0 });
export const Go = defineSignal<string>('secret.go');

/** Matches an envelope, and the placeholder for a value that a process cannot decrypt. */
export const CIPHERTEXT = /ratchet\.enc|\[encrypted/;

/** Registers its own hook. Create the fleet in a `describe` inside the fixture's scope, so that its clients close first. */
export class EncryptedFleet {
  readonly #clients: INestApplicationContext[] = [];

  constructor(private readonly chaos: ChaosFixture) {
    afterEach(async () => {
      for (const client of this.#clients.splice(0)) await client.close();
    });
  }

  start(nodeId: string, options: object, library?: string): WorkerProcess {
    const all = { ...SOON, poll: pollOption('100ms'), ...options };
    return this.chaos.start(all, nodeId, { script: './encryption-worker.mjs', ...(library && { library }) });
  }

  /** Boots an app without a worker in this process. */
  async client(encryption: EncryptionOptions | undefined): Promise<INestApplicationContext> {
    const connection = this.chaos.database.url;
    @Module({ imports: [RatchetModule.forRoot({ connection, worker: false, encryption })] })
    class Client {}
    const client = await NestFactory.createApplicationContext(Client, { logger: false, abortOnError: false });
    this.#clients.push(client);
    return client;
  }
}

/** Returns the values of each call of a handler, as JSON. */
export function receivedBy(...workers: readonly WorkerProcess[]): string[] {
  return workers.flatMap(({ events }) => events.filter(begun()).map(({ answer }) => answer ?? ''));
}
