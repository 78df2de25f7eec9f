import { AsyncLocalStorage } from 'node:async_hooks';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { afterAll, describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  defineLimit,
  type JobContext,
  type JobContextOptions,
  type JobDefinition,
  Recurring,
  RecurringScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { cli } from '../../support/terminal.js';
import { TEST_STORE } from '../../support/test-store.js';
import { testKey } from '../../support/encryption-key.js';
import { Answered, bootFlow, hasLeft } from '../steps/support.js';

const Report = defineJob<unknown>('report', { lane: 'reports', priority: 'high', version: 3 });
const storage = new AsyncLocalStorage<unknown>();
const context: JobContextOptions = {
  tenant: 'org',
  capture: () => storage.getStore(),
  run: (saved, _, next) => storage.run(saved, next),
};
const encryption = { keys: { first: testKey() } };
const apps = new HandlerApps();
const folder = mkdtempSync(join(tmpdir(), 'ratchet-enqueue-'));
let files = 0;

afterAll(() => rmSync(folder, { recursive: true }));

function file(content: string | Buffer): string {
  const path = join(folder, `${(files += 1)}.mjs`);
  writeFileSync(path, content);
  return path;
}

const config = (options: object) => `--config ${file(`export default ${JSON.stringify(options)}`)}`;
const url = () => (apps.testStore as unknown as { database: { url: string } }).database.url;
const saying = (words: string) => expect.stringContaining(words);

async function done(line: string): Promise<{ jobId: string; err: string }> {
  const ran = await cli(url(), `${line} --json`);
  expect(ran.code && ran.err).toBe(0);
  return { ...(JSON.parse(ran.out) as { jobId: string }), err: ran.err };
}

async function fails(line: string, code: number, words: string): Promise<void> {
  expect(await cli(url(), line)).toEqual({ code, out: '', err: saying(words) });
}

/** The worker polls so rarely that a result arrives in time only after a wakeup. */
async function boot(options: Options = {}, definition: JobDefinition = Report) {
  const echo = (payload: unknown) => ({ payload, context: storage.getStore() });
  const poll = { burst: '1m', min: '1m', max: '1m' } as const;
  const { app, scheduler } = await apps.boot({ echo: [definition, echo] }, { poll, ...options });
  const jobOf = async (line: string) => scheduler.get((await done(line)).jobId);
  const resultOf = async (line: string) =>
    scheduler.handle((await done(line)).jobId).result({ timeout: '25s' });
  return { app, scheduler, jobOf, resultOf };
}

describe('a command with the flags that its preview has printed', () => {
  if (TEST_STORE === 'memory') return;

  async function confirmationOf(line: string): Promise<string> {
    const { code, out } = await cli(url(), line);
    expect(code).toBe(5);
    return `${line} ${/--yes --seen \S+/.exec(out)![0]}`;
  }

  it('leaves out a job that was redriven and has succeeded, and says so', async () => {
    let isBroken = true;
    const run = () => {
      if (isBroken) throw new UnrecoverableError('broken');
    };
    const { scheduler } = await apps.boot({ run: [Report, run] });
    const [first, second] = [await scheduler.enqueue(Report, 1), await scheduler.enqueue(Report, 2)];
    await Promise.allSettled([first.result(), second.result()]);
    const confirmation = await confirmationOf(`discard ${first.id} ${second.id} --ended-until 2999-01-01`);
    isBroken = false;
    await scheduler.redrive(first.id);
    await scheduler.handle(first.id).result();

    expect((await cli(url(), confirmation)).out).toMatch(
      /^Discarded 1 job .* Left out 1 job that has changed/,
    );
    expect((await scheduler.find({})).jobs).toMatchObject([{ id: first.id, status: 'succeeded' }]);
  });

  it('skips a new job, and changes nothing if an older job has begun to match', async () => {
    const { scheduler } = await apps.boot({}, { worker: false });
    const paused = await scheduler.enqueue(Report, 1);
    await scheduler.enqueue(Report, 2);
    await scheduler.pause(paused.id);
    const confirmation = await confirmationOf('cancel --status pending');
    await scheduler.resume(paused.id);
    await scheduler.enqueue(Report, 3);

    await fails(confirmation, 4, 'The preview counted 1 job, but the action would now change 2.');
    await scheduler.pause(paused.id);
    await done(confirmation);
    expect((await scheduler.find({ status: 'canceled' })).jobs).toMatchObject([{ payload: 2 }]);
  });

  it('discards a child that its failed parent needs for a repair only with --yes', async () => {
    const Parent = defineJob<null>('parent');
    const { scheduler } = await apps.boot({
      parent: [Parent, (_: null, ctx: JobContext) => ctx.all('reports', Report, [1])],
      child: [Report, () => Promise.reject(new UnrecoverableError('broken'))],
    });
    await expect((await scheduler.enqueue(Parent, null)).result()).rejects.toThrow('BATCH_FAILED');
    const { id } = (await scheduler.find({ name: Report })).jobs[0]!;

    expect(await cli(url(), `discard ${id}`)).toMatchObject({
      code: 5,
      out: saying('no redrive can repair'),
    });
    expect(await done(`discard ${id} --yes`)).toMatchObject({ changed: 1 });
  });

  it('rejects a value of --seen that no preview has printed', async () => {
    await fails('cancel --status pending --yes --seen 3', 2, 'the value that the preview has printed');
  });
});

describe('the command discard', () => {
  // The command line needs the URL of a database.
  if (TEST_STORE === 'memory') return;

  it.each(['pending', 'canceled'])(
    'warns that --tag may miss a %s job that no node has seen',
    async (status) => {
      const { scheduler } = await apps.boot({}, { worker: false });
      const { id } = await scheduler.enqueueNamed('import');
      if (status === 'canceled') await scheduler.cancel(id);
      expect((await done('discard --tag user:7 --yes')).err).toContain(`such as ${id}`);
      expect((await done('discard --tag user:7 --name export --yes')).err).toBe('');
    },
  );
});

describe('the command enqueue', () => {
  it.each([
    ['enqueue', 'Specify the name'],
    ['enqueue daily#recurring', '"trigger"'],
    ['enqueue report --run-at 2h', 'use --delay'],
    ['enqueue report --run-at 2099-02-30', 'use --delay'],
    ['enqueue report --delay 10', '--delay must be'],
    ['enqueue report --delay 1m --run-at 2099-01-01', 'cannot be combined'],
    ['enqueue report --version 2', '--payload-version?'],
  ])('rejects "%s" without a database', async (line, words) => {
    expect(await cli(undefined, line)).toMatchObject({ code: 2, err: saying(words) });
  });

  // The command line needs the URL of a database.
  if (TEST_STORE === 'memory') return;

  it('uses the settings of the live handler, wakes the worker, and records no payload', async () => {
    const { scheduler, resultOf } = await boot();
    expect(await resultOf('enqueue report --payload {"to":"zebra"}')).toEqual({ payload: { to: 'zebra' } });
    expect((await scheduler.find({})).jobs).toMatchObject([
      { lane: 'reports', priority: 'high', version: 3 },
    ]);
    const status = await done('status');
    expect(status).toMatchObject({ actions: [{ kind: 'enqueue', sentence: saying('lane "reports"') }] });
    expect(JSON.stringify(status)).not.toContain('zebra');
  });

  it('prefers a flag to the overrides, and the overrides to the live handler, also for a named instance', async () => {
    const { jobOf } = await boot();
    const overrides = { jobs: { report: { priority: 'low', rateLimit: { max: '2' } } } };
    const line = `enqueue report ${config({ overrides })}`;
    expect(await jobOf(line)).toMatchObject({ lane: 'reports', priority: 'low' });
    expect(
      await jobOf(
        `${line} --priority critical --payload-version 2 --tag a,b --run-at 2099-01-01 --order-key 7`,
      ),
    ).toMatchObject({
      priority: 'critical',
      version: 2,
      tags: ['a', 'b'],
      scheduledAt: new Date('2099-01-01'),
    });
    const named = config({ instances: { billing: { connection: url(), overrides } } });
    expect(await jobOf(`enqueue report ${named}`)).toMatchObject({ priority: 'low' });
  });

  it('needs --yes for a name, lane or version that no live node runs', async () => {
    const { scheduler } = await boot();
    await fails('enqueue reprot', 4, 'Did you mean "report"?');
    await fails('enqueue report --lane reprots', 4, 'lane "reprots"');
    await fails('enqueue report --payload-version 4', 4, 'version 4');
    expect(await scheduler.count({})).toBe(0);
    expect(await done('enqueue __proto__ --yes')).toMatchObject({ changed: 1, err: saying('--lane unless') });
  });

  it('asks for a setting on which the live nodes disagree', async () => {
    await boot();
    await boot({}, defineJob('report', { lane: 'reports', priority: 'high', version: 4 }));
    await fails('enqueue report --yes', 4, 'Pass --payload-version');
    await done('enqueue report --payload-version 4');
  });

  it('reads a payload from a file or stdin, and rejects a payload that would not arrive unchanged', async () => {
    const { resultOf } = await boot();
    const line = 'enqueue report --payload-file';
    expect(await resultOf(`${line} ${file('\ufeff"é"\r\n')}`)).toEqual({ payload: 'é' });
    const stdin = jest
      .spyOn(process, 'stdin', 'get')
      .mockReturnValue(Readable.from([Buffer.from('7')]) as never);
    expect(await resultOf(`${line} -`).finally(() => stdin.mockRestore())).toEqual({ payload: 7 });
    const ofPowerShell = Buffer.from('\ufeff{\r\n    "to":  "é"\r\n}\r\n', 'utf16le');
    for (const bytes of [ofPowerShell, Buffer.from(ofPowerShell).swap16()])
      expect(await resultOf(`${line} ${file(bytes)}`)).toEqual({ payload: { to: 'é' } });
    await fails(`${line} ${file('{\r\n  "a": 1,\r\n  "b": oops\r\n}')}`, 2, 'valid JSON');
    await fails('enqueue report --payload {a:1}', 2, 'valid JSON');
    await fails('enqueue report --payload {a:1}', 2, 'pass --payload-file');
    await fails('enqueue report --payload 1234567890123456789', 2, 'as a string');
    await fails(`${line} ${file('')}`, 2, 'valid JSON');
    await fails(`${line} ${file(Buffer.from('"é"', 'latin1'))}`, 2, 'utf-8');
    await fails(`${line} ${folder}/none`, 2, 'ENOENT');
    await fails(`${line} {"to":"zebra"}`, 2, 'looks like JSON. Use --payload.');
    const large = `${line} ${file(`"${'x'.repeat(1e6)}"`)} --delay 1h`;
    await fails(large, 2, 'limit of 1000000 bytes');
    await done(`${large} ${config({ limits: { payloadBytes: 2e6 } })}`);
  });

  it('names the encoding of a --config file that PowerShell has written, and does not skip its instances', async () => {
    const path = file(Buffer.from('\ufeffexport const instances = {};', 'utf16le'));
    await fails(`migrate --config ${path}`, 2, 'Save it as UTF-8');
  });

  it('says that no job was created if a key is taken', async () => {
    const { scheduler } = await boot();
    const { jobId } = await done('enqueue report --delay 1h --idempotency-key a --business-key b');
    const sentence = saying('No job was created');
    expect(await done('enqueue report --idempotency-key a')).toMatchObject({ jobId, changed: 0, sentence });
    await fails('enqueue report --business-key b', 4, 'No job was created');
    await fails('enqueue other --yes --idempotency-key a', 4, 'No job was created');
    expect(await scheduler.count({})).toBe(1);
  });

  it('replaces the holder of a business key with --on-conflict', async () => {
    const { scheduler } = await boot();
    const first = await done('enqueue report --delay 1h --business-key b');
    await done('enqueue report --delay 1h --business-key b --on-conflict interrupt');
    expect(await scheduler.get(first.jobId)).toMatchObject({ status: 'canceled' });
    await fails('enqueue report --business-key b --on-conflict ignore', 2, 'interrupt');
  });

  it('stores no payload in an encrypted database without the keys', async () => {
    const { app, scheduler, resultOf } = await boot({ encryption });
    await fails('enqueue report --payload "zebra" --yes', 4, '--config');
    expect(await scheduler.count({})).toBe(0);
    expect(await resultOf(`enqueue report --payload "zebra" ${config({ encryption })}`)).toEqual({
      payload: 'zebra',
    });
    expect(JSON.stringify(await connectionOf(app).jobs.find({}, { limit: 5 }))).not.toContain('zebra');
  });

  it('gives a perTenant job its context and its own keys', async () => {
    const { resultOf } = await boot({ context }, defineJob('report', { perTenant: true }));
    await fails('enqueue report --yes', 4, 'Add --tenant');
    for (const [typed, org] of Object.entries({ 7: 7, '"8"': '8', '007': '007' }))
      expect(await resultOf(`enqueue report --idempotency-key a --tenant ${typed}`)).toMatchObject({
        context: { org },
      });
  });

  it('needs --tenant for a job with a perTenant limit', async () => {
    const limits = [defineLimit('api', { concurrency: 1, perTenant: true })];
    const { resultOf } = await boot({ context }, defineJob('report', { limits }));
    await fails('enqueue report', 4, 'Add --tenant');
    expect(await resultOf('enqueue report --tenant acme')).toMatchObject({ context: { org: 'acme' } });
  });

  it('rejects a --tenant-field that the live nodes do not use', async () => {
    await boot({ context });
    await fails('enqueue report --tenant 7 --tenant-field team --yes', 4, 'context.tenant "org"');
    await done('enqueue report --tenant 7 --tenant-field org');
  });

  it('suggests the command trigger for the id of a schedule', async () => {
    const { app } = await boot();
    await app
      .get(RecurringScheduler)
      .create({ id: 'yearly', expression: '0 0 1 1 *', job: Report, payload: 1 });
    await fails('enqueue yearly', 4, 'trigger yearly');
  });

  it('rejects --tenant if the app has no tenants', async () => {
    await boot();
    await fails('enqueue report --tenant 7', 4, 'No live node has tenants');
    await fails('enqueue report --tenant 7 --tenant-field org', 4, 'no context.tenant');
  });
});

describe('the command signal', () => {
  if (TEST_STORE === 'memory') return;

  it('sends the payload of a file as Windows PowerShell writes it', async () => {
    const { scheduler, start } = await bootFlow(apps, (ctx) =>
      ctx.waitForSignal('answer', Answered.for('7')),
    );
    const job = await start();
    await hasLeft(scheduler, job);
    await done(
      `signal answered --key 7 --payload-file ${file(Buffer.from('\ufeff{"by":"Zoë"}\r\n', 'utf16le'))}`,
    );
    expect(await job.result()).toEqual({ by: 'Zoë' });
  });
});

describe('the command delete-schedule', () => {
  if (TEST_STORE === 'memory') return;

  it('deletes a schedule that the command schedules shows as dormant, and no other schedule', async () => {
    class Tasks {
      @Recurring('0 0 1 1 *', { id: 'purge' })
      purge(): void {}
    }
    const { app } = await apps.boot({}, {}, { providers: [Tasks] });
    await app.get(RecurringScheduler).create({ id: 'made', every: '1d', job: Report, payload: 1 });
    await fails('delete-schedule purge', 4, 'Remove the decorator');
    await app.close();
    expect(await done('schedules purge')).toMatchObject({
      schedule: { dormant: true },
      err: saying('delete-schedule'),
    });
    expect(await done('delete-schedule made')).toMatchObject({ changed: 0, sentence: saying('run time') });
    expect(await done('delete-schedule purge')).toMatchObject({ changed: 1 });
    expect(await done('schedules')).toMatchObject({ schedules: [{ id: 'made' }] });
  });
});

describe('the command trigger', () => {
  if (TEST_STORE === 'memory') return;
  const yearly = { id: 'yearly', expression: '0 0 1 1 *', job: Report, payload: 'zebra' };

  it("runs a tenant's encrypted schedule without the keys", async () => {
    const { app, resultOf } = await boot({ context, encryption });
    await app.get(RecurringScheduler).create({ ...yearly, tenant: 7 });
    await fails('trigger yaerly', 4, '"yearly"');
    expect(await resultOf('trigger yearly')).toEqual({ payload: 'zebra', context: { org: 7 } });
  });

  it('says whether a run was enqueued, skipped or queued, and that the schedule stays paused', async () => {
    const { app, scheduler } = await apps.boot({});
    await app.get(RecurringScheduler).create({ ...yearly, overlap: 'skip' });
    await done('pause schedule yearly');
    expect((await done('trigger yearly')).err).toMatch(/No live node has a handler.*stays paused/s);
    expect(await done('trigger yearly')).toMatchObject({ changed: 0, sentence: saying('earlier job') });
    expect(await done('trigger yearly --overlap queue')).toMatchObject({ sentence: saying('is queued') });
    expect(await scheduler.count({})).toBe(1);
    await done('trigger yearly --overlap allow');
    expect(await scheduler.count({})).toBe(2);
  });

  it("runs a disabled schedule once, and rejects a schedule with the scope 'node'", async () => {
    class Tasks {
      @Recurring('0 0 1 1 *', { id: 'off', enabled: false })
      off(): void {}

      @Recurring('0 0 1 1 *', { id: 'local', scope: 'node' })
      local(): void {}
    }
    const { scheduler } = await apps.boot({}, {}, { providers: [Tasks] });
    await fails('trigger local', 4, "scope 'node'");
    const { jobId, err } = await done('trigger off');
    expect(err).toBe('The schedule stays disabled.\n');
    await scheduler.handle(jobId).result({ timeout: '25s' });
  });
});
