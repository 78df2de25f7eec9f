/** Tests that one redrive of a parent repairs the batch that made it fail, and that `explain` and the preview predict this. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { randomBytes } from 'node:crypto';
import { describe, expect, it, jest } from '@jest/globals';
import {
  type BatchOptions,
  defineJob,
  type JobContext,
  type JobHandle,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { until } from '../../support/until.js';
import { aborted, type FlowHandler } from './flows.js';
import { bootFlow, failureOf } from './support.js';

const apps = new HandlerApps();
const Chapter = defineJob<string>('chapter');
const Page = defineJob<string>('page');
const Saga = defineJob<null>('saga');

const pages =
  (names: string[], options?: BatchOptions): FlowHandler =>
  async (ctx) =>
    (await ctx.all('pages', Page, names, options)).total;

/** A page whose name starts with `bad` fails until `fix` is called, and the page `slow` runs until it is canceled. */
async function boot(handler: FlowHandler, options?: Options) {
  const ran: string[] = [];
  let isBroken = true;
  const failIfBroken = () => {
    if (isBroken) throw new UnrecoverableError('broken');
  };
  const saga = async (_: null, ctx: JobContext) => {
    await ctx.step('reserve', () => 1, { compensate: failIfBroken });
    await ctx.step('ship', failIfBroken);
  };
  const page = async (name: string, ctx: JobContext) => {
    ran.push(name);
    if (name === 'slow') await aborted(ctx.signal);
    if (name.startsWith('bad')) failIfBroken();
  };
  const chapter = (name: string, ctx: JobContext) => pages([`good ${name}`, `bad ${name}`])(ctx, String);
  const flow = await bootFlow(apps, handler, {
    options,
    more: { page: [Page, page], chapter: [Chapter, chapter], saga: [Saga, saga] },
  });
  const { scheduler } = flow;
  const ends = ({ id }: Pick<JobHandle, 'id'>) => scheduler.handle(id).result();
  /** Awaits the failure of the job, fixes the pages, and forgets which of them have run. */
  const fix = async (job: JobHandle) => {
    await failureOf(scheduler, job);
    isBroken = false;
    ran.length = 0;
    return job;
  };
  const failedPageId = async () => (await scheduler.find({ name: Page, status: 'failed' })).jobs[0]?.id ?? '';
  return { ...flow, ran, ends, fix, failedPageId };
}

