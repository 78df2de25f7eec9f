import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { type TestingModule } from '@nestjs/testing';
import { defineJob, Job, JobContext, JobScheduler, RatchetModule, RecurringScheduler } from 'nestjs-ratchet';
import { DataSource } from 'typeorm';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { readAll, valuesAfter } from '../../behaviour/streams/support.js';
import { Apps, typeOrm } from '../../support/module/app.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';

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
    const text = await ctx.step(decodeURIComponent(name), () => (ran.push(name), ctx.emit(TEXT), TEXT));
    ctx.emit({ [TEXT]: '\ud83d\0' });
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

  it('records a retry and a success, escapes any characters that it cannot store, and warns once if it does', async () => {
    const job = await scheduler.enqueue(Flaky, { name: 'José' }, { businessKey: 'é' });
    expect(await job.result()).toEqual({ [kept]: kept });
    expect(await scheduler.get(job.id)).toMatchObject({ payload: { name: 'José' }, progress: kept });
    expect(await scheduler.executions(job.id)).toMatchObject([
      { outcome: 'retried', error: expect.stringContaining(kept) },
      { outcome: 'succeeded' },
    ]);
    expect(warnings.filter((line) => line.includes(encoding))).toHaveLength(kept === TEXT ? 0 : 1);
  });

  it('returns the exact result of a step in a replay', async () => {
    expect(await (await scheduler.enqueue(Steps, 'é')).result()).toBe(encodeURIComponent(TEXT));
  });

  it('keeps the exact values of a stream, also in a fork', async () => {
    const job = await scheduler.enqueue(Steps, 'é');
    await job.result();
    for (const one of [job, await scheduler.fork(job.id, { from: 'for a replay' })]) {
      const events = await readAll(scheduler, one);
      expect(valuesAfter(events)).toEqual([TEXT, { [TEXT]: '\ud83d\0' }]);
      expect(events[0]?.data).toMatchObject({ step: 'é' });
    }
  });

  it('stores the result of a transactional handler', async () => {
    expect(await (await scheduler.enqueue(Within)).result()).toBe(kept);
  });

  it('stores the error of a late outcome', async () => {
    const late = app.get(EngineEvents, { strict: false }).next('late');
    const { id } = await scheduler.enqueue(Late);
    await late;
    expect(await scheduler.executions(id)).toMatchObject([{ lateError: expect.stringContaining(kept) }]);
  });

  if (kept === TEXT) return;
  const refusal = (field: string): string =>
    `${field} contains "🚀" (U+1F680), which the database's encoding ${encoding}`;

  it.each([
    ['payload', { text: '🚀' }, {}],
    ['businessKey', {}, { businessKey: '🚀' }],
    ['idempotencyKey', {}, { idempotencyKey: '🚀' }],
    ['tags', {}, { tags: ['🚀'] }],
    ['metadata', {}, { metadata: ['🚀'] }],
  ])(
    'rejects an unsupported character in %s, and the transaction stays usable',
    async (field, payload, options) => {
      await app.get(DataSource).transaction(async (transaction) => {
        await expect(scheduler.enqueue(Flaky, payload, { ...options, transaction })).rejects.toThrow(
          refusal(field),
        );
        await transaction.query('select 1');
      });
    },
  );

  it('rejects only the enqueues with an unsupported character among concurrent enqueues', async () => {
    const calls = ['🚀', 'a', '🚀', 'é', '🚀'].map((text) =>
      scheduler.enqueue(Flaky, { text }, { delay: '1h' }),
    );
    const saved = (await Promise.allSettled(calls)).map(({ status }) => status === 'fulfilled');
    expect(saved).toEqual([false, true, false, true, false]);
  });

  it('rejects a step name with an unsupported character before the step runs', async () => {
    const name = encodeURIComponent('🚀');
    await expect((await scheduler.enqueue(Steps, name)).result()).rejects.toThrow(/step contains .*U\+1F680/);
    expect(ran).not.toContain(name);
  });

  it('rejects a schedule whose payload has an unsupported character', async () => {
    const schedule = { id: 'rocket', job: Flaky, payload: { text: '🚀' }, every: '1h' } as const;
    await expect(app.get(RecurringScheduler).create(schedule)).rejects.toThrow(refusal('payload'));
  });
});
