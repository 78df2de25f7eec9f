/** Tests forks with tenants and encryption, and the forks of operators on the command line and in the dashboard. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it } from '@jest/globals';
import type { INestApplication } from '@nestjs/common';
import { defineJob, type JobContext, JobScheduler } from 'nestjs-ratchet';
import { RatchetDashboardModule } from 'nestjs-ratchet/dashboard';
import { testKey } from '../../support/encryption-key.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { cli } from '../../support/terminal.js';
import { TEST_STORE } from '../../support/test-store.js';
import { useRealTime } from '../../support/time.js';
import { reveals } from '../encryption/dump-search.js';
import { Answered, hasLeft } from './support.js';

const apps = new HandlerApps();
const SECRET = 'marked-secret-4711';
const Chat = defineJob<string>('chat');
const Echo = defineJob<string, string>('echo');
const encryption = { keys: { first: testKey() } };
const storage = new AsyncLocalStorage<unknown>();
const context = {
  capture: () => storage.getStore(),
  run: (saved: unknown, _job: unknown, work: () => Promise<unknown>) => storage.run(saved, work),
  tenant: 'org',
};

async function chat(text: string, ctx: JobContext) {
  const read = await ctx.step('read', () => `${text} ${ctx.jobId}`, { compensate: () => undefined });
  if (text === 'wait') await ctx.waitForSignal('answer', Answered);
  const { id } = await ctx.enqueue(Echo, text);
  const batch = await ctx.all('many', Echo, [text]);
  const called = await ctx.call('one', Echo, text);
  const item = await ctx.step('draft', async () => (await batch.page()).items[0]?.result);
  return { read, id, called, item, tenant: ctx.tenant, saved: storage.getStore(), metadata: ctx.metadata };
}

const HANDLERS = { chat: [Chat, chat], echo: [Echo, (text: string) => text] } as const;

/** Runs one chat for the user Ann of the tenant `north`. */
async function bootAndRun(options: Options = {}) {
  const { scheduler } = await apps.boot(HANDLERS, { context, ...options });
  const start = () => scheduler.enqueue(Chat, SECRET, { metadata: { note: SECRET } });
  const original = await storage.run({ org: 'north', user: 'ann' }, start);
  return { scheduler, id: original.id, result: await original.result() };
}

describe('a fork', () => {
  it.each([
    ['without', {}],
    ['with', { encryption }],
  ])("has the original's tenant and context, whoever forks it, %s encryption", async (_, options) => {
    const { scheduler, id, result } = await bootAndRun(options);
    expect(result).toMatchObject({ item: SECRET, tenant: 'north', saved: { user: 'ann' } });
    const from = { from: 'draft' };
    const forks = [
      await scheduler.fork(id, from),
      await scheduler.forTenant('north').fork(id, from),
      await storage.run({ org: 'north', user: 'bob' }, () => scheduler.fork(id, from)),
      await storage.run({ org: 'south' }, () => scheduler.forAllTenants().fork(id, from)),
    ];
    for (const fork of forks) {
      expect(await fork.result()).toEqual(result);
      expect(await scheduler.forTenant('north').get(fork.id)).toMatchObject({ forkedFrom: { id } });
    }
    await expect(scheduler.forTenant('south').fork(id, from)).rejects.toThrow('JOB_NOT_FOUND');
    expect(await scheduler.count({ name: Echo })).toBe(3);
  });

  it('writes no value in plain text to an encrypted database', async () => {
    const dump = await apps.testStore.recordWrites?.();
    const { scheduler, id, result } = await bootAndRun({ encryption });
    const fork = await scheduler.fork(id, { from: 'draft' });
    expect(await fork.result()).toEqual(result);
    expect(reveals((await dump?.()) ?? '', SECRET)).toBe(false);
  });
});

