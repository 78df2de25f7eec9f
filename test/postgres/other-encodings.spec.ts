import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { type TestingModule } from '@nestjs/testing';
import { defineJob, Job, JobContext, JobScheduler, RatchetModule, RecurringScheduler } from 'nestjs-ratchet';
import { DataSource } from 'typeorm';
import { EngineEvents } from '../../lib/events/engine-events.js';
import { Apps, typeOrm } from '../module/app.js';
import { createTestDatabase, type TestDatabase } from '../support/database.js';

const TEXT = 'é “Ł” \\🙂';
const Flaky = defineJob<object, object>('flaky', { maxRetries: 1, backoff: { type: 'none' } });
const Within = defineJob<undefined, string>('within', { maxRetries: 0 });
const Late = defineJob('late');
const Steps = defineJob<string, string>('steps', { maxRetries: 0 });
const ran: string[] = [];

@Injectable()
class Handlers {
  constructor(private readonly scheduler: JobScheduler) {}

  @Job(Flaky)
  flaky(_: object, ctx: JobContext): object {
    ctx.progress(TEXT);
    if (ctx.execution === 1) throw new Error(TEXT);
    return { [TEXT]: TEXT };
  }

  @Job(Within, { transactional: true })
  within(): string {
    return TEXT;
  }

  @Job(Steps)
  async steps(name: string, ctx: JobContext): Promise<string> {
    const text = await ctx.step(decodeURIComponent(name), () => (ran.push(name), TEXT));
    await ctx.sleep('for a replay', 50);
    return encodeURIComponent(text);
  }

  @Job(Late)
  async late(_: unknown, ctx: JobContext): Promise<void> {
    await this.scheduler.cancel(ctx.jobId);
    throw new Error(TEXT);
  }
}

describe.each([
  ['LATIN1', 'é \\u{201C}\\u{141}\\u{201D} \\\\u{1F642}'],
  ['WIN1252', 'é “\\u{141}” \\\\u{1F642}'],
  ['EUC_JP', 'é “Ł” \\\\u{1F642}'],
  ['SQL_ASCII', TEXT],
])('a database in %s', (encoding, kept) => {
  const apps = new Apps();
  const warnings: string[] = [];
  let database: TestDatabase;
  let app: TestingModule;
  let scheduler: JobScheduler;

  beforeAll(async () => {
    database = await createTestDatabase(encoding);
    const imports = [typeOrm(database), RatchetModule.forRoot({ dataSource: 'default' })];
    const logger = { log() {}, error() {}, warn: (line: string) => void warnings.push(line) };
    app = await apps.boot({ imports, providers: [Handlers] }, (builder) => builder.setLogger(logger));
    scheduler = app.get(JobScheduler);
  });
  afterAll(async () => {
    await apps.closeAll();
    await database.drop();
  });

  it('keeps a retry and a success, with what it can hold of their texts, and says so once', async () => {
    const job = await scheduler.enqueue(Flaky, { name: 'José' }, { businessKey: 'é' });
    expect(await job.result()).toEqual({ [kept]: kept });
    expect(await scheduler.get(job.id)).toMatchObject({ payload: { name: 'José' }, progress: kept });
    expect(await scheduler.executions(job.id)).toMatchObject([
      { outcome: 'retried', error: expect.stringContaining(kept) },
      { outcome: 'succeeded' },
    ]);
    expect(warnings.filter((line) => line.includes(encoding))).toHaveLength(kept === TEXT ? 0 : 1);
  });

  it('gives the replay of a step its very result', async () => {
    expect(await (await scheduler.enqueue(Steps, 'é')).result()).toBe(encodeURIComponent(TEXT));
  });

  it('keeps the success of a transactional handler', async () => {
    expect(await (await scheduler.enqueue(Within)).result()).toBe(kept);
  });

  it('keeps a late outcome', async () => {
    const late = app.get(EngineEvents, { strict: false }).next('late');
    const { id } = await scheduler.enqueue(Late);
    await late;
    expect(await scheduler.executions(id)).toMatchObject([{ lateError: expect.stringContaining(kept) }]);
  });

  if (kept === TEXT) return;
  const refusal = (field: string): string =>
    `${field} holds "🚀" (U+1F680), which the database's encoding ${encoding}`;

  it.each([
    ['payload', { text: '🚀' }, {}],
    ['businessKey', {}, { businessKey: '🚀' }],
    ['idempotencyKey', {}, { idempotencyKey: '🚀' }],
    ['tags', {}, { tags: ['🚀'] }],
    ['metadata', {}, { metadata: ['🚀'] }],
  ])('refuses a %s that it cannot hold, and the transaction goes on', async (field, payload, options) => {
    await app.get(DataSource).transaction(async (transaction) => {
      await expect(scheduler.enqueue(Flaky, payload, { ...options, transaction })).rejects.toThrow(
        refusal(field),
      );
      await transaction.query('select 1');
    });
  });

  it('refuses none of the calls beside it', async () => {
    const calls = ['🚀', 'a', '🚀', 'é', '🚀'].map((text) =>
      scheduler.enqueue(Flaky, { text }, { delay: '1h' }),
    );
    const saved = (await Promise.allSettled(calls)).map(({ status }) => status === 'fulfilled');
    expect(saved).toEqual([false, true, false, true, false]);
  });

  it('refuses such a name of a step before that runs', async () => {
    const name = encodeURIComponent('🚀');
    await expect((await scheduler.enqueue(Steps, name)).result()).rejects.toThrow(/step holds .*U\+1F680/);
    expect(ran).not.toContain(name);
  });

  it('refuses such a schedule', async () => {
    const schedule = { id: 'rocket', job: Flaky, payload: { text: '🚀' }, every: '1h' } as const;
    await expect(app.get(RecurringScheduler).create(schedule)).rejects.toThrow(refusal('payload'));
  });
});
