import { AsyncLocalStorage } from 'node:async_hooks';
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { currentJob, defineJob, type JobContextOptions } from 'nestjs-ratchet';
import { createChunk, createJobContext } from 'nestjs-ratchet/testing';
import { chunkHandler, type Row, rows } from '../handlers/chunk-handler.js';
import { type Work } from '../limits/support.js';
import { captureLogs } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';
import { StoreKit } from '../../support/store-kit.js';
import { Stage } from '../../support/testing/limited-jobs.js';

interface Saved {
  tenantId?: string | number;
  requestId?: string;
}

const storage = new AsyncLocalStorage<unknown>();
const context: JobContextOptions = {
  capture: () => storage.getStore(),
  run: (saved, _ctx, next) => storage.run(saved, next),
  tenant: 'tenantId',
  tags: ({ requestId }: Saved) => (requestId ? [`request:${requestId}`] : []),
};
const Import = defineJob<Work>('import', { tags: (_, saved?: Saved) => [`of:${saved?.tenantId}`] });
const Mail = defineJob<Work>('mail');
const Save = defineJob<Row>('save');
const work = (key = 'k'): Work => ({ key, no: 0 });

describe('the tenant of a running job', () => {
  const kit = new StoreKit();
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  it('passes to children and batches, unless the handler enqueues as another tenant', async () => {
    const stage = new Stage();
    const { tester, scheduler } = await kit.boot(stage.providers([Import, Mail]), { context });
    const seen: Record<string, unknown> = {};
    stage.act = async (ctx, { key }) => {
      seen[key] = [ctx.tenant, storage.getStore(), ctx.tags];
      if (ctx.name !== 'import') return;
      await storage.run({ requestId: 'r2' }, () => ctx.enqueue(Mail, work('child')));
      await storage.run({ tenantId: 'other' }, () => ctx.enqueue(Mail, work('switched')));
      await storage.exit(() => ctx.all('mails', Mail, [work('batch')]));
    };
    await storage.run({ tenantId: 7, requestId: 'r1' }, () => scheduler.enqueue(Import, work('parent')));
    await tester.drain();
    const ofParent = ['7', { tenantId: 7, requestId: 'r1' }, ['of:7', 'request:r1']];
    expect(seen).toEqual({
      parent: ofParent,
      batch: ofParent,
      child: ['7', { tenantId: 7, requestId: 'r2' }, ['of:7', 'request:r1', 'request:r2']],
      switched: ['other', { tenantId: 'other' }, []],
    });
    expect(await scheduler.count({ tenant: 7 })).toBe(3);
  });

  it("is the same for all jobs of a chunk, in which 7 and '7' run together", async () => {
    const seen: unknown[] = [];
    const { provider } = chunkHandler(Save, { size: 10, wait: '1h' }, (items) => {
      seen.push([items.length, currentJob()?.tenant, storage.getStore()]);
    });
    const { tester, scheduler } = await kit.boot([provider], { context });
    for (const tenantId of [7, 8, undefined, '7'])
      await storage.run({ tenantId }, () => scheduler.enqueueMany(Save, rows(1)));
    await tester.runNext();
    expect(seen).toEqual([[2, '7', { tenantId: 7 }]]);
    await tester.drain();
    expect(seen.slice(1)).toEqual([
      [1, '8', { tenantId: 8 }],
      [1, undefined, undefined],
    ]);
  });

  it('leaves the app its 20 tags, and rejects or reports a context without a valid tenant', async () => {
    const { scheduler } = await kit.boot([], { context });
    const logs = captureLogs();
    const tags = Array.from({ length: 20 }, (_, index) => `tag${index}`);
    const enqueue = (saved: unknown) => storage.run(saved, () => scheduler.enqueue(Mail, work(), { tags }));
    await enqueue({ tenantID: 'acme' });
    expect(JSON.stringify(logs)).toContain('Check the spelling in the module option context.tenant');
    expect(await scheduler.get((await enqueue({ tenantId: 'acme' })).id)).toMatchObject({
      tenant: 'acme',
      tags,
    });
    for (const tenantId of ['', { id: 7 }, 1.5, true, 'x'.repeat(201)])
      await expect(enqueue({ tenantId })).rejects.toMatchObject({ code: 'INVALID_TENANT' });
    await expect(enqueue('acme')).rejects.toThrow('an object such as { tenantId: 7 }');
    await expect(scheduler.find({ tenant: undefined })).rejects.toThrow('tenant must be');
  });

  it("keeps an undo's job from being removed, and also what that job enqueues through the scheduler", async () => {
    const stage = new Stage();
    const { tester, scheduler } = await kit.boot(stage.providers([Mail]), { context });
    stage.act = async (ctx, { key }) => {
      if (key === 'refund') await scheduler.enqueue(Mail, work('receipt'), { delay: '1h' });
      if (key !== 'order') return;
      await ctx.step('charge', () => 1, { compensate: () => scheduler.enqueue(Mail, work('refund')) });
      ctx.cancel('Out of stock.');
    };
    await scheduler.forTenant(7).enqueue(Mail, work('order'));
    await tester.drain();
    await scheduler.removeTenant(7);
    expect((await scheduler.find({ status: 'pending' })).jobs).toMatchObject([{ payload: work('receipt') }]);
  });

  it('is removed although an undo has started an endless chain of jobs', async () => {
    const stage = new Stage();
    const { tester, scheduler } = await kit.boot(stage.providers([Mail]), { context });
    stage.act = async (ctx, { key }) => {
      if (key === 'poll') return ctx.enqueue(Mail, work('poll')).then(() => true);
      await ctx.step('charge', () => 1, { compensate: () => scheduler.enqueue(Mail, work('poll')) });
      return ctx.cancel('Out of stock.');
    };
    await scheduler.forTenant(7).enqueue(Mail, work('order'));
    for (let run = 0; run < 6; run++) await tester.runNext();
    expect(await scheduler.removeTenant(7)).toMatchObject({ left: 0 });
  });

  it('can be given to a handler that a test calls directly', async () => {
    const Own = defineJob('own', { perTenant: true });
    const ctx = createJobContext(Mail, { tenant: 7 });
    await ctx.enqueue(Own);
    expect([ctx.tenant, createChunk(Mail, [work()], { tenant: 7 }).chunk.tenant]).toEqual(['7', '7']);
    await expect(createJobContext(Mail).enqueue(Own)).rejects.toMatchObject({ code: 'TENANT_REQUIRED' });
  });
});