describe('the redrive of a parent', () => {
  it('runs only the failed children again, and the parent succeeds', async () => {
    const { scheduler, start, fix, ran, ends, failedPageId } = await boot(pages(['good', 'bad 1', 'bad 2']));
    const job = await fix(await start());

    const why = await scheduler.explain(job.id);
    expect(why.fix).toContain('first redrives 2 failed child jobs');
    expect([why.sentence, why.fix, ...apps.lines(/./)].join()).not.toMatch(/undo|compensation|start over/);
    expect(await scheduler.explain(await failedPageId())).toMatchObject({
      failedParentId: job.id,
      fix: expect.stringContaining(`redrive ${job.id}`),
    });

    await scheduler.redrive(job.id);
    expect(await ends(job)).toBe(3);
    expect(ran.sort()).toEqual(['bad 1', 'bad 2']);
  });

  it.each([
    ['its id', (id: string) => ({ id }), { matched: 1, children: 4 }],
    ['its name', () => ({ name: 'flow' }), { matched: 1, children: 4 }],
    ['its name and that of the leaves', () => ({ name: ['flow', 'page'] }), { matched: 3, children: 2 }],
    ['the status', () => ({ status: 'failed' as const }), { matched: 5 }],
  ])('repairs nested batches if a filter names %s', async (_, filterOf, counts) => {
    const { scheduler, start, fix, ran, ends, failedPageId } = await boot((ctx) =>
      ctx.all('chapters', Chapter, ['a', 'b']).then(({ succeeded }) => succeeded),
    );
    const job = await fix(await start());
    expect(await scheduler.explain(await failedPageId())).toMatchObject({ failedParentId: job.id });

    expect(await scheduler.redrive(filterOf(job.id), { preview: true })).toEqual(counts);
    expect(await scheduler.redrive(filterOf(job.id))).toEqual({
      ...counts,
      changed: counts.matched,
      aborted: false,
    });
    expect(await ends(job)).toBe(2);
    expect(ran.sort()).toEqual(['bad a', 'bad b']);
  });

  it('redrives a child once, although the child fails again before the filter reaches the parent', async () => {
    const { app, scheduler, start, ran, failedPageId } = await boot(pages(['bad', 'bad']));
    const job = await start();
    await failureOf(scheduler, job);
    const filter = { id: [job.id, await failedPageId()] };
    const { jobs } = connectionOf(app);
    const control = jobs.control.bind(jobs);
    jest.spyOn(jobs, 'control').mockImplementationOnce(async (...given) => {
      jobs.travel(1_000);
      const step = await control(...given);
      await until(async () => (await scheduler.count({ name: Page, status: 'failed' })) === 2);
      return step;
    });
    expect(await scheduler.redrive(filter)).toEqual({ matched: 2, changed: 2, children: 1, aborted: false });
    await until(async () => (await scheduler.count({ status: 'failed' })) === 3);
    expect(ran).toHaveLength(4);
  });

  it('succeeds after the child alone was redriven', async () => {
    const { scheduler, start, fix, ran, ends, failedPageId } = await boot(pages(['bad']));
    const job = await fix(await start());
    const id = await failedPageId();
    await scheduler.redrive(id);
    await ends({ id });
    expect(await scheduler.redrive({ id: job.id }, { preview: true })).toEqual({ matched: 1 });
    await scheduler.redrive(job.id);
    expect(await ends(job)).toBe(1);
    expect(ran).toEqual(['bad']);
  });

  it('says that a failFast batch with a canceled child will fail again, and never runs that child', async () => {
    const { scheduler, start, fix, ran, ends } = await boot(
      pages(['slow', 'bad'], { onFailure: 'failFast' }),
    );
    const job = await fix(await start());

    expect(await scheduler.explain(job.id)).toMatchObject({
      failsAgain: true,
      fix: expect.stringMatching(
        /^One redrive cannot repair this job.*step "pages" will fail again, because 1 of its jobs was canceled/,
      ),
    });
    expect(await scheduler.redrive({ id: job.id }, { preview: true })).toEqual({
      matched: 1,
      children: 1,
      failAgain: 1,
    });
    await scheduler.redrive(job.id);
    await expect(ends(job)).rejects.toThrow('BATCH_FAILED');
    expect(ran).toEqual(['bad']);
  });

  it('repairs a batch whose canceled children stay within maxFailures', async () => {
    const { scheduler, start, fix, ends } = await boot(pages(['slow', 'bad 1', 'bad 2'], { maxFailures: 1 }));
    const job = await fix(await start());
    const why = await scheduler.explain(job.id);
    expect(why).not.toMatchObject({ failsAgain: true });
    expect(why.fix).toContain('continues without 1 canceled child job');
    await scheduler.redrive(job.id);
    expect(await ends(job)).toBe(3);
  });

  it('leaves the old children alone if the parent starts over', async () => {
    const { scheduler, start, fix, ran, ends, failedPageId } = await boot(async (ctx, did) => {
      await ctx.step('charge', () => 1, { compensate: () => undefined });
      return pages(['bad'])(ctx, did);
    });
    const job = await fix(await start());
    const childId = await failedPageId();
    expect(await scheduler.explain(job.id)).toMatchObject({
      sentence: expect.stringContaining('Its steps were undone'),
      fix: expect.stringContaining('start over from its first undone step, "charge"'),
    });
    expect((await scheduler.explain(childId)).fix).toContain('enqueues a new batch in place of this job');

    await scheduler.redrive(job.id);
    await ends(job);
    expect(await scheduler.explain(childId)).toMatchObject({
      status: 'failed',
      fix: expect.stringContaining('may be done twice'),
    });
    expect(ran).toEqual(['bad']);
  });

  it.each(['all', 'allSettled'] as const)(
    'repairs two parallel batches that were awaited with Promise.%s',
    async (method) => {
      const { scheduler, start, fix, ran, ends } = await boot(async (ctx) => {
        const batches = ['a', 'b'].map((name) => ctx.all(name, Page, [`bad ${name}`]));
        if (method === 'allSettled') await Promise.allSettled(batches);
        await Promise.all(batches);
      });
      const job = await fix(await start());
      await scheduler.redrive(job.id);
      await ends(job);
      expect(ran.sort()).toEqual(['bad a', 'bad b']);
    },
  );

  it('says that a batch stays failed if the handler has replaced its error after a step', async () => {
    const { scheduler, start, fix } = await boot(async (ctx) => {
      await ctx.all('pages', Page, ['bad']).catch(() => ctx.step('notify', () => undefined));
      throw new UnrecoverableError('The upload has failed.');
    });
    const job = await fix(await start());
    expect((await scheduler.explain(job.id)).fix).toContain('The failed jobs of step "pages" stay failed');
  });

  it("says the same if the handler has thrown after a batch with onFailure: 'continue'", async () => {
    const { scheduler, start, fix } = await boot(async (ctx) => {
      await ctx.all('pages', Page, ['bad'], { onFailure: 'continue' });
      throw new UnrecoverableError('The upload has failed.');
    });
    const job = await fix(await start());
    expect((await scheduler.explain(job.id)).fix).toContain('The failed jobs of step "pages" stay failed');
  });

  it('names the child whose undo has failed, and the advised two redrives repair the parent', async () => {
    const { scheduler, start, fix, ends } = await boot((ctx) =>
      ctx.all('sagas', Saga, [null]).then(() => 'done'),
    );
    const job = await fix(await start());
    const id = (await scheduler.find({ name: Saga })).jobs[0]?.id ?? '';
    expect((await scheduler.explain(job.id)).fix).toMatch(new RegExp(`redrive ${id}.*redrive ${job.id}`));

    await scheduler.redrive(id);
    await expect(ends({ id })).rejects.toThrow('broken');
    await scheduler.redrive(job.id);
    expect(await ends(job)).toBe('done');
  });

  it('leaves the children of a batch alone whose failure the handler has caught', async () => {
    const { scheduler, start, fix, ran, ends } = await boot(async (ctx, did) => {
      await ctx.all('optional', Page, ['bad extra']).catch(() => undefined);
      return pages(['bad'])(ctx, did);
    });
    const job = await fix(await start());
    await scheduler.redrive(job.id);
    await ends(job);
    expect(ran).toEqual(['bad']);
  });

  it('repairs a batch whose error was rethrown after a step, also with encryption', async () => {
    const encryption = { keys: { one: randomBytes(32).toString('base64') } };
    const { scheduler, start, fix, ends } = await boot(
      async (ctx, did) => {
        try {
          return await pages(['bad'])(ctx, did);
        } catch (error) {
          await ctx.step('notify', () => undefined);
          throw error;
        }
      },
      { encryption },
    );
    const job = await fix(await start());
    await scheduler.redrive(job.id);
    expect(await ends(job)).toBe(1);
  });

  it('redrives no child if a live job holds the business key of the parent', async () => {
    const { scheduler, fix } = await boot(pages(['bad']));
    const job = await fix(await scheduler.enqueueNamed('flow', null, { businessKey: 'upload' }));
    await scheduler.enqueueNamed('flow', null, { businessKey: 'upload', delay: '1h' });

    await expect(scheduler.redrive(job.id)).rejects.toMatchObject({ code: 'BUSINESS_KEY_HELD' });
    expect(await scheduler.redrive({ name: 'flow' })).toEqual({ matched: 1, changed: 0, aborted: false });
    expect(await scheduler.count({ name: Page, status: 'failed' })).toBe(1);
  });
});

