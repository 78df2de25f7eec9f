import { AsyncLocalStorage } from 'node:async_hooks';
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { defineJob, type JobContextHooks } from 'nestjs-ratchet';
import { type Work } from '../limits/support.js';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { Stage } from '../../support/testing/limited-jobs.js';

const Import = defineJob<Work>('import', { tags: ({ key }) => [`tenant:${key}`] });
const Row = defineJob<Work>('row', { tags: ['rows'] });
const Mail = defineJob<Work>('mail');
const Page = defineJob<Work>('page', { tags: ({ no }) => [`page:${no}`] });
const storage = new AsyncLocalStorage<unknown>();

describe.each([new ListKit(), new StoreKit()])('what a new job takes over, with $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  async function boot(context?: JobContextHooks) {
    const stage = new Stage();
    return { stage, ...(await kit.boot(stage.providers([Import, Row, Mail, Page]), { context })) };
  }

  it("passes a definition's tags to children, batches and grandchildren, but not the tags of the call", async () => {
    const { stage, tester, scheduler } = await boot();
    stage.act = async (ctx) => {
      if (ctx.name === 'import') await ctx.all('rows', Row, [{ key: 'r', no: 0 }]);
      if (ctx.name === 'row') await ctx.enqueue(Mail, { key: 'm', no: 0 }, { tags: ['own'] });
    };
    await scheduler.enqueue(Import, { key: 'acme', no: 0 }, { tags: ['manual'] });
    await tester.drain();
    const { jobs } = await scheduler.find({ tag: 'tenant:acme' });
    expect(Object.fromEntries(jobs.map(({ name, tags }) => [name, tags]))).toEqual({
      import: ['tenant:acme', 'manual'],
      row: ['tenant:acme', 'rows'],
      mail: ['tenant:acme', 'rows', 'own'],
    });
    expect(jobs.map(({ metadata }) => metadata)).toEqual([undefined, undefined, undefined]);
  });

  it("keeps the first job's tags in a long chain of children that each add a tag", async () => {
    const { stage, tester, scheduler } = await boot();
    stage.act = (ctx, { no }) => no < 25 && ctx.enqueue(Page, { key: 'p', no: no + 1 }).then(() => true);
    await scheduler.enqueue(Import, { key: 'acme', no: 0 });
    await tester.drain();
    expect(await scheduler.count({ tag: 'tenant:acme', status: 'succeeded' })).toBe(26);
    expect((await scheduler.find({ tag: 'page:25' })).jobs[0]?.tags).toHaveLength(21);
  });

  it('derives the tags of each item of enqueueMany', async () => {
    const { scheduler } = await boot();
    await scheduler.enqueueMany(
      Import,
      ['a', 'a', 'b'].map((key, no) => ({ payload: { key, no } })),
    );
    expect([await scheduler.count({ tag: 'tenant:a' }), await scheduler.count({ tag: 'tenant:b' })]).toEqual([
      2, 1,
    ]);
  });

  it('gives a child the context of its caller, or else the context of its parent', async () => {
    const seen: Record<string, unknown> = {};
    const { stage, tester, scheduler } = await boot({
      capture: () => storage.getStore(),
      run: (saved, ctx, next) => {
        seen[ctx.name] = saved;
        return next();
      },
    });
    stage.act = async (ctx) => {
      if (ctx.name !== 'import') return;
      await storage.run({ tenant: 'other' }, () => ctx.enqueue(Mail, { key: 'm', no: 0 }));
      await storage.run({ tenant: undefined }, () => ctx.all('rows', Row, [{ key: 'r', no: 0 }]));
    };
    await storage.run({ tenant: 'acme' }, () => scheduler.enqueue(Import, { key: 'acme', no: 0 }));
    await storage.run('batch', () => scheduler.enqueueBatch(Page, [{ key: 'p', no: 0 }]));
    await tester.drain();
    expect(seen).toEqual({
      import: { tenant: 'acme' },
      mail: { tenant: 'other' },
      row: { tenant: 'acme' },
      page: 'batch',
    });
  });

  it.each([[{ a: 1 }], [{}], [[1]], ['text'], [0]])(
    'keeps the metadata %j of a job that has a context',
    async (metadata) => {
      const { stage, tester, scheduler } = await boot({
        capture: () => 'acme',
        run: (_, __, next) => next(),
      });
      stage.act = (ctx) => ({ metadata: ctx.metadata });
      const { id } = await scheduler.enqueue(Mail, { key: 'm', no: 0 }, { metadata });
      await tester.drain();
      const job = await scheduler.get(id);
      expect([job?.metadata, job?.result]).toEqual([metadata, { metadata }]);
    },
  );

  it('rejects an enqueue whose context or tags cannot be stored, and saves nothing', async () => {
    let capture: () => unknown = () => undefined;
    const { scheduler } = await boot({ capture: () => capture(), run: (_, __, next) => next() });
    const enqueue = (tags: () => unknown) =>
      scheduler.enqueue(defineJob('mail', { tags: tags as () => string[] }));
    const broken = (): never => {
      throw new Error('no tenant');
    };
    await expect(enqueue(broken)).rejects.toThrow(/tags cannot be derived.*no tenant/);
    await expect(enqueue(() => [undefined])).rejects.toThrow(/tags\(payload\)\[0\] must be/);
    await expect(enqueue(() => Promise.reject(new Error('late')))).rejects.toThrow(
      /tags\(payload\) must be an array/,
    );
    const captures: [() => unknown, RegExp][] = [
      [broken, /context\.capture\(\) cannot be stored.*no tenant/],
      [() => Promise.reject(new Error('late')), /must not be async/],
      [() => ({ user: new Map() }), /context\.capture\(\)\.user/],
      [() => 'x'.repeat(20_000), /at most 16000 bytes/],
    ];
    for (const [given, message] of captures) {
      capture = given;
      await expect(scheduler.enqueue(Mail, { key: 'm', no: 0 })).rejects.toThrow(message);
    }
    capture = () => undefined;
    const metadata = { 'ratchet:extras': { context: 'someone else' } };
    await expect(scheduler.enqueue(Mail, { key: 'm', no: 0 }, { metadata })).rejects.toThrow(
      /reserves this key/,
    );
    expect(await scheduler.count({})).toBe(0);
  });
});
