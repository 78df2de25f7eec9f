/** Tests that an operator's action does what its preview has said, whatever happens to the jobs in between. */
import { describe, expect, it, jest } from '@jest/globals';
import * as fc from 'fast-check';
import {
  defineJob,
  type JobContext,
  type JobHandle,
  RatchetBuckets,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { type ActionOutcome, readAction } from '../../../lib/admin/operator/action.js';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const Task = defineJob<string>('task');
const Debounced = defineJob<string>('debounced', { debounce: { key: () => 'key', period: 1 } });
const Ledger = defineJob<string>('ledger', {
  concurrency: { limit: 1, key: () => 'key', onFailure: 'hold' },
});
const Parent = defineJob<{ children: string[]; undoes?: true; allows?: number }>('parent');
const BY = { actor: 'ann', via: 'dashboard' } as const;
const LATER = { delay: '1d' } as const;

/** A task fails while its payload is in `broken`. */
async function boot() {
  const broken = new Set(['bad']);
  const task = (name: string) => {
    if (broken.has(name)) throw new UnrecoverableError('broken');
  };
  const parent = async (
    { children, undoes, allows }: { children: string[]; undoes?: true; allows?: number },
    ctx: JobContext,
  ) => {
    if (undoes) await ctx.step('reserve', () => 1, { compensate() {} });
    await ctx.all('tasks', Task, children, allows ? { maxFailures: allows } : {});
    await ctx.step('ship', () => task('bad'));
  };
  const { app, scheduler } = await apps.boot({
    task: [Task, task],
    debounced: [Debounced, task],
    ledger: [Ledger, task],
    parent: [Parent, parent],
  });
  const operator = app.get(Operator);
  const ended = async <Job extends Pick<JobHandle, 'id'>>(job: Job) => {
    await until(async () => (await scheduler.get(job.id))?.endedAt);
    return job;
  };
  const preview = (action: object) => operator.preview(readAction(action));
  /** Sends the action as the dashboard does. */
  const confirm = (action: object, { asOf, seen, counted }: ActionOutcome) =>
    operator.act(readAction(JSON.parse(JSON.stringify({ ...action, asOf, seen, counted }))), BY);
  const failedChildren = async () => (await scheduler.find({ name: Task, status: 'failed' })).jobs;
  return { app, scheduler, operator, broken, ended, preview, confirm, failedChildren };
}

describe('an action after its preview', () => {
  it.each(['id', 'filter'])(
    'does not discard a job that was redriven and has succeeded, by %s',
    async (by) => {
      const { scheduler, broken, ended, preview, confirm } = await boot();
      const job = await ended(await scheduler.enqueue(Task, 'bad'));
      const action = { kind: 'discard', ...(by === 'id' ? { id: job.id } : { filter: { id: job.id } }) };
      const previewed = await preview(action);
      broken.clear();
      await scheduler.redrive(job.id);
      await ended(job);

      expect(await confirm(action, previewed)).toMatchObject({
        changed: 0,
        outdated: 1,
        sentence: expect.stringContaining('changed since it was shown'),
      });
      expect(await scheduler.get(job.id)).toMatchObject({ status: 'succeeded' });
    },
  );

  it('does not discard a job that ends again between the check and the deletion', async () => {
    const { app, scheduler, broken, ended, preview, confirm } = await boot();
    const job = await ended(await scheduler.enqueue(Task, 'bad'));
    const action = { kind: 'discard', id: job.id };
    const previewed = await preview(action);
    const { jobs } = connectionOf(app);
    const discard = jobs.discard.bind(jobs);
    jest.spyOn(jobs, 'discard').mockImplementationOnce(async (...given) => {
      broken.clear();
      jobs.travel(10);
      await scheduler.redrive(job.id);
      await ended(job);
      return discard(...given);
    });

    expect((await confirm(action, previewed)).sentence).toContain('now has the status succeeded');
    expect(await scheduler.get(job.id)).toMatchObject({ status: 'succeeded' });
  });

  it('does not discard a child that its parent still needed at the preview', async () => {
    const { scheduler, ended, preview, confirm } = await boot();
    const parent = await ended(await scheduler.enqueue(Parent, { children: ['a', 'b', 'bad'] }));
    const action = { kind: 'discard', filter: { name: 'task' } };
    const previewed = await preview(action);
    const [child] = (await scheduler.find({ name: Task, status: 'succeeded' })).jobs;

    expect(previewed.sentence).toMatch(/^Would discard 1 job .* Would leave out 2 jobs still needed/);
    expect((await preview({ kind: 'discard', id: child!.id })).sentence).toMatch(
      /^Nothing to discard: .* still needed/,
    );
    expect((await preview({ kind: 'discard', filter: { name: 'task,parent' } })).sentence).toMatch(
      /^Would discard 4 jobs/,
    );
    await scheduler.discard(parent.id);
    expect(await confirm(action, previewed)).toMatchObject({ changed: 1 });
    expect(await scheduler.count({ name: Task })).toBe(2);
  });

  it('does not redrive a debounced job that the preview has left out', async () => {
    const { app, scheduler, ended, preview, confirm } = await boot();
    const outdated = await ended(await scheduler.enqueue(Debounced, 'bad'));
    await ended(await scheduler.enqueue(Task, 'bad'));
    await app.get(RatchetBuckets).pauseLane('default');
    const later = await scheduler.enqueue(Debounced, 'good');
    const action = { kind: 'redrive', filter: { status: 'failed' } };
    const previewed = await preview(action);
    await scheduler.cancel(later.id);

    expect(previewed.sentence).toMatch(/^Would redrive 1 job .* Would leave out 1 debounced job/);
    expect(await confirm(action, previewed)).toMatchObject({ changed: 1 });
    expect(await scheduler.get(outdated.id)).toMatchObject({ status: 'failed', executions: 1 });
  });

  it('on more jobs than a preview lists is refused if more jobs match, and counts those that no longer match', async () => {
    const { scheduler, operator, preview, confirm } = await boot();
    const entries = Array.from({ length: 1_003 }, () => ({ payload: 'good', options: LATER }));
    const [first, second] = await scheduler.enqueueMany(Task, entries);
    await scheduler.pause(first!.id);
    const action = { kind: 'cancel', filter: { status: 'pending' } };
    const previewed = await preview(action);
    await scheduler.resume(first!.id);

    await expect(confirm(action, previewed)).rejects.toMatchObject({
      code: 'PREVIEW_OUTDATED',
      message: expect.stringContaining('counted 1002 jobs, but the action would now change 1003'),
    });
    expect((await operator.actions())[0]?.sentence).toMatch(/^Canceled 0 jobs .* More jobs matched/);
    await scheduler.pause({ id: [first!.id, second!.id] });
    expect(await confirm(action, previewed)).toMatchObject({ changed: 1_001, outdated: 1 });
  });

  it("counts a relative time back from the same moment as its preview, whatever the node's clock says", async () => {
    const { app, scheduler, preview, confirm } = await boot();
    await scheduler.enqueue(Task, 'good', LATER);
    connectionOf(app).jobs.travel(7_200_000);
    const action = { kind: 'cancel', filter: { createdUntil: '1h' } };
    const previewed = await preview(action);

    expect(previewed.matched).toBe(1);
    expect(await confirm(action, previewed)).toMatchObject({ changed: 1 });
  });

  it('unblocks a key only for the failed job that the preview has named', async () => {
    const { scheduler, operator, ended, preview, confirm } = await boot();
    const [first, second, third] = await scheduler.enqueueMany(
      Ledger,
      ['bad', 'bad', 'good'].map((payload) => ({ payload })),
    );
    await ended(first!);
    const action = { kind: 'unblock_limit', limit: 'ledger', key: 'key' };
    const previewed = await preview(action);
    expect(previewed.sentence).toContain(`Job ${first!.id} blocks 2 waiting jobs.`);
    for (const target of [{ id: first!.id }, { filter: { status: 'failed' } }])
      expect((await preview({ kind: 'discard', ...target })).sentence).toContain(
        'unblocks 1 key of the limit "ledger", and lets 2 waiting jobs start',
      );
    await operator.act(readAction(action), BY);
    await ended(second!);

    expect(await confirm(action, previewed)).toMatchObject({
      changed: 0,
      sentence: expect.stringContaining(`now blocked by job ${second!.id}`),
    });
    expect(await confirm(action, await preview(action))).toMatchObject({ changed: 1 });
    await third!.result();
  });

  it('changes no job that the preview has not described', async () => {
    const { app, scheduler, ended, preview, confirm } = await boot();
    const changes = {
      pause: (id: string) => scheduler.pause(id),
      resume: (id: string) => scheduler.resume(id),
      cancel: (id: string) => scheduler.cancel(id),
      move: (id: string) => scheduler.move(id, { priority: 'high' }),
      async run(id: string) {
        const status = (await scheduler.get(id))?.status;
        if (status === 'failed') await scheduler.redrive(id);
        else if (status === 'pending') await scheduler.reschedule(id, { delay: 0 });
        else return;
        await ended({ id });
      },
    };
    const change = fc.tuple(
      fc.nat(5),
      fc.constantFrom(...(Object.keys(changes) as (keyof typeof changes)[])),
    );
    let round = 0;
    await fc.assert(
      fc.property(
        fc.array(change, { maxLength: 8 }),
        fc.array(change, { minLength: 3, maxLength: 8 }),
        fc.constantFrom('discard', 'redrive', 'cancel', 'abandon', 'pause', 'resume', 'move', 'run_now'),
        fc.constantFrom('tag', 'ids', 'priority'),
        async (before, between, kind, by) => {
          const tag = `round ${(round += 1)}`;
          const add = async (name: string) =>
            (await scheduler.enqueue(Task, name, { ...LATER, tags: [tag] })).id;
          const ids: string[] = [];
          for (const name of ['bad', 'bad', 'bad', 'good', 'good', 'good']) ids.push(await add(name));
          const filter = { tag: { tag }, ids: { id: ids.join() }, priority: { tag, priority: 'high' } }[by];
          const action = { kind, filter, ...(kind === 'move' && { toLane: 'other' }) };
          const read = () => Promise.all(ids.map((id) => scheduler.get(id)));
          for (const [index, name] of before) await changes[name](ids[index]!);

          const seen = await read();
          const previewed = await preview(action);
          connectionOf(app).jobs.travel(round * 10);
          for (const [index, name] of between) await changes[name](ids[index]!);
          ids.push(await add('good'));
          const current = await read();
          const outcome = await confirm(action, previewed);
          const soon = new Date((await connectionOf(app).jobs.now()).getTime() + 3_600_000);
          await until(async () =>
            (await read()).every(
              (job) => !job || job.endedAt || job.status === 'paused' || job.scheduledAt > soon,
            ),
          );
          const after = await read();

          const touched = ids.flatMap((_, index) =>
            JSON.stringify(after[index]) === JSON.stringify(current[index]) ? [] : index,
          );
          const statuses = {
            discard: ['succeeded', 'failed', 'canceled'],
            redrive: ['failed'],
            cancel: ['pending', 'paused'],
            abandon: ['pending', 'paused'],
            run_now: ['pending', 'paused'],
            pause: ['pending'],
            resume: ['paused'],
            move: ['pending', 'paused'],
          }[kind];
          const described = seen.flatMap((job, index) =>
            job && statuses.includes(job.status) && (by !== 'priority' || job.priority === 'high')
              ? index
              : [],
          );
          expect(previewed.matched).toBe(described.length);
          expect(described).toEqual(expect.arrayContaining(touched));
          for (const index of touched) expect(current[index]?.endedAt).toEqual(seen[index]?.endedAt);
          expect([outcome.changed, outcome.outdated ?? 0]).toEqual([
            touched.length,
            described.length - touched.length,
          ]);
        },
      ),
      { numRuns: 50 },
    );
  });
});

describe('the preview', () => {
  it('of "run now" on a job that has succeeded promises nothing', async () => {
    const { scheduler, ended, preview } = await boot();
    const { id } = await ended(await scheduler.enqueue(Task, 'good'));

    expect(await preview({ kind: 'run_now', id })).toMatchObject({
      matched: 0,
      sentence: `Nothing to bring forward: job ${id} has the status succeeded.`,
    });
  });

  it('of a redrive leaves out the jobs that cannot get their business keys', async () => {
    const { scheduler, ended, preview, confirm } = await boot();
    const failed = [];
    for (const businessKey of ['shared', 'shared', 'taken', 'free'])
      failed.push(await ended(await scheduler.enqueue(Task, 'bad', { businessKey })));
    await scheduler.enqueue(Task, 'good', { ...LATER, businessKey: 'taken' });
    const action = { kind: 'redrive', filter: { status: 'failed' } };
    const previewed = await preview(action);

    expect(previewed.sentence).toMatch(/^Would redrive 2 jobs .* Would leave out 2 jobs whose business key/);
    expect((await preview({ kind: 'redrive', id: failed[2]!.id })).sentence).toMatch(
      /^Nothing to redrive: .* business key/,
    );
    expect(await confirm(action, previewed)).toMatchObject({ changed: 2 });
  });

  it('of a discard names the failed parent that no redrive could repair afterwards', async () => {
    const { scheduler, ended, preview, failedChildren } = await boot();
    const parent = await ended(
      await scheduler.enqueue(Parent, { children: ['good', 'bad', 'bad'], allows: 1 }),
    );
    const [child] = await failedChildren();
    const sentenceOf = async (target: object) => (await preview({ kind: 'discard', ...target })).sentence;
    const lost = `no redrive can repair the failed parent job ${parent.id}`;

    expect(await sentenceOf({ filter: { name: 'task' } })).toContain(lost);
    expect(await sentenceOf({ filter: { status: 'failed' } })).not.toContain('repair');
    expect(await sentenceOf({ id: child!.id })).not.toContain('repair');
    await scheduler.discard(child!.id);
    expect(await sentenceOf({ id: (await failedChildren())[0]!.id })).toContain(lost);
  });

  it('of a discard finds such parents among more jobs than a preview lists', async () => {
    const { scheduler, ended, preview } = await boot();
    for (const children of [['bad'], ['good', 'bad']])
      await ended(await scheduler.enqueue(Parent, { children }));
    await scheduler.enqueueMany(
      Task,
      Array.from({ length: 1_000 }, () => ({ payload: 'good', options: LATER })),
    );
    await scheduler.cancel({ name: Task });

    const { sentence, seen } = await preview({ kind: 'discard', filter: { name: 'task' } });
    expect([sentence, seen]).toEqual([
      expect.stringContaining('repair 2 failed parent jobs, such as'),
      undefined,
    ]);
  });

  it('of the redrive of an undone parent counts the children that run again', async () => {
    const { scheduler, ended, preview } = await boot();
    const { id } = await ended(await scheduler.enqueue(Parent, { children: ['a', 'b', 'c'], undoes: true }));

    for (const target of [{ id }, { filter: { name: 'parent' } }])
      expect((await preview({ kind: 'redrive', ...target })).sentence).toContain('3 child jobs again');
  });
});

describe('the report of a redrive', () => {
  it.each(['id', 'filter'])(
    'counts the children if the database fails before the parent, by %s',
    async (by) => {
      const { app, scheduler, operator, ended } = await boot();
      const { id } = await ended(await scheduler.enqueue(Parent, { children: ['bad', 'bad', 'bad'] }));
      const { jobs } = connectionOf(app);
      const control = jobs.control.bind(jobs);
      jest.spyOn(jobs, 'control').mockImplementationOnce(control).mockRejectedValue(new Error('closed'));
      jest.spyOn(jobs, 'redrive').mockRejectedValue(new Error('closed'));
      const action = readAction({
        kind: 'redrive',
        ...(by === 'id' ? { id } : { filter: { name: 'parent' } }),
      });

      await expect(operator.act(action, BY)).rejects.toMatchObject({
        code: 'BULK_INTERRUPTED',
        children: 3,
        message: expect.stringContaining('after 3 child jobs had been changed'),
      });
      expect((await operator.actions())[0]?.sentence).toMatch(/^Redrove 3 failed child jobs, but not yet /);
    },
  );

  it.each(['children', 'parent'])(
    'predicts no failure if another redrive has just taken the %s',
    async (taken) => {
      const { app, scheduler, broken, ended } = await boot();
      const parent = await ended(await scheduler.enqueue(Parent, { children: ['bad', 'bad'] }));
      broken.clear();
      const { jobs } = connectionOf(app);
      const failedInBatches = jobs.failedInBatches.bind(jobs);
      jest.spyOn(jobs, 'failedInBatches').mockImplementationOnce(async (...given) => {
        await scheduler.redrive({ name: taken === 'parent' ? Parent : Task });
        return failedInBatches(...given);
      });

      expect(await scheduler.redrive({ name: Parent })).not.toHaveProperty('failAgain');
      await scheduler.handle(parent.id).result();
    },
  );
});
