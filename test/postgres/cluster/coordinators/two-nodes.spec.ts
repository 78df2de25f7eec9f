// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable, Logger } from '@nestjs/common';
import { type TestingModule } from '@nestjs/testing';
import { ClusterCoordinator, defineJob, Job, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { EngineEvents } from '../../../../lib/events/engine-events.js';
import { Apps } from '../../../support/module/app.js';
import { createTestDatabase, type TestDatabase } from '../../../support/database.js';
import { LISTENERS } from './postgres-fixture.js';
import { pollOption } from '../../../support/poll.js';

const Mail = defineJob<{ readonly n: number }>('mail.send', { lane: 'mail' });

@Injectable()
class MailJobs {
  onMail: (n: number) => void = () => {};

  @Job(Mail)
  send({ n }: { n: number }): void {
    this.onMail(n);
  }
}

const apps = new Apps();
let database: TestDatabase;

beforeAll(async () => {
  Logger.overrideLogger(false);
  database = await createTestDatabase();
});
afterEach(() => apps.closeAll());
afterAll(() => database.drop());

const eventsOf = (app: TestingModule): EngineEvents => app.get(EngineEvents, { strict: false });

/** Nothing is found by polling while a test runs. */
function boot(options: object, providers: (typeof MailJobs)[] = []): Promise<TestingModule> {
  const ratchet = RatchetModule.forRoot({ connection: database.url, poll: pollOption('1h'), ...options });
  return apps.boot({ imports: [ratchet], providers });
}

/** A node with the handlers, that listens. */
async function listeningNode(): Promise<TestingModule> {
  const app = await boot({}, [MailJobs]);
  const up = eventsOf(app).next('coordinator', ({ state }) => state === 'up');
  if (app.get(ClusterCoordinator).health().state !== 'connected') await up;
  return app;
}

describe('a job that is enqueued on one node and run by another', () => {
  it('starts after the reconnect if its wakeup was sent while the node was not listening', async () => {
    const runner = await listeningNode();
    const enqueuer = await boot({ worker: false });
    const started = new Promise<void>((resolve) => {
      runner.get(MailJobs).onMail = () => resolve();
    });
    const down = eventsOf(runner).next('coordinator', ({ state }) => state === 'down');
    await database.query(`select pg_terminate_backend(pid) from (${LISTENERS}) as listeners`);
    expect((await down).detail).toMatch(/./);
    await enqueuer.get(JobScheduler).enqueue(Mail, { n: 1 });
    await started;
  });
});