describe('through forTenant, the redrive of a parent', () => {
  const storage = new AsyncLocalStorage<{ tenant: string }>();
  const context: Options['context'] = {
    tenant: 'tenant',
    capture: () => storage.getStore(),
    run: (saved, _, next) => storage.run(saved as { tenant: string }, next),
  };

  async function bootWithChildrenOf(tenant: string) {
    const flow = await boot((ctx, did) => storage.run({ tenant }, () => pages(['bad'])(ctx, did)), {
      context,
    });
    const own = flow.scheduler.forTenant('acme');
    return { ...flow, own, job: await flow.fix(await own.enqueueNamed('flow', null)) };
  }

  it("redrives the tenant's own children", async () => {
    const { own, job, ends } = await bootWithChildrenOf('acme');
    await own.redrive(job.id);
    expect(await ends(job)).toBe(1);
  });

  it("leaves another tenant's children alone and says so, although an operator can redrive them", async () => {
    const { scheduler, own, job, ran, ends, failedPageId } = await bootWithChildrenOf('other');
    expect(await own.explain(job.id)).toMatchObject({ failsAgain: true });
    expect(JSON.stringify(await scheduler.forTenant('other').explain(await failedPageId()))).not.toContain(
      job.id,
    );

    for (const redrive of [() => own.redrive(job.id), () => scheduler.redrive({ tenant: 'acme' })]) {
      await redrive();
      await expect(ends(job)).rejects.toThrow('BATCH_FAILED');
    }
    expect(ran).toEqual([]);

    await scheduler.redrive(job.id);
    expect(await ends(job)).toBe(1);
  });
});

it('explain does not say that steps were undone for a canceled parent without compensations', async () => {
  const { scheduler, start, ran, ends } = await boot(pages(['slow']));
  const job = await start();
  await until(() => ran.length > 0);
  await scheduler.cancel(job.id);
  await expect(ends(job)).rejects.toMatchObject({ code: 'JOB_CANCELED' });
  expect((await scheduler.explain(job.id)).sentence).not.toContain('undone');
});
