import { once } from 'node:events';
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { type TestingModule } from '@nestjs/testing';
import {
  defineJob,
  defineSignal,
  Job,
  type JobContext,
  JobScheduler,
  RatchetModule,
  Recurring,
} from 'nestjs-ratchet';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { cli } from '../support/terminal.js';
import { Apps } from '../support/module/app.js';
import { borrowDatabase, type MongoTestDatabase } from '../support/mongodb/database.js';
import { describeGroupCommands } from '../support/group-commands.js';
import { expectMissedHeartbeats } from '../support/missed-heartbeats.js';
import { until } from '../support/until.js';

const Charge = defineJob<{ user: string }>('charge', {
  concurrency: { limit: 1, key: ({ user }) => user },
  maxRetries: 0,
});
const Ship = defineJob('ship');
const Hang = defineJob('hang');
const Delivered = defineSignal<{ by: string }>('delivered');

class Shop {
  isDeclining = true;

  @Job(Charge)
  charge(): void {
    if (this.isDeclining) throw new Error('$declined');
  }

  @Job(Ship)
  async ship(_: unknown, ctx: JobContext): Promise<unknown> {
    await ctx.step('pack', () => 1);
    return ctx.waitForSignal('delivery', Delivered, { key: '42' });
  }

  @Job(Hang)
  async hang(_: unknown, { signal }: JobContext): Promise<void> {
    await once(signal, 'abort');
  }

  @Recurring('@yearly', { id: 'report' })
  report(): void {}
}

const apps = new Apps();
let database: MongoTestDatabase;
let app: TestingModule;
let scheduler: JobScheduler;

/** Returns the output of a command that must succeed. */
async function out(line: string): Promise<string> {
  const ran = await cli(database.url, line);
  expect(ran).toMatchObject({ code: 0 });
  return ran.out;
}
const reaches = (id: string, status: string) =>
  until(async () => (await scheduler.get(id))?.status === status);

beforeAll(async () => {
  database = await borrowDatabase();
  const module = RatchetModule.forRoot({
    store: mongoStore({ url: database.url }),
    nodeId: 'web-1',
    heartbeat: { interval: '10m', grace: '1h' },
  });
  app = await apps.boot({ imports: [module], providers: [Shop] });
  scheduler = app.get(JobScheduler);
});

afterAll(async () => {
  await apps.closeAll();
  await database.release();
});

describe('the command line with a MongoDB URL', () => {
  it('shows the status, the schedules, the limits and a diagnosis', async () => {
    expect(await out('status')).toContain(`of database "${database.db.databaseName}" is up to date`);
    expect(await out('schedules')).toContain('report');
    expect(await out('limits')).toContain('charge');
    expect(await out('diagnose')).not.toMatch(/postgres|vacuum|partition/i);
  });

  it('finds a failed job by its error, explains it and redrives it', async () => {
    const { id } = await scheduler.enqueue(Charge, { user: '$ann.b' });
    await reaches(id, 'failed');
    expect(await out('jobs --errors')).toContain('$declined');
    expect(await out(`explain ${id}`)).toContain('$declined');
    app.get(Shop).isDeclining = false;
    await out(`redrive ${id}`);
    await reaches(id, 'succeeded');
    expect(await out('status')).toContain(`Redrove job ${id}`);
  });

  it('shows the steps of a waiting job, and wakes the job with a signal', async () => {
    const job = await scheduler.enqueue(Ship, undefined);
    await reaches(job.id, 'waiting');
    expect(await out(`steps ${job.id}`)).toMatch(/pack[^]*delivery/);
    await out('signal delivered --key 42 --payload {"by":"Ann"}');
    expect(await job.result()).toEqual({ by: 'Ann' });
  });

  it('shows the node of a running job, and warns of two missed heartbeats but not of one', async () => {
    const { id } = await scheduler.enqueue(Hang, undefined);
    await reaches(id, 'running');
    expect(await out('jobs --status running')).toMatch(/NODE[^]*web-1/);
    await expectMissedHeartbeats(database.url, id, (heartbeatAt) =>
      database.db.collection('ratchet.node').updateMany({}, { $set: { heartbeatAt } }),
    );
    await scheduler.cancel(id);
  });

  it('serves the dashboard until it is interrupted', async () => {
    const interruption = new AbortController();
    let printed = '';
    const ran = cli(database.url, 'dashboard --port 0', {
      out: (text) => void (printed += text),
      interruption: () => interruption.signal,
    });
    try {
      await until(() => printed.includes('http://'));
      const page = /http:\S+/.exec(printed)![0];
      for (const route of [
        'series',
        'findings',
        'lanes',
        'nodes',
        'limits',
        'dead-letter',
        'names',
        'jobs',
        'schedules',
      ])
        expect([route, (await fetch(new URL(`api/${route}`, page))).status]).toEqual([route, 200]);
      expect(await (await fetch(new URL('api/jobs', page))).text()).toContain('"name":"ship"');
    } finally {
      interruption.abort();
      await ran;
    }
  });

  it('reports a schema without collections, and creates them with migrate', async () => {
    const before = await cli(database.url, 'status --schema other');
    expect(before).toMatchObject({
      code: 1,
      out: expect.stringContaining('Or did you mean --schema ratchet?'),
    });
    expect(await out('migrate --schema other')).toContain('Applied migration 1');
    expect(await out('status --schema other')).toContain('is up to date');
  });

  it('refuses to print SQL, and names the command that migrates', async () => {
    expect(await cli(database.url, 'sql')).toMatchObject({
      code: 2,
      out: '',
      err: expect.stringContaining('migrate'),
    });
  });

  it('never prints the password of a URL that is invalid or in the wrong place', async () => {
    const runs = [
      await cli('mongodb://ann:s3c#ret@@/shop', 'status'),
      await cli(undefined, 'status mongodb://ann:s3cret@db/shop'),
    ];
    expect(runs.map(({ code }) => code)).toEqual([2, 2]);
    expect(JSON.stringify(runs)).not.toContain('s3c');
  });
});

describeGroupCommands(() => database.url);