describe('the command fork', () => {
  // The command line needs the URL of a database.
  if (TEST_STORE === 'memory') return;
  const run = (line: string) =>
    cli((apps.testStore as unknown as { database: { url: string } }).database.url, line);

  it('creates the fork, which explain and steps then show, and says what is wrong with a step', async () => {
    const { scheduler, id, result } = await bootAndRun();
    const { jobId } = JSON.parse((await run(`fork ${id} --from draft --json`)).out) as { jobId: string };
    expect(await scheduler.handle(jobId).result()).toEqual(result);
    expect((await run(`explain ${jobId}`)).out).toMatch(
      new RegExp(`forked from.*${id}, at the step "draft"`),
    );
    expect((await run(`steps ${jobId}`)).out).toMatch(/read .*copied.*\n.*many .*copied.*\n.*one .*copied/);
    expect(await run(`fork ${id}`)).toMatchObject({ code: 2, err: expect.stringContaining('--from') });
    expect(await run(`fork ${id} --from drat`)).toMatchObject({
      code: 4,
      err: expect.stringContaining('"draft"'),
    });
  });

  it('needs the keys of an encrypted database, and says so', async () => {
    const { scheduler, id, result } = await bootAndRun({ encryption });
    expect(await run(`fork ${id} --from draft`)).toMatchObject({
      code: 4,
      err: expect.stringContaining('--config'),
    });
    expect(await scheduler.count({ name: Chat })).toBe(1);
    const folder = mkdtempSync(join(tmpdir(), 'ratchet-fork-'));
    try {
      const file = join(folder, 'config.mjs');
      writeFileSync(file, `export default ${JSON.stringify({ encryption })}`);
      const { out } = await run(`fork ${id} --from draft --json --config ${file}`);
      expect(await scheduler.handle((JSON.parse(out) as { jobId: string }).jobId).result()).toEqual(result);
    } finally {
      rmSync(folder, { recursive: true });
    }
  });
});

describe('the dashboard', () => {
  useRealTime();

  it('previews a fork or its refusal, asks the guard about the job, and logs the action', async () => {
    const guard = RatchetDashboardModule.forRoot({
      path: '/jobs',
      guard: ({ action, job }) => !(action?.kind === 'fork' && job?.tags.includes('locked')) && 'ops',
    });
    const app = (await apps.create(apps.module(HANDLERS, {}, { imports: [guard] }))) as INestApplication;
    await app.listen(0, '127.0.0.1');
    const api = async (route: string, action?: object) => {
      const post = {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: JSON.stringify(action),
      };
      const response = await fetch(`${await app.getUrl()}/jobs/api/${route}`, action && post);
      return { status: response.status, text: await response.text() };
    };
    const scheduler = app.get(JobScheduler);
    const [ended, locked] = [
      await scheduler.enqueue(Chat, 'a'),
      await scheduler.enqueue(Chat, 'b', { tags: ['locked'] }),
    ];
    const waiting = await scheduler.enqueue(Chat, 'wait');
    await Promise.all([ended.result(), locked.result(), hasLeft(scheduler, waiting)]);
    const fork = { kind: 'fork', id: ended.id, from: 'one' };
    expect((await api('preview', fork)).text).toContain(
      String.raw`copies 2 steps, and runs \"one\" and \"draft\" again`,
    );
    for (const route of ['preview', 'actions']) {
      const statusOf = async (more: object) => (await api(route, { ...fork, ...more })).status;
      const wrong = [
        { id: locked.id },
        { id: waiting.id, from: 'answer' },
        { from: 'no' },
        { from: undefined },
      ];
      expect(await Promise.all(wrong.map(statusOf))).toEqual([403, 409, 404, 400]);
    }
    expect(await scheduler.count({ name: Chat })).toBe(3);
    const { jobId } = JSON.parse((await api('actions', fork)).text) as { jobId: string };
    await scheduler.handle(jobId).result();
    expect((await api('actions')).text).toMatch(
      new RegExp(`Forked job ${ended.id} .* The new job is ${jobId}`),
    );
    expect(JSON.parse((await api(`job?id=${jobId}`)).text)).toMatchObject({
      job: { forkedFrom: { id: ended.id, step: 'one' } },
      steps: [
        { step: 'read', copied: true },
        { step: 'many', copied: true },
        { step: 'one' },
        { step: 'draft' },
      ],
    });
  });
});