describe('the deploy that sets the option tenant', () => {
  const apps = new HandlerApps();
  const before = { ...context, tenant: undefined };
  const tenantOfJob = () => currentJob()?.tenant ?? 'none';

  it("keeps a tenant's job from a node without the option", async () => {
    await apps.boot({ mail: [Mail, tenantOfJob] }, { context: before, nodeId: 'old' });
    const { scheduler } = await apps.boot({}, { worker: false, context });
    const job = await storage.run({ tenantId: 7 }, () => scheduler.enqueue(Mail, work()));
    await until(async () => (await scheduler.explain(job.id)).reason === 'version_too_new');
    expect((await scheduler.explain(job.id)).sentence).toContain('`context.tenant` is not set on node "old"');
    await apps.boot({ mail: [Mail, tenantOfJob] }, { context });
    expect(await job.result()).toBe('7');
  });

  it('runs an earlier job as the tenant of its context, and warns about a perTenant job that has none', async () => {
    const { scheduler } = await apps.boot({}, { worker: false, context: before });
    const known = await storage.run({ tenantId: 7 }, () => scheduler.enqueue(Mail, work()));
    const unknown = await scheduler.enqueue(Mail, work());
    await apps.boot(
      { mail: [defineJob('mail', { perTenant: true, concurrency: 2 }), tenantOfJob] },
      { context },
    );
    expect([await known.result(), await unknown.result()]).toEqual(['7', 'none']);
    expect(apps.lines(new RegExp(`${unknown.id}.* has no tenant`))).toHaveLength(1);
  });
});
