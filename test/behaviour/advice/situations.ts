/** The situations that both `explain` and `diagnose` report. reason-cases.ts and finding-cases.ts use them. */
import { expect } from '@jest/globals';
import {
  defineJob,
  defineLimit,
  defineSignal,
  type JobContext,
  type LimitPolicy,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { LIVE_STATUSES } from '../../../lib/jobs/job-status.js';
import type { Options } from '../../support/handler-app.js';
import { until } from '../../support/until.js';
import type { AdviceCase, Situation } from './follow-advice.js';
import { awkward, type Handler, JOB_NAME, NODE_ID, type Scene, TENANTS } from './scene.js';

export const LANE = awkward('lane');
export const LIMIT = awkward('limit');
export const KEY = awkward('key');
export const TENANT = awkward('tenant');
export const key = (): string => KEY;

/** The cases for a workflow that is held, because a deploy has turned its first step into a sleep. */
export const heldWorkflows: AdviceCase[] = ['run-now', 'cancel', 'abandon'].map((run) => ({
  of: 'a workflow whose steps have changed',
  run,
  async arrange(scene) {
    const Approved = defineSignal('approved');
    let isDeployed = false;
    const { enqueue, scheduler } = await scene.worker(async (_, ctx) => {
      await (isDeployed ? ctx.sleep(KEY, '1s') : ctx.step(KEY, () => 1));
      await ctx.waitForSignal('approval', Approved);
    });
    const id = await scene.reaches('signal', enqueue());
    isDeployed = true;
    await scheduler.signal(Approved, undefined);
    return run === 'run-now' ? { id, fixCause: () => (isDeployed = false) } : { id, ends: 'canceled' };
  },
}));

export async function pausedLane(scene: Scene): Promise<Situation> {
  const { enqueue } = await scene.worker(undefined, { policy: { lane: LANE } });
  await scene.buckets.pauseLane(LANE);
  return { id: await enqueue() };
}

export async function drainedNode(scene: Scene): Promise<Situation> {
  const { enqueue } = await scene.worker(undefined, { options: scene.hastyNode().options });
  await scene.buckets.drainNode(NODE_ID);
  await until(async () => (await scene.buckets.list()).length === 0);
  return { id: await enqueue() };
}

/** Starts a node that lacks the handler of `JOB_NAME`. */
export const otherWorker = (scene: Scene) => scene.apps.boot({ other: () => {} });

/** Leaves a sleeping workflow behind, in a cluster that has lost the workflow's handler. */
export async function workflowWithoutHandler(
  scene: Scene,
  step: { compensate?: () => void } = { compensate: () => {} },
): Promise<string> {
  const { app, enqueue } = await scene.worker(async (_, ctx) => {
    await ctx.step('charge', () => 1, step);
    await ctx.sleep('nap', '1h');
  });
  const id = await scene.reaches('sleeping', enqueue());
  await app.close();
  await otherWorker(scene);
  return id;
}

export const jobWithoutHandler = (run: 'cancel' | 'abandon'): AdviceCase => ({
  of: 'a job whose handler no node has',
  run,
  asksForYes: true,
  async arrange(scene) {
    await otherWorker(scene);
    return { id: (await scene.scheduler.enqueueNamed(JOB_NAME, null)).id, ends: 'canceled' };
  },
});

/** Fills the only slot of a node. Returns the id of a job that waits, and the id of the job in the slot. */
export async function fullSlots(scene: Scene, options: Options = {}) {
  const { enqueue } = await scene.worker(scene.hang, { options: { concurrency: 1, ...options } });
  const running = await scene.reaches('running', enqueue());
  return { id: await enqueue(), shows: [running] };
}

/** Starts a node whose job is under the limit `LIMIT`. The jobs of a `perTenant` limit belong to `TENANT`. */
export async function limitedWorker(scene: Scene, policy: LimitPolicy, handler?: Handler) {
  const options = policy.perTenant ? { context: TENANTS } : {};
  const { scheduler, job } = await scene.worker(handler, {
    policy: { limits: [defineLimit(LIMIT, policy)], maxRetries: 0 },
    options,
  });
  const own = policy.perTenant ? scheduler.forTenant(TENANT) : scheduler;
  return async (payload: unknown = null): Promise<string> => (await own.enqueue(job, payload)).id;
}

/** A way in which one setting of a limit divides the jobs. */
export interface Scope {
  readonly of: string;
  readonly key?: () => string;
  /** The options of the limit besides that setting. */
  readonly policy?: LimitPolicy;
  /** Selects the jobs of a test in the calls of `RatchetLimits`. */
  readonly target: { readonly key?: string; readonly tenant?: string };
}

export const WHOLE: Scope = { of: 'a limit without keys', target: {} };
export const BY_KEY: Scope = { of: 'a key', key, target: { key: KEY } };
export const BY_TENANT: Scope = { of: 'a tenant', policy: { perTenant: true }, target: { tenant: TENANT } };
export const BY_TENANT_KEY: Scope = {
  ...BY_TENANT,
  of: "a tenant's key",
  key,
  target: { tenant: TENANT, key: KEY },
};
/** The tested setting applies to a whole tenant, although the limit's other setting has keys. */
export const BY_TENANT_BESIDE_KEYS: Scope = {
  ...BY_TENANT,
  of: 'a tenant under a limit that has keys too',
  policy: { perTenant: true, concurrency: { limit: 9, key }, rateLimit: { max: 999, duration: '1s', key } },
};

/** Returns a handler that calls `handler` for the payload `'first'`, and succeeds for any other payload. */
export const onlyFirst =
  (handler: () => unknown): Handler =>
  (payload: unknown) =>
    payload === 'first' ? handler() : undefined;

export async function pausedLimit(scene: Scene): Promise<Situation> {
  const enqueue = await limitedWorker(scene, { concurrency: { limit: 2, key } });
  await scene.limits.pause(LIMIT);
  return { id: await enqueue() };
}

export const openBreakers = (scopes: Scope[], data: Record<string, unknown> = {}): AdviceCase[] =>
  scopes.map((scope) => ({
    of: `the open breaker of ${scope.of}`,
    run: 'resume-limit',
    data,
    async arrange(scene) {
      const breaker = { failures: 1, window: '1m', hold: '1h', key: scope.key } as const;
      const policy = { ...scope.policy, breaker };
      const enqueue = await limitedWorker(scene, policy, onlyFirst(scene.failForNow));
      await scene.reaches('failed', enqueue('first'));
      await scene.finds('breaker_open');
      return { id: await enqueue() };
    },
  }));

export const blockedQueues = (scope: Scope, data: Record<string, unknown> = {}): AdviceCase[] =>
  ['redrive', 'unblock-limit'].map((run) => ({
    of: `a failed job that blocks ${scope.of}`,
    run,
    data,
    async arrange(scene) {
      const concurrency = { limit: 1, key: scope.key, onFailure: 'hold' } as const;
      const policy = { ...scope.policy, concurrency };
      const enqueue = await limitedWorker(scene, policy, onlyFirst(scene.fail));
      await scene.reaches('failed', enqueue('first'));
      return { id: await enqueue(), ...(run === 'redrive' && { fixCause: scene.repair }) };
    },
  }));

interface Link {
  readonly key: string;
  readonly childKey?: string;
}

/**
 * Creates two parents that each wait for a child in the other parent's queue. The advice breaks the cycle at one of
 * the parents, so the test does not say how a job ends. It waits until all four jobs have ended.
 */
export function cycles(explained: 'parent' | 'child', { hasHold = false } = {}): AdviceCase[] {
  const cycle = (run: string, of: string, onFailure: 'continue' | 'hold'): AdviceCase => ({
    of,
    run,
    async arrange(scene) {
      const concurrency = { limit: 1, key: (link: Link) => link.key, onFailure };
      const Linked = defineJob<Link>('linked', { limits: [defineLimit<Link>(LIMIT, { concurrency })] });
      const Go = defineSignal('go');
      const linked = async ({ childKey }: Link, ctx: JobContext): Promise<void> => {
        if (childKey === undefined) return;
        await ctx.waitForSignal('go', Go);
        await ctx.all('children', Linked, [{ key: childKey }], { onFailure: 'continue' });
      };
      const { scheduler } = await scene.worker(undefined, { more: { linked: [Linked, linked] } });
      const start = async (link: Link) => scene.reaches('signal', (await scheduler.enqueue(Linked, link)).id);
      const parents = [await start({ key: 'a', childKey: 'b' }), await start({ key: 'b', childKey: 'a' })];
      await scheduler.signal(Go, undefined);
      const children = await Promise.all(parents.map((id) => scene.childOf(id)));
      const hasEnded = async (id: string) => (await scheduler.get(id))?.endedAt !== undefined;
      const someEnded = async (ids: string[]) => (await Promise.all(ids.map(hasEnded))).includes(true);
      return {
        id: (explained === 'parent' ? parents : children)[0]!,
        ends: 'any',
        async afterwards(follow) {
          if (run === 'pause') await until(() => someEnded(children)).then(() => follow('resume'));
          await until(async () => (await scheduler.count({ status: [...LIVE_STATUSES] })) === 0);
          const succeeded = await scheduler.count({ id: parents, status: 'succeeded' });
          expect(succeeded).toBe(run === 'pause' ? 2 : 1);
        },
      };
    },
  });
  return [
    { ...cycle('pause', 'a cycle, together with resume', 'continue'), thenRuns: 'resume' },
    cycle(
      'cancel',
      hasHold ? "a cycle through queues with onFailure: 'hold'" : 'a cycle',
      hasHold ? 'hold' : 'continue',
    ),
  ];
}

/** Leaves a failed workflow whose compensation has failed too. */
export async function failedUndo(scene: Scene, options: Options = {}): Promise<string> {
  const handler: Handler = async (_, ctx) => {
    await ctx.step('charge', () => 1, { compensate: scene.fail });
    throw new UnrecoverableError('The order is invalid.');
  };
  const { enqueue } = await scene.worker(handler, { options });
  return scene.reaches('failed', enqueue());
}
