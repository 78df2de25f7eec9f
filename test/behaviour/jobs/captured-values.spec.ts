import { describe, expect, it } from '@jest/globals';
import type { StandardSchemaV1 } from '@standard-schema/spec';
import { defineJob, defineSignal, type JobContext, RecurringScheduler } from 'nestjs-ratchet';
import { createJobContext } from 'nestjs-ratchet/testing';
import { z } from 'zod';
import { HandlerApps } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';

interface Row {
  page: { n: number };
}

/** Reads its input only after an await, like a schema that first asks a database. */
const lateSchema: StandardSchemaV1<Row> = {
  '~standard': {
    version: 1,
    vendor: 'test',
    validate: async (value) => {
      await Promise.resolve();
      return (value as Row).page.n < 0 ? { issues: [{ message: 'is negative' }] } : { value: value as Row };
    },
  },
};

const Plain = defineJob<Row, number>('plain');
const Late = defineJob('late', { schema: lateSchema });
const pageOf = ({ page }: Row): number => page.n;

function* reusedRows(): Generator<Row> {
  const row = { page: { n: 0 } };
  for (; row.page.n < 3; row.page.n++) yield row;
}

async function resultsOf(batch: AsyncIterable<{ result: unknown }>): Promise<unknown[]> {
  const results = [];
  for await (const { result } of batch) results.push(result);
  return results;
}

describe('a value that the caller changes after handing it over', () => {
  const apps = new HandlerApps();
  const handlers = { plain: [Plain, pageOf], late: [Late, pageOf] } as const;

  it('is enqueued as a generator has yielded it, by enqueueBatch and by ctx.all', async () => {
    const parent = async (_: unknown, ctx: JobContext) =>
      resultsOf(await ctx.all('rows', Late, reusedRows()));
    const { scheduler } = await apps.boot({ ...handlers, parent });
    const batch = await scheduler.enqueueBatch(Plain, reusedRows());
    expect(await resultsOf(await batch.result())).toEqual([0, 1, 2]);
    expect(await (await scheduler.enqueueNamed('parent')).result()).toEqual([0, 1, 2]);
  });

  it('is enqueued as it was at the call of ctx.all, if the handler refills the array', async () => {
    const parent = async (_: unknown, ctx: JobContext) => {
      const row = { page: { n: 1 } };
      const rows = [row, { page: { n: 2 } }];
      const batch = ctx.all('rows', Plain, rows);
      row.page.n = 7;
      rows.pop();
      return resultsOf(await batch);
    };
    const { scheduler } = await apps.boot({ ...handlers, parent });
    expect(await (await scheduler.enqueueNamed('parent')).result()).toEqual([1, 2]);
    const batches = { rows: (payload: unknown) => pageOf(payload as Row) };
    expect(await parent(undefined, createJobContext({ batches }))).toEqual([1, 2]);
  });

  it('is stored as it was at the call, with its options, also if the schema is asynchronous', async () => {
    const { app, scheduler } = await apps.boot({}, { worker: false });
    const recurring = app.get(RecurringScheduler);
    const row = { page: { n: 1 } };
    const options = { tags: ['first'], metadata: { by: { user: 1 } } };
    const calls = Promise.all([
      scheduler.enqueue(Late, row, options),
      scheduler.enqueueMany(Late, [{ payload: row }, { payload: row, options }], options),
      scheduler.enqueueBatch(Late, [row], options),
      recurring.create({ id: 'pages', every: '1h', job: Late, payload: row }),
    ]);
    row.page.n = -1;
    options.tags[0] = 'second';
    options.metadata.by.user = 2;
    await calls;
    const expected = { payload: { page: { n: 1 } }, tags: ['first'], metadata: { by: { user: 1 } } };
    expect((await scheduler.find()).jobs).toMatchObject([expected, expected, expected, expected]);
    expect(await recurring.get('pages')).toMatchObject({ job: { payload: expected.payload } });

    row.page.n = 2;
    const changes = Promise.all([
      recurring.update('pages', { payload: row }),
      recurring.trigger('pages', { payload: row }),
    ]);
    row.page.n = 3;
    const [updated, { job }] = await changes;
    expect(updated.job.payload).toEqual({ page: { n: 2 } });
    expect(await scheduler.get(job!.id)).toMatchObject({ payload: { page: { n: 2 } } });
  });

  it('is stored as it was at the call of enqueueMany, also after the first thousand items', async () => {
    const { scheduler } = await apps.boot({}, { worker: false });
    const row = { page: { n: 1 } };
    const enqueuing = scheduler.enqueueMany(
      Plain,
      Array.from({ length: 1_001 }, () => ({ payload: row })),
    );
    row.page.n = 2;
    expect(await scheduler.get((await enqueuing).at(-1)!.id)).toMatchObject({ payload: { page: { n: 1 } } });
  });

  it('is validated as it was at the call, if it has a Date', async () => {
    const Dated = defineJob('dated', { schema: z.object({ at: z.coerce.date(), n: z.number().min(0) }) });
    const { scheduler } = await apps.boot({}, { worker: false });
    const row = { at: new Date(0), n: 1 };
    const valid = scheduler.enqueueBatch(Dated, [{ ...row }, row]);
    row.at.setTime(Number.NaN);
    await valid;
    const stored = { payload: { at: '1970-01-01T00:00:00.000Z' } };
    expect((await scheduler.find()).jobs).toMatchObject([stored, stored]);
  });

  it('reaches a child, a waiting job and the progress as it was at the call', async () => {
    const Turned = defineSignal('turned', { schema: lateSchema });
    const parent = async (_: unknown, ctx: JobContext) => {
      const row = await ctx.waitForSignal('turn', Turned);
      const child = ctx.enqueue(Late, row);
      ctx.progress(row);
      row.page.n = -1;
      return (await child).result();
    };
    const { scheduler } = await apps.boot({ ...handlers, parent });
    const job = await scheduler.enqueueNamed('parent');
    const row = { page: { n: 1 } };
    const signaling = scheduler.signal(Turned, row);
    row.page.n = -1;
    await signaling;
    expect(await job.result()).toBe(1);
    expect(await scheduler.get(job.id)).toMatchObject({ progress: { page: { n: 1 } } });
  });

  itWithTransactions('is stored as it was at the call inside a transaction', async () => {
    const Parent = defineJob('parent');
    const parent = async (_: unknown, ctx: JobContext) => {
      const row = { page: { n: 1 } };
      const child = ctx.enqueue(Late, row);
      row.page.n = 2;
      return (await child).id;
    };
    const { handlerTransactions } = await apps.testStore.appData();
    const { scheduler } = await apps.boot(
      { ...handlers, parent: [Parent, parent, { transactional: true }] },
      { handlerTransactions },
    );
    const id = (await (await scheduler.enqueue(Parent)).result()) as string;
    expect(await scheduler.handle(id).result()).toBe(1);
  });
});
