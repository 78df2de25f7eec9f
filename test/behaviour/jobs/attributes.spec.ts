/** Follows the attributes of a job from each call that creates jobs to `get` and `ctx`. The store contract checks the stores. */
import { afterAll, afterEach, beforeAll, describe, expect, it, jest } from '@jest/globals';
import {
  type ChunkItem,
  currentJob,
  defineJob,
  Job,
  type JobContext,
  OnJobFailure,
  RecurringScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { createJobContext } from 'nestjs-ratchet/testing';
import { type EnqueueOverrides } from '../../../lib/jobs/definition/enqueue-options.js';
import {
  ATTRIBUTES,
  CONTEXT_ATTRIBUTES,
  PLAIN_ATTRIBUTES,
} from '../../../lib/jobs/definition/job-attributes.js';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { pick } from '../../../lib/support/collections/pick.js';
import { EXAMPLES } from '../../../lib/testing/contract/store/attribute-examples.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { testKey } from '../../support/encryption-key.js';

/** The attributes that are options of the same name. */
const NAMES = [...PLAIN_ATTRIBUTES, 'tags', 'metadata'] as const;
const IN_CONTEXT = [...CONTEXT_ATTRIBUTES, 'tags', 'metadata'] as const;
type Values = Pick<EnqueueOverrides, (typeof NAMES)[number]>;

const valuesOf = (index: 0 | 1, names: readonly (keyof Values)[] = NAMES): Values =>
  Object.fromEntries(names.map((name) => [name, EXAMPLES[name][index]]));
const [FIRST, SECOND] = [valuesOf(0), valuesOf(1)];
const inherited = (from: 'fromSchedule' | 'fromFailedJob'): Values =>
  valuesOf(
    0,
    NAMES.filter((name) => ATTRIBUTES[name][from] === true),
  );

const Plain = defineJob<object>('plain');
const Parent = defineJob<object>('parent');
const Failing = defineJob<object>('failing');
const Chunked = defineJob<object>('chunked');
const encryption = { keys: { first: testKey() } };

/** The attributes that each job's `ctx` showed, by the id of the job. */
const seen = new Map<string, object>();
const note = (ctx: JobContext): void => void seen.set(ctx.jobId, pick(ctx, IN_CONTEXT));

class Handlers {
  @Job(Plain)
  plain(_: unknown, ctx: JobContext): void {
    note(ctx);
  }

  @Job(Parent)
  async parent(_: unknown, ctx: JobContext): Promise<void> {
    await ctx.step('child', async () => (await ctx.enqueue(Plain, {}, FIRST)).id);
    await ctx.all('children', Plain, [{}], FIRST);
  }

  @Job(Failing)
  failing(): void {
    throw new UnrecoverableError('broken');
  }

  @OnJobFailure(Failing)
  failed(): void {
    note(currentJob()!);
  }

  @Job(Chunked, { chunk: { size: 2 } })
  chunked(items: ChunkItem<object>[]): void {
    for (const item of items) seen.set(item.ctx.jobId, pick(currentJob()!, IN_CONTEXT));
  }
}

describe.each([new ListKit(), new StoreKit()])('the attributes of a job under $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  async function boot() {
    const under = await kit.boot([Handlers], { encryption });
    /** Runs all jobs, and compares those with this name, oldest first. Attributes that are left out must not be set. */
    const expectJobs = async (name: string, ...expected: Values[]): Promise<void> => {
      await under.tester.drain({ within: '1m' });
      const jobs = [...(await under.scheduler.find({ name })).jobs].reverse();
      const whole = expected.map((values) => ({ tags: [], ...values }));
      expect(jobs.map((job) => ({ get: pick(job, NAMES), ctx: seen.get(job.id) }))).toEqual(
        whole.map((values) => ({ get: values, ctx: pick(values, IN_CONTEXT) })),
      );
    };
    return { ...under, expectJobs };
  }

  it('come from enqueue, enqueueNamed, and the call or the item of enqueueMany', async () => {
    const { scheduler, expectJobs } = await boot();
    await scheduler.enqueue(Plain, {}, FIRST);
    await scheduler.enqueueNamed('plain', {}, SECOND);
    const items = [{}, { options: {} }, { options: SECOND }].map((item) => ({ payload: {}, ...item }));
    await scheduler.enqueueMany(Plain, items, FIRST);
    await expectJobs('plain', FIRST, SECOND, FIRST, FIRST, SECOND);
  });

  it('come from enqueueBatch, ctx.enqueue and ctx.all', async () => {
    const { scheduler, expectJobs } = await boot();
    await scheduler.enqueueBatch(Plain, [{}], FIRST);
    await scheduler.enqueue(Parent, {}, SECOND);
    await expectJobs('plain', FIRST, FIRST, FIRST);
  });

  it('show in the context of a chunk whose jobs share them', async () => {
    const { scheduler, expectJobs } = await boot();
    await scheduler.enqueueMany(Chunked, [{ payload: {} }, { payload: {} }], FIRST);
    await expectJobs('chunked', FIRST, FIRST);
  });

  it('are inherited by the job of a failure handler as declared', async () => {
    const { scheduler, expectJobs } = await boot();
    await scheduler.enqueue(Failing, {}, FIRST);
    await expectJobs('failing#failed', inherited('fromFailedJob'));
  });

  it('are inherited by the jobs of a schedule as declared, also after an update', async () => {
    const { app, tester, scheduler } = await boot();
    const recurring = app.get(RecurringScheduler);
    const values = inherited('fromSchedule');
    await recurring.create({ id: 'daily', every: '1d', job: Plain, payload: {}, ...values });
    await recurring.update('daily', { name: 'Daily' });
    await tester.fire('daily');
    await tester.drain();
    await recurring.trigger('daily');
    await tester.drain();
    const { jobs } = await scheduler.find({ name: 'plain' });
    expect(jobs).toMatchObject([values, values]);
  });

  it.each(PLAIN_ATTRIBUTES)('cannot have a large %s, whose bytes would not be counted', async (name) => {
    const { scheduler } = await boot();
    await expect(scheduler.enqueue(Plain, {}, { [name as string]: 'x'.repeat(2_000) })).rejects.toThrow(name);
  });
});

describe('the attributes of a job', () => {
  const apps = new HandlerApps();

  it('survive the spool', async () => {
    const entries: string[] = [];
    const spool = { put: async (entry: string) => entries.push(entry) };
    const { app, scheduler } = await apps.boot({}, { worker: false, spool, encryption });
    const down = new StoreError('unavailable', 'down', undefined);
    const insert = jest.spyOn(connectionOf(app).jobs, 'insert').mockRejectedValue(down);
    const { id, spooled } = await scheduler.enqueue(Plain, {}, FIRST);
    insert.mockRestore();
    await scheduler.restore(entries[0]!);
    expect([spooled, await scheduler.get(id)]).toMatchObject([true, FIRST]);
  });

  it('can be set in createJobContext', () => {
    const values = pick(FIRST, IN_CONTEXT);
    expect(pick(createJobContext(values), IN_CONTEXT)).toEqual(values);
  });
});
