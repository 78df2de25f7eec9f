/** One app runs two instances on two PostgreSQL servers. The server of the named instance crashes under load. */
import { afterAll, beforeAll, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { Test, type TestingModule } from '@nestjs/testing';
import { defineJob, Job, type JobScheduler, RatchetInstances, RatchetModule } from 'nestjs-ratchet';
import { createTestDatabase, type TestDatabase } from '../support/database.js';
import { deferred } from '../support/engine-node.js';
import { createMigratedDatabase } from '../support/migrated-database.js';
import { OwnServer } from './own-server.js';

const Mail = defineJob<number, number>('mail', { maxRetries: 0 });
const Charge = defineJob<number, number>('charge', { instance: 'billing', maxRetries: 0 });
const CHARGES = 40;
const MAILS_PER_PHASE = 50;
/** A mail takes milliseconds. A mail that waited for the other server would take much longer than this. */
const MAX_MAIL_MS = 3_000;

const mailsRun: number[] = [];
const charging = deferred();
const crashed = deferred();

@Injectable()
class Jobs {
  @Job(Mail)
  mail(n: number): number {
    mailsRun.push(n);
    return n;
  }

  /** The handlers end during the outage, so the instance keeps trying to record their outcomes. */
  @Job(Charge)
  async charge(n: number): Promise<number> {
    charging.resolve();
    await crashed.promise;
    return n;
  }
}

const billingServer = new OwnServer();
const apps: TestingModule[] = [];
let main: TestDatabase;
let billing: TestDatabase;

beforeAll(async () => {
  main = await createMigratedDatabase();
  await billingServer.open();
  billing = await createTestDatabase();
}, 60_000);

afterAll(async () => {
  crashed.resolve();
  await Promise.all(apps.map((app) => app.close()));
  await billing.drop().finally(() => billingServer.close());
  await main.drop();
}, 60_000);

async function boot(): Promise<RatchetInstances> {
  const app = await Test.createTestingModule({
    imports: [
      RatchetModule.forRoot({ connection: main.url }),
      RatchetModule.forRoot({ name: 'billing', connection: billing.url }),
    ],
    providers: [Jobs],
  }).compile();
  apps.push(app);
  app.useLogger(false);
  await app.init();
  return app.get(RatchetInstances);
}

const upTo = (count: number): number[] => Array.from({ length: count }, (_, n) => n);

async function sendMails(scheduler: JobScheduler): Promise<void> {
  const first = mailsRun.length;
  for (let n = first; n < first + MAILS_PER_PHASE; n++) {
    const began = performance.now();
    expect(await (await scheduler.enqueue(Mail, n)).result()).toBe(n);
    expect(performance.now() - began).toBeLessThan(MAX_MAIL_MS);
  }
}

it('the default instance keeps working while the server of a named instance is down, and that instance loses no job', async () => {
  expect(new URL(billing.url).port).not.toBe(new URL(main.url).port);
  const first = await boot();
  const troubles: string[] = [];
  for (const name of ['job.lost', 'job.failed', 'job.released'] as const)
    first.on(name, (event) => {
      if (event.instance === undefined) troubles.push(name);
    });
  const charges = await Promise.all(
    upTo(CHARGES).map((n) => first.get('billing').scheduler.enqueue(Charge, n)),
  );
  await charging.promise;

  await Promise.all([sendMails(first.get().scheduler), billingServer.stop('immediate')]);
  crashed.resolve();
  await expect(first.get('billing').scheduler.enqueue(Charge, -1)).rejects.toThrow();
  await sendMails(first.get().scheduler);
  const second = await boot();
  await sendMails(second.get().scheduler);

  await billingServer.start();
  expect(await Promise.all(charges.map((charge) => charge.result()))).toEqual(upTo(CHARGES));
  expect(mailsRun).toEqual(upTo(3 * MAILS_PER_PHASE));
  expect(troubles).toEqual([]);
}, 120_000);
