/** Helpers for the specs of steps: one job `flow` in each test kit, and ways to order and observe its steps. */
import { afterAll, afterEach, beforeAll } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, type JobContext, type JobPolicy, type JobScheduler } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { until } from '../../support/until.js';
import { type Kit, type Settings } from '../../support/testing/app.js';
import { nowMs } from '../../support/time.js';

export type FlowHandler = (ctx: JobContext, did: (what: string) => string) => unknown;

export const Child = defineJob<number, number>('child');

/** Registers the hooks that open, clear and close a kit. */
export function useKit(kit: Kit): void {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());
}

/** Boots an app in a test kit and enqueues one job. `done` lists what the handler really did. */
export async function startInKit(
  kit: Kit,
  firstHandler: FlowHandler,
  { policy, settings }: { policy?: JobPolicy; settings?: Settings } = {},
) {
  const Flow = defineJob('flow', { backoff: { type: 'fixed', delay: '1m', jitter: 0 }, ...policy });
  const done: string[] = [];
  const did = (what: string): string => (done.push(what), what);
  let handler = firstHandler;

  @Injectable()
  class Jobs {
    @Job(Flow)
    flow(_: unknown, ctx: JobContext) {
      return handler(ctx, did);
    }

    @Job(Child)
    child(number: number) {
      return number;
    }
  }

  const { app, tester, scheduler } = await kit.boot([Jobs], settings);
  const { id } = await scheduler.enqueue(Flow);
  return {
    app,
    tester,
    scheduler,
    id,
    done,
    /** Later executions run this handler. */
    deploy: (next: FlowHandler): void => {
      handler = next;
    },
    /** Runs all that is due within a day, and returns the job. */
    finish: async () => {
      await tester.drain({ within: '1d' });
      return scheduler.get(id);
    },
  };
}

/** Lets a test say in which order things end: `after(name)` resolves once `mark(name)` was called. */
export function milestones() {
  const all = new Map<string, { promise: Promise<void>; resolve: () => void }>();
  const get = (name: string) => {
    const milestone = all.get(name) ?? deferred();
    all.set(name, milestone);
    return milestone;
  };
  return { mark: (name: string): void => get(name).resolve(), after: (name: string) => get(name).promise };
}

export function aborted(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) =>
    signal.aborted ? resolve() : signal.addEventListener('abort', () => resolve(), { once: true }),
  );
}

export function codeOf(error: unknown): unknown {
  return (error as { code?: unknown } | undefined)?.code;
}

/** The outcomes of the executions that have ended. */
export async function outcomesOf(scheduler: JobScheduler, id: string): Promise<string[]> {
  return (await scheduler.executions(id))
    .map(({ outcome }) => outcome)
    .filter((outcome) => outcome !== 'running');
}

export function hasRecord(scheduler: JobScheduler, id: string, name: string): Promise<void> {
  return until(async () => (await scheduler.steps(id)).some((step) => step.name === name));
}

/** Runs the steps `a` and `b` in parallel so that `b` ends first. Returns their results in the order of arrival. */
export function arrivals(): (ctx: JobContext) => Promise<string[]> {
  const { mark, after } = milestones();
  return async (ctx) => {
    const list: string[] = [];
    await Promise.all(
      ['a', 'b'].map(async (id) => {
        list.push(await ctx.step(id, () => (id === 'a' ? after('b').then(() => id) : id)));
        mark(id);
      }),
    );
    return list;
  };
}

/** Each payment is followed by a replay, so a list that changes its order pays the wrong entry. */
export async function payEach(ctx: JobContext, did: (what: string) => string, list: string[]): Promise<void> {
  for (const [index, entry] of list.entries()) {
    await ctx.step(`pay ${index}`, () => did(`pay ${entry}`));
    await ctx.sleep(`pause ${index}`, '1m');
  }
}

/** Awaits the end of a job, and spares it the pause after each release. */
export async function hurry(scheduler: JobScheduler, id: string) {
  await until(async () => {
    const job = await scheduler.get(id);
    if (job?.endedAt) return true;
    if (job && job.status !== 'running' && job.scheduledAt.getTime() > nowMs())
      await scheduler.reschedule(id, { delay: 0 });
    return false;
  });
  return scheduler.get(id);
}
