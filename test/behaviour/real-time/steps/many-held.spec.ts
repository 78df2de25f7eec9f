/** Tests what held workflows cost the other jobs of their limit. The first replay of each test waits its whole 5 s. */
import { randomUUID } from 'node:crypto';
import { expect, it } from '@jest/globals';
import { defineJob, defineLimit, type JobContext } from 'nestjs-ratchet';
import { connectionOf, HandlerApps } from '../../../support/handler-app.js';
import { deferred } from '../../../support/engine-node.js';
import { nowMs, sleep } from '../../../support/time.js';
import { until } from '../../../support/until.js';
import { Answered } from '../../steps/support.js';

const apps = new HandlerApps();
type Flow = (ctx: JobContext, id: string) => Promise<unknown>;

const scanAs =
  (verb: string): Flow =>
  async (ctx, id) => {
    await ctx.step(`${verb} ${id}`, () => id, { compensate: () => undefined });
    await ctx.waitForSignal('approval', Answered);
  };

/** Starts `count` workflows with the good code, and resolves when all of them wait. */
async function boot(count: number) {
  const limits = [defineLimit('shared', { concurrency: 4 })];
  const Workflow = defineJob<string>('workflow', { limits });
  const Other = defineJob<undefined, number>('other', { limits });
  const state = { flow: scanAs('scan'), replays: 0 };
  const { app, scheduler } = await apps.boot({
    workflow: [Workflow, (id: string, ctx: JobContext) => ((state.replays += 1), state.flow(ctx, id))],
    other: [Other, () => nowMs()],
  });
  const jobs = await scheduler.enqueueMany(
    Workflow,
    Array.from({ length: count }, () => ({ payload: randomUUID() })),
  );
  const haveReplayed = (times: number) =>
    until(async () => state.replays >= times && (await scheduler.count({ status: 'running' })) === 0, 60_000);
  await haveReplayed(count);
  state.replays = 0;
  return {
    state,
    scheduler,
    jobs,
    travel: (ms: number) => connectionOf(app).jobs.travel(ms),
    wake: () => scheduler.signal(Answered, { by: 'ada' }),
    haveReplayed,
    waitOfOtherMs: async () => {
      const enqueuedMs = nowMs();
      return (await (await scheduler.enqueue(Other)).result()) - enqueuedMs;
    },
  };
}

it('1 000 held workflows delay a job of their limit by less than 10 s at first, and 1 s later on', async () => {
  const { state, wake, haveReplayed, waitOfOtherMs, travel } = await boot(1_000);
  state.flow = scanAs('check');
  await wake();
  await until(() => state.replays > 0);
  const firstHoldMs = nowMs() + 5_000;
  const first = await waitOfOtherMs();
  await haveReplayed(1_000);

  travel(firstHoldMs + 60_000 - nowMs());
  let later = 0;
  await until(async () => {
    later = Math.max(later, await waitOfOtherMs());
    return state.replays >= 1_300;
  });
  expect(first).toBeLessThan(10_000);
  expect(later).toBeLessThan(1_000);
}, 120_000);

it.each<[string, Flow, 'wake' | 'cancel']>([
  ['skips the step', (ctx) => ctx.waitForSignal('approval', Answered), 'wake'],
  ['returns before the step', () => Promise.resolve(), 'wake'],
  ['is undone without the step', scanAs('check'), 'cancel'],
])('only the first replays wait if the new code %s', async (_, flow, start) => {
  const { state, scheduler, jobs, wake, haveReplayed } = await boot(40);
  state.flow = flow;
  const beganMs = nowMs();
  if (start === 'wake') await wake();
  else for (const { id } of jobs) await scheduler.cancel(id);
  await haveReplayed(40);

  expect(nowMs() - beganMs).toBeLessThan(10_000);
  expect(await scheduler.diagnose()).toContainEqual(expect.objectContaining({ code: 'steps_changed' }));
});

it('a slow branch that is taken for a known mismatch gets its whole time in the next replay', async () => {
  const { state, scheduler, jobs, wake, haveReplayed } = await boot(2);
  const [{ id: slowId }] = jobs as [(typeof jobs)[number]];
  const withBranch =
    (work: () => Promise<unknown>): Flow =>
    (ctx, id) =>
      Promise.all([
        ctx.waitForSignal('approval', Answered),
        work().then(() => ctx.step(`scan ${id}`, () => id)),
      ]);
  const slow = deferred();
  state.flow = withBranch(() => slow.promise);
  await wake();
  await haveReplayed(2);
  slow.resolve();

  state.flow = withBranch(() => sleep(200));
  await scheduler.reschedule(slowId, { delay: 0 });
  await until(async () => (await scheduler.get(slowId))?.status === 'succeeded');
});
