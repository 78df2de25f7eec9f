/** Erases a tenant's jobs by their tag, and searches the whole database for the tenant's text. */
import { describe, expect, it, jest } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import {
  defineJob,
  type JobContext,
  type JobScheduler,
  OnJobFailure,
  RatchetStatistics,
  RecurringScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { z } from 'zod';
import type { JobRecords } from '../../../lib/store/jobs/job-records.js';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { pollOption } from '../../support/poll.js';
import { until } from '../../support/until.js';
import { testKey } from '../../support/encryption-key.js';

interface Work {
  tenant: string;
  text: string;
}

const apps = new HandlerApps();
const SECRET = 'ada@secret.example';
const WORK = { tenant: 'acme', text: SECRET };
const OTHER = { tenant: 'other', text: 'text of another tenant' };
const tag = 'tenant:acme';
const tags = ({ tenant }: Work) => [`tenant:${tenant.trim()}`];
const AT_ONCE = { maxRetries: 30, backoff: { type: 'fixed', delay: 1 } } as const;
const Dropped = defineJob<Work>('dropped', { ...AT_ONCE, tags, history: 'drop', keepLogs: true });
const Tagged = defineJob<Work>('tagged', { tags });
const Child = defineJob<string>('child');
const OPTIONS = { poll: pollOption('100ms') };
const NO_WORKER = { worker: false } as const;

/** The memory store has no dump, but keeps everything about a job in that job. */
const dump = async (): Promise<string> => (await apps.testStore.dump?.()) ?? '';
const gone = (scheduler: JobScheduler, id: string) => until(async () => !(await scheduler.get(id)));

async function erase(scheduler: JobScheduler): Promise<void> {
  await scheduler.cancel({ tag });
  await scheduler.discard({ tag });
  expect(await scheduler.count({ tag })).toBe(0);
  expect(await dump()).not.toContain(SECRET);
}

function failuresOf(definition: typeof Tagged, handle: () => unknown = () => undefined) {
  @Injectable()
  class Failures {
    @OnJobFailure(definition)
    handle(): unknown {
      return handle();
    }
  }
  return { providers: [Failures] };
}

describe("a job with history: 'drop'", () => {
  // MongoDB moves the executions of a job to another collection when there are more than 20.
  it.each([1, 25])('leaves no error text when it succeeds after %d failures', async (failures) => {
    const handler = ({ text }: Work, ctx: JobContext) => {
      if (ctx.execution <= failures) throw new Error(text);
    };
    const { scheduler } = await apps.boot({ dropped: [Dropped, handler] }, OPTIONS);
    await gone(scheduler, (await scheduler.enqueue(Dropped, WORK)).id);
    await until(async () => !(await dump()).includes(SECRET), 5_000);
  });

  it('is erased by a discard if its node has died before it could clean up', async () => {
    const handler = async ({ text }: Work, ctx: JobContext) => {
      ctx.logger.log(text);
      await ctx.step('read', () => text.repeat(2_000));
      await until(async () => (await scheduler.logs(ctx.jobId)).length > 0);
      if (ctx.execution <= 25) throw new Error(text);
      if (text !== SECRET) throw new UnrecoverableError(text);
    };
    const { app, scheduler } = await apps.boot({ dropped: [Dropped, handler] }, OPTIONS);
    for (const method of ['deleteLogs', 'deleteSteps'] as const)
      jest.spyOn(connectionOf(app).jobs, method).mockResolvedValue();
    const other = await scheduler.enqueue(Dropped, OTHER);
    await gone(scheduler, (await scheduler.enqueue(Dropped, WORK)).id);
    await expect(other.result()).rejects.toThrow(OTHER.text);

    await erase(scheduler);
    const kept = [scheduler.executions(other.id), scheduler.logs(other.id), scheduler.steps(other.id)];
    for (const rows of await Promise.all(kept)) expect(JSON.stringify(rows[0])).toContain(OTHER.text);
  });

  it('leaves no error of a handler that ends after a later attempt has succeeded', async () => {
    const mayEnd = deferred();
    const handler = async ({ text }: Work, ctx: JobContext) => {
      if (ctx.execution === 1) await mayEnd.promise.then(() => Promise.reject(new Error(text)));
    };
    const { app, scheduler } = await apps.boot({ dropped: [Dropped, handler] }, OPTIONS);
    const recordLate = jest.spyOn(connectionOf(app).queue, 'recordLate');
    await gone(scheduler, (await scheduler.enqueue(Dropped, WORK, { timeout: 200 })).id);
    await erase(scheduler);
    mayEnd.resolve();
    await (
      await until(() => recordLate.mock.results[0])
    ).value;
    expect(await dump()).not.toContain(SECRET);
  });

  it('takes along the failure job from before its redrive, also by a tag of the call', async () => {
    const Untagged = defineJob<Work>('untagged', { history: 'drop' });
    let isBroken = true;
    const handler = ({ text }: Work) => isBroken && Promise.reject(new UnrecoverableError(text));
    const { scheduler } = await apps.boot({ untagged: [Untagged, handler] }, OPTIONS, failuresOf(Untagged));
    const jobs = [
      await scheduler.enqueue(Untagged, WORK, { tags: [tag] }),
      await scheduler.enqueue(Untagged, OTHER),
    ];
    await until(async () => (await scheduler.count({ status: 'succeeded' })) === 2);
    isBroken = false;
    await scheduler.redrive({ status: 'failed' });
    for (const { id } of jobs) await gone(scheduler, id);
    await erase(scheduler);
    expect(await scheduler.count()).toBe(1);
  });

  it('leaves no payload in the occurrence of a schedule that had to wait', async () => {
    const mayEnd = deferred();
    const texts: string[] = [];
    const handler = ({ text }: Work) => mayEnd.promise.then(() => texts.push(text));
    const { app, scheduler } = await apps.boot({ dropped: [Dropped, handler] }, OPTIONS);
    const recurring = app.get(RecurringScheduler);
    await recurring.create({ id: 'rare', every: '30d', overlap: 'queue', job: Dropped, payload: OTHER });
    await recurring.trigger('rare');
    expect(await recurring.trigger('rare', { payload: WORK })).toMatchObject({ outcome: 'waiting' });
    mayEnd.resolve();
    await until(async () => texts.includes(SECRET) && (await scheduler.count()) === 0);
    await erase(scheduler);
  });
});

describe('a job that was enqueued without its definition', () => {
  const producer = async () => (await apps.boot({}, NO_WORKER)).scheduler;
  const eraser = async () => (await apps.boot({ tagged: [Tagged, () => undefined] }, NO_WORKER)).scheduler;

  it.each([undefined, { a: 1 }, {}, 'text', [1]])(
    'gets its tags before it runs, passes them on, and keeps the metadata %j',
    async (metadata) => {
      const seen: unknown[] = [];
      const handler = async ({ text }: Work, ctx: JobContext) => {
        seen.push(ctx.tags, ctx.metadata);
        await ctx.enqueue(Child, text);
        throw new UnrecoverableError(text);
      };
      const outsider = await producer();
      const { id } = await outsider.enqueueNamed('tagged', WORK, { tags: ['own'], metadata });
      await apps.boot({ tagged: [Tagged, handler], child: [Child, String] }, OPTIONS, failuresOf(Tagged));
      await until(async () => (await outsider.count({ status: 'succeeded' })) === 2);

      expect(seen).toEqual([[tag, 'own'], metadata]);
      const job = await outsider.get(id);
      expect([job?.tags, job?.metadata]).toEqual(seen);
      expect(await outsider.count({ tag })).toBe(3);
      await erase(outsider);
    },
  );

  it('gets its tags if it has a limit, and is encrypted', async () => {
    const Limited = defineJob<Work>('limited', { tags, concurrency: 1 });
    const encryption = { keys: { first: testKey() } };
    const outsider = (await apps.boot({}, { ...NO_WORKER, encryption })).scheduler;
    const job = await outsider.enqueueNamed('limited', WORK, { metadata: { a: 1 } });
    await apps.boot({ limited: [Limited, () => undefined] }, { ...OPTIONS, encryption });
    await job.result();
    expect(await outsider.get(job.id)).toMatchObject({ tags: [tag], metadata: { a: 1 } });
  });

  it.each<[string, (scheduler: JobScheduler) => Promise<number>]>([
    ['count', (scheduler) => scheduler.count({ tag })],
    ['find', async (scheduler) => (await scheduler.find({ tag })).jobs.length],
    ['findAll', async (scheduler) => Number(!(await scheduler.findAll({ tag }).next()).done)],
    ['a preview', async (scheduler) => (await scheduler.cancel({ tag }, { preview: true })).matched],
    ['cancel', async (scheduler) => (await scheduler.cancel({ tag })).changed],
  ])('is found by %s while it is pending, in a process that has the handler', async (_, count) => {
    const outsider = await producer();
    for (const work of [WORK, OTHER]) await outsider.enqueueNamed('tagged', work, { delay: '1d' });
    expect(await count(await eraser())).toBe(1);
  });

  it('is erased although it never ran, also if it was canceled before', async () => {
    const outsider = await producer();
    const large = { ...WORK, text: SECRET.repeat(500) };
    await Promise.all(Array.from({ length: 250 }, () => outsider.enqueueNamed('tagged', large)));
    await outsider.cancel((await outsider.enqueueNamed('tagged', WORK)).id);
    const other = await outsider.enqueueNamed('tagged', OTHER);
    await erase(await eraser());
    expect((await outsider.find()).jobs).toMatchObject([{ id: other.id, status: 'pending' }]);
  });

  it('still runs if its tags cannot be derived, and a warning names the job', async () => {
    const job = await (await producer()).enqueueNamed('tagged', {});
    const { scheduler } = await apps.boot({ tagged: [Tagged, () => 'ran'] }, OPTIONS);
    expect(await job.result()).toBe('ran');
    expect(await scheduler.count({ tag })).toBe(0);
    expect(apps.lines(/filter by tag/)[0]).toContain(job.id);
  });

  describe('and whose payload fails the schema', () => {
    const schema = z.object({ tenant: z.string(), user: z.number(), text: z.number() });
    const tags = ({ tenant, user }: z.infer<typeof schema>) => [`tenant:${tenant}`, `user:${user}`];
    const Strict = defineJob('strict', { schema, tags, maxRetries: 0 });
    const INVALID = { ...WORK, user: '7' };

    it('is erased from the dead letter with its failure job, also by a process without the handler', async () => {
      const outsider = await producer();
      await outsider.enqueueNamed('strict', INVALID);
      await apps.boot({ strict: [Strict, () => undefined] }, OPTIONS, failuresOf(Strict as never));
      await until(async () => (await outsider.count({ status: ['failed', 'succeeded'] })) === 2);
      expect(await outsider.count({ tag: 'user:7' })).toBe(2);
      await erase(outsider);
      expect(apps.lines(/filter by tag/)).toEqual([expect.stringContaining('unvalidated payload')]);
    });

    it.each([undefined, null, {}])(
      'gets no tag from a field that is %j, but its other tags',
      async (user) => {
        const { id } = await (await producer()).enqueueNamed('strict', { ...WORK, user });
        const { scheduler } = await apps.boot({ strict: [Strict, () => undefined] }, NO_WORKER);
        expect((await scheduler.find({ tag })).jobs).toMatchObject([{ id, tags: [tag] }]);
        expect(apps.lines(/filter by tag/)[0]).toContain(id);
      },
    );

    it('gets tags only from the form that the definition expects, because a field can change its meaning', async () => {
      const outsider = await producer();
      const enqueue = (version: number, owner?: string) =>
        outsider.enqueue(defineJob<unknown>('strict', { version }), { ...INVALID, tenant: 'other', owner });
      const { id } = await enqueue(1, 'acme');
      await Promise.all([enqueue(1), enqueue(3)]);
      const upcast = (old: unknown) => ({ ...INVALID, tenant: (old as { owner: string }).owner.trim() });
      const Second = defineJob('strict', { schema, tags, version: 2, upcast });
      const { scheduler } = await apps.boot({ strict: [Second, () => undefined] }, NO_WORKER);
      expect((await scheduler.find({ tag })).jobs).toMatchObject([{ id }]);
      expect(await scheduler.count({ tag: 'tenant:other' })).toBe(0);
    });
  });

  it('is read by only the first of several actions, whichever tenant it belongs to', async () => {
    const outsider = await producer();
    const jobs = await Promise.all(Array.from({ length: 250 }, () => outsider.enqueueNamed('tagged', OTHER)));
    await outsider.cancel({ id: jobs.slice(40).map(({ id }) => id) });
    const derive = jest.fn(tags);
    const Counting = defineJob<Work>('tagged', { tags: derive });
    const { scheduler } = await apps.boot({ tagged: [Counting, () => undefined] }, NO_WORKER);
    for (const tenant of ['a', 'b', 'c']) await scheduler.discard({ tag: `tenant:${tenant}` });
    expect(await scheduler.count({ tag: 'tenant:other' })).toBe(250);
    expect(derive).toHaveBeenCalledTimes(250);
  });

  it("does not fail another tenant's action if its tags cannot be stored", async () => {
    await (await producer()).enqueueNamed('tagged', OTHER);
    const { app, scheduler } = await apps.boot({ tagged: [Tagged, () => undefined] }, NO_WORKER);
    Object.assign(connectionOf(app).jobs, { addTags: () => Promise.reject(new Error('read only')) });
    expect(await scheduler.cancel({ tag })).toMatchObject({ matched: 0 });
  });

  it("is not given the tags of an older definition by another tenant's action", async () => {
    const { id } = await (await producer()).enqueue(defineJob<Work>('tagged', { version: 2 }), OTHER);
    const scheduler = await eraser();
    await scheduler.cancel({ tag });
    expect((await scheduler.get(id))?.tags).toEqual([]);
  });

  it('is found by reads that write nothing, and an action waits only for the matching jobs', async () => {
    const outsider = await producer();
    const { id } = await outsider.enqueueNamed('tagged', WORK);
    const other = await outsider.enqueueNamed('tagged', OTHER);
    const { app, scheduler } = await apps.boot({ tagged: [Tagged, () => undefined] }, NO_WORKER);
    const addTags = jest.spyOn(connectionOf(app).jobs as Required<JobRecords>, 'addTags');
    expect(await scheduler.count({ tag })).toBe(1);
    expect((await scheduler.find({ tag })).jobs).toMatchObject([{ id, tags: [tag] }]);
    expect(await scheduler.cancel({ tag }, { preview: true })).toMatchObject({ matched: 1 });
    expect(addTags).not.toHaveBeenCalled();
    await scheduler.cancel({ tag });
    expect(addTags.mock.calls).toEqual([
      [[{ id, tags: [tag] }], 'action'],
      [[{ id: other.id, tags: ['tenant:other'] }], 'optional'],
    ]);
  });

  it("is listed and counted once by the scheduler and the dashboard's statistics, among other jobs", async () => {
    const outsider = await producer();
    const { app, scheduler } = await apps.boot({ tagged: [Tagged, () => undefined] }, NO_WORKER);
    const others = () => Promise.all([1, 2, 3].map(() => outsider.enqueueNamed('tagged', OTHER)));
    const ids: string[] = [];
    for (const own of [[], [tag], []]) {
      ids.unshift((await outsider.enqueueNamed('tagged', WORK, { tags: own })).id);
      await others();
      ids.unshift((await scheduler.enqueue(Tagged, WORK)).id);
    }
    await outsider.cancel(ids.at(-1)!);
    const statistics = app.get(RatchetStatistics);
    expect(await statistics.count({ tag })).toEqual({ count: 6, estimated: false });
    expect(await statistics.count({ tag }, 'cancel')).toEqual({ count: 5, estimated: false });
    expect(await scheduler.count({ tag })).toBe(6);
    for (const list of [scheduler.find.bind(scheduler), statistics.search.bind(statistics)]) {
      const first = await list({ tag }, { limit: 2 });
      const second = await list({ tag }, { limit: 4, cursor: first.cursor });
      expect([first.jobs, second.jobs].map((jobs) => jobs.map(({ id }) => id))).toEqual([
        ids.slice(0, 2),
        ids.slice(2),
      ]);
    }
  });

  it('is no longer searched for once the signal has aborted', async () => {
    const outsider = await producer();
    await Promise.all(Array.from({ length: 250 }, () => outsider.enqueueNamed('tagged', OTHER)));
    const stop = new AbortController();
    const derive = jest.fn(() => (stop.abort(), []));
    const Stopping = defineJob<Work>('tagged', { tags: derive });
    const { scheduler } = await apps.boot({ tagged: [Stopping, () => undefined] }, NO_WORKER);
    expect(await scheduler.cancel({ tag }, { signal: stop.signal })).toMatchObject({ aborted: true });
    expect(derive.mock.calls.length).toBeLessThan(250);
  });

  it('makes a discard fail if its tags cannot be stored', async () => {
    await (await producer()).cancel((await (await producer()).enqueueNamed('tagged', WORK)).id);
    const { app, scheduler } = await apps.boot({ tagged: [Tagged, () => undefined] }, NO_WORKER);
    Object.assign(connectionOf(app).jobs, { addTags: () => Promise.reject(new Error('read only')) });
    expect(await scheduler.count({ tag })).toBe(1);
    await expect(scheduler.discard({ tag })).rejects.toThrow('read only');
  });
});

it('does not derive the tags of a job again if its function has returned none', async () => {
  const derive = jest.fn(() => []);
  const Bare = defineJob<Work>('bare', { tags: derive });
  const { scheduler } = await apps.boot({ bare: [Bare, () => undefined] }, NO_WORKER);
  const { id } = await scheduler.enqueue(Bare, WORK);
  await scheduler.cancel({ tag });
  expect(derive).toHaveBeenCalledTimes(1);
  expect((await scheduler.get(id))?.metadata).toBeUndefined();
});
