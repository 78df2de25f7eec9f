/**
 * For each reason of `explain`, the situations in which its advice prints a command. The specs here run the commands.
 * To add a case, add an `AdviceCase` to the list of its reason. A reason that only repeats the advice of an obstacle,
 * such as a paused lane, has no command of its own.
 */
import { expect, jest } from '@jest/globals';
import {
  type CoordinatorHealth,
  defineJob,
  defineSignal,
  type JobContext,
  NoCoordinator,
  type Reason,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { ContractNode } from '../../../lib/testing/contract/store/jobs/bench.js';
import { registrationOf } from '../../../lib/testing/contract/store/scene.js';
import { specOf } from '../../../lib/testing/contract/store/schedules/bench.js';
import { deferred } from '../../support/engine-node.js';
import { connectionOf } from '../../support/handler-app.js';
import { pollOption } from '../../support/poll.js';
import { nowMs } from '../../support/time.js';
import { until } from '../../support/until.js';
import { FakeKms, tamperWith } from '../encryption/fake-kms.js';
import type { AdviceCase, AdviceTable, Situation } from './follow-advice.js';
import { awkward, type Handler, JOB_NAME, NODE_ID, type Scene, TENANTS } from './scene.js';
import {
  blockedQueues,
  BY_KEY,
  BY_TENANT,
  BY_TENANT_BESIDE_KEYS,
  BY_TENANT_KEY,
  cycles,
  drainedNode,
  failedUndo,
  fullSlots,
  heldWorkflows,
  jobWithoutHandler,
  KEY,
  key,
  LANE,
  LIMIT,
  limitedWorker,
  onlyFirst,
  openBreakers,
  pausedLane,
  pausedLimit,
  type Scope,
  TENANT,
  WHOLE,
  workflowWithoutHandler,
} from './situations.js';

const IN_AN_HOUR = { type: 'fixed', delay: '1h' } as const;
const OFTEN = { heartbeat: { grace: '3s' } } as const;
const Child = defineJob<null>('child');

const FAILED: AdviceCase[] = [
  {
    of: 'an ordinary job',
    run: 'redrive',
    async arrange(scene) {
      const { enqueue } = await scene.worker(scene.fail);
      return { id: await enqueue(), fixCause: scene.repair };
    },
  },
  {
    of: 'a job that has expired',
    run: 'redrive',
    data: { error: expect.stringContaining('JOB_EXPIRED') },
    async arrange(scene) {
      const { enqueue } = await scene.worker();
      return { id: await enqueue(null, { runAt: new Date(nowMs() - 7_200_000), expiresIn: '1h' }) };
    },
  },
  {
    of: 'an undone workflow, which starts over',
    run: 'redrive',
    data: { fix: expect.stringContaining('start over') },
    async arrange(scene) {
      const done: string[] = [];
      const { enqueue } = await scene.worker(async (_, ctx) => {
        await ctx.step('charge', () => done.push('charge'), { compensate: () => done.push('refund') });
        await ctx.step('ship', scene.fail);
      });
      const id = await enqueue();
      return {
        id,
        fixCause: scene.repair,
        async afterwards() {
          await scene.reaches('succeeded', id);
          expect(done).toEqual(['charge', 'refund', 'charge']);
        },
      };
    },
  },
  ...['parent', 'child'].map((explained): AdviceCase => ({
    of: `the ${explained} of a batch that has failed`,
    run: 'redrive',
    async arrange(scene) {
      const { enqueue } = await scene.worker((_, ctx) => ctx.all('pages', Child, [null]), {
        more: { child: [Child, scene.fail] },
      });
      const parentId = await scene.reaches('failed', enqueue());
      return {
        id: explained === 'parent' ? parentId : await scene.childOf(parentId),
        fixCause: scene.repair,
        afterwards: () => scene.reaches('succeeded', parentId),
      };
    },
  })),
  {
    of: "a parent whose child's undo has failed",
    run: 'redrive',
    thenRuns: 'redrive#2',
    data: { failsAgain: true },
    async arrange(scene) {
      const child = async (_: null, ctx: JobContext) => {
        await ctx.step('charge', () => 1, { compensate: scene.fail });
        await ctx.step('ship', scene.fail);
      };
      const { enqueue } = await scene.worker((_, ctx) => ctx.all('pages', Child, [null]), {
        more: { child: [Child, child] },
      });
      const id = await scene.reaches('failed', enqueue());
      return {
        id,
        fixCause: scene.repair,
        async afterwards(follow) {
          await scene.reaches('failed', scene.childOf(id));
          await follow('redrive#2');
        },
      };
    },
  },
  {
    of: 'a failed undo, which continues',
    run: 'redrive',
    data: { undoFailed: true },
    async arrange(scene) {
      const id = await failedUndo(scene);
      return {
        id,
        fixCause: scene.repair,
        ends: 'failed',
        async afterwards() {
          const explanation = await scene.scheduler.explain(await scene.reaches('failed', id));
          expect(explanation.sentence).toContain('Its steps were undone.');
          expect(explanation).not.toHaveProperty('undoFailed');
          expect(explanation).not.toHaveProperty('undoOwed');
        },
      };
    },
  },
  ...['redrive', 'discard'].map((run): AdviceCase => ({
    of: 'a job whose encrypted payload was changed',
    run,
    data: { fix: expect.stringContaining('from a backup') },
    async arrange(scene) {
      await scene.open({ encryption: new FakeKms() });
      const { enqueue } = await scene.worker(undefined, { options: { encryption: new FakeKms() } });
      const tampering = tamperWith('CHANGED');
      const id = await enqueue('CHANGED');
      return run === 'redrive' ? { id, fixCause: () => tampering.restore() } : { id, ends: 'deleted' };
    },
  })),
];

const SIGNAL: AdviceCase[] = [WHOLE, BY_KEY, BY_TENANT_KEY].map((scope) => ({
  of: scope.key ? `the signal of ${scope.of}` : 'a signal without keys',
  run: 'signal',
  async arrange(scene) {
    const Approved = defineSignal<{ by: string }>(awkward('signal'), {
      perTenant: scope.policy?.perTenant ?? false,
    });
    const { scheduler, job } = await scene.worker(
      (_, ctx) => ctx.waitForSignal('approval', scope.key ? Approved.for(KEY) : Approved),
      { options: { context: TENANTS } },
    );
    const handle = await scheduler.forTenant(TENANT).enqueue(job, null);
    return {
      id: handle.id,
      afterwards: async () => expect(await handle.result()).toEqual({ by: "Ann O'Neil" }),
    };
  },
}));

const BATCH: AdviceCase[] = [
  {
    of: 'a parent whose child is running',
    run: 'explain',
    async arrange(scene) {
      const { enqueue } = await scene.worker((_, ctx) => ctx.all('pages', Child, [null]), {
        more: { child: [Child, scene.hang] },
      });
      const id = await enqueue();
      await scene.reaches('running', scene.childOf(id));
      return { id, shows: ['The job has been running', id], prints: `parent    ${id}` };
    },
  },
  {
    of: 'a parent that waits for several children',
    run: 'explain',
    data: { counts: { total: 2, live: 2, failed: 0, canceled: 0 } },
    async arrange(scene) {
      const { enqueue } = await scene.worker((_, ctx) => ctx.all('pages', Child, [null, null]), {
        more: { child: [Child, scene.hang] },
      });
      const id = await scene.reaches('batch', enqueue());
      return { id, shows: [id], prints: `parent    ${id}` };
    },
  },
  {
    of: 'a finished batch whose node cannot write',
    run: 'diagnose',
    data: { fix: expect.stringContaining('WAITS_NOT_WOKEN') },
    async arrange(scene) {
      const childMayEnd = deferred();
      const { app, enqueue } = await scene.worker((_, ctx) => ctx.all('pages', Child, [null]), {
        options: OFTEN,
        more: { child: [Child, () => childMayEnd.promise] },
      });
      const id = await scene.reaches('batch', enqueue());
      const { steps, queue } = connectionOf(app);
      jest.spyOn(steps, 'checkBatches').mockRejectedValue(refusal());
      childMayEnd.resolve();
      await until(() => scene.apps.lines(/WAITS_NOT_WOKEN/).length > 0);
      jest.spyOn(queue, 'exchange').mockRejectedValue(refusal());
      await scene.finds('node_failing');
      return { id, shows: ['node_failing'] };
    },
  },
  ...cycles('parent'),
];

/** The first command changes the whole limit. The second is for a key or tenant that has its own values. */
function settingCases(
  cause: 'concurrency' | 'rate',
  arrange: (scene: Scene, scope: Scope, hasOwnValues: boolean) => Promise<Situation>,
): AdviceCase[] {
  const setting = (scope: Scope, hasOwnValues: boolean): AdviceCase => ({
    of: `the ${hasOwnValues ? 'own ' : ''}${cause} of ${scope.of}`,
    run: hasOwnValues ? 'set-limit#2' : 'set-limit',
    data: { cause },
    arrange: (scene) => arrange(scene, scope, hasOwnValues),
  });
  return [
    setting(BY_KEY, false),
    ...[BY_TENANT, BY_TENANT_KEY, BY_TENANT_BESIDE_KEYS].map((scope) => setting(scope, true)),
  ];
}

async function fullLimit(scene: Scene, scope: Scope, hasOwnValues = false) {
  const concurrency = { limit: hasOwnValues ? 3 : 2, key: scope.key };
  const enqueue = await limitedWorker(scene, { ...scope.policy, concurrency }, onlyFirst(scene.hang));
  if (hasOwnValues) await scene.limits.set(LIMIT, { concurrency: 2 }, scope.target);
  await Promise.all([1, 2].map(() => scene.reaches('running', enqueue('first'))));
  return { id: await enqueue() };
}

async function usedRate(scene: Scene, scope: Scope, hasOwnValues: boolean) {
  const rateLimit = { max: 1, duration: '1h', key: scope.key } as const;
  const enqueue = await limitedWorker(scene, { ...scope.policy, rateLimit });
  if (hasOwnValues) await scene.limits.set(LIMIT, { rateLimit: { max: 1, duration: '2h' } }, scope.target);
  await scene.reaches('succeeded', enqueue());
  return { id: await enqueue() };
}

const hold = (run: string, scope: Scope): AdviceCase => ({
  of: `the hold of ${scope.of}`,
  run,
  data: { cause: 'hold' },
  async arrange(scene) {
    const enqueue = await limitedWorker(scene, {
      ...scope.policy,
      rateLimit: { max: 999, duration: '1s', key: scope.key },
    });
    await scene.limits.hold(LIMIT, '1h', scope.target);
    return { id: await enqueue() };
  },
});

const LIMITED: AdviceCase[] = [
  { of: 'a paused limit', run: 'resume-limit', data: { cause: 'paused' }, arrange: pausedLimit },
  hold('resume-limit', BY_KEY),
  ...[BY_TENANT, BY_TENANT_KEY, BY_TENANT_BESIDE_KEYS].map((scope) => hold('resume-limit#2', scope)),
  {
    ...hold('resume-limit', { ...BY_KEY, of: 'a whole limit that has keys', target: {} }),
    data: { cause: 'hold', fix: expect.stringContaining('If only this key is on hold') },
  },
  ...openBreakers([WHOLE, BY_KEY, BY_TENANT_BESIDE_KEYS], { cause: 'breaker' }),
  ...blockedQueues(WHOLE, { cause: 'blocked' }),
  ...blockedQueues(BY_TENANT_BESIDE_KEYS, { cause: 'blocked' }),
  {
    of: 'a paused job that blocks its key',
    run: 'resume',
    data: { cause: 'blocked' },
    async arrange(scene) {
      const enqueue = await limitedWorker(scene, { concurrency: { limit: 1, key, onFailure: 'hold' } });
      await scene.buckets.pauseLane('default');
      await scene.scheduler.pause(await enqueue());
      await scene.buckets.resumeLane('default');
      return { id: await enqueue() };
    },
  },
  ...settingCases('rate', usedRate),
  ...settingCases('concurrency', fullLimit),
  {
    of: 'a concurrency of 1, which keeps the jobs in order',
    run: 'set-limit',
    data: { cause: 'concurrency' },
    asksForYes: true,
    async arrange(scene) {
      const enqueue = await limitedWorker(scene, { concurrency: { limit: 1 } }, onlyFirst(scene.hang));
      await scene.reaches('running', enqueue('first'));
      return { id: await enqueue() };
    },
  },
  ...[BY_TENANT_KEY, BY_TENANT_BESIDE_KEYS].map((scope): AdviceCase => ({
    of: `the usage of ${scope.of}`,
    run: 'limits',
    data: { cause: 'concurrency' },
    arrange: async (scene) => ({
      ...(await fullLimit(scene, scope)),
      shows: [`-tenant's`],
      prints: /Key:\n.*RUNNING +WAITING\n.* 2 +1\n/,
    }),
  })),
  {
    of: 'a job behind other jobs of its key',
    run: 'explain',
    data: { cause: 'order' },
    async arrange(scene) {
      const enqueue = await limitedWorker(scene, { concurrency: { limit: 1, key } }, scene.hang);
      await scene.reaches('running', enqueue());
      await enqueue();
      return { id: await enqueue(), shows: ['The job has been running'] };
    },
  },
  {
    of: 'a debounced job behind a running job',
    run: 'explain',
    data: { limit: expect.stringContaining('#debounce') },
    async arrange(scene) {
      const { enqueue } = await scene.worker(scene.hang, { policy: { debounce: { period: 1, key } } });
      await scene.reaches('running', enqueue());
      return { id: await enqueue(), shows: ['The job has been running'] };
    },
  },
  ...cycles('child', { hasHold: true }),
];

const refusal = () => new StoreError('unavailable', 'The database refuses this request.', undefined);

/** Starts a workflow whose step or compensation is retried in an hour. */
async function retriedInAnHour(scene: Scene, handler: Handler): Promise<Situation> {
  const { enqueue } = await scene.worker(handler, { policy: { backoff: IN_AN_HOUR } });
  return { id: await enqueue(), fixCause: scene.repair };
}

export const REASON_CASES: AdviceTable<Reason> = {
  failed: FAILED,
  canceled: 'no command',
  steps_changed: heldWorkflows,
  signal: SIGNAL,
  batch: BATCH,
  limit: LIMITED,
  predecessor: [
    {
      of: 'a job that waits for an undo',
      run: 'explain',
      data: { stage: 'undo' },
      async arrange(scene) {
        const handler: Handler = async (_, ctx) => {
          await ctx.step('charge', () => 1, { compensate: () => Promise.reject(new Error('No refund.')) });
          await ctx.sleep('nap', '1d');
        };
        const { enqueue } = await scene.worker(handler, { policy: { backoff: IN_AN_HOUR } });
        const first = await scene.reaches('sleeping', enqueue(null, { businessKey: 'order' }));
        const id = await enqueue(null, { businessKey: 'order', onConflict: 'interrupt' });
        // Only the advice for the compensation's retry names the old job.
        await until(async () => (await scene.scheduler.executions(first))[1]?.outcome === 'waited');
        return { id, shows: [first] };
      },
    },
  ],
  paused: [
    {
      of: 'a paused job',
      run: 'resume',
      async arrange(scene) {
        const { id } = await scene.scheduler.enqueueNamed(JOB_NAME, null);
        await scene.scheduler.pause(id);
        await scene.worker();
        return { id };
      },
    },
  ],
  schedule_dormant: [
    {
      of: 'a job of a schedule that no node declares',
      run: 'delete-schedule',
      async arrange(scene) {
        const id = awkward('schedule');
        const spec = specOf(id, 'default', { origin: 'annotation' });
        const { schedules } = connectionOf(scene.client);
        await schedules.write([{ spec, revision: undefined, anchor: new Date(nowMs()), nextAt: undefined }]);
        await scene.worker();
        return { id: (await scene.client.get(RecurringScheduler).trigger(id)).job!.id, ends: 'canceled' };
      },
    },
  ],
  step_retry: [
    {
      of: 'a step that is retried in an hour',
      run: 'run-now',
      arrange: (scene) => retriedInAnHour(scene, (_, ctx) => ctx.step('print', scene.failForNow)),
    },
  ],
  undoing: [
    {
      of: 'an undo whose handler no node has',
      run: 'abandon',
      async arrange(scene) {
        const id = await workflowWithoutHandler(scene);
        await scene.scheduler.cancel(id);
        return { id, ends: 'canceled' };
      },
    },
    {
      of: 'a compensation that is retried in an hour',
      run: 'run-now',
      async arrange(scene) {
        const situation = await retriedInAnHour(scene, async (_, ctx) => {
          await ctx.step('charge', () => 1, { compensate: scene.failForNow });
          scene.fail();
        });
        return { ...situation, ends: 'failed' };
      },
    },
  ],
  lane_paused: [{ of: 'a job in a paused lane', run: 'resume', arrange: pausedLane }],
  node_drained: [{ of: 'a job whose only node is drained', run: 'resume', arrange: drainedNode }],
  no_handler: [jobWithoutHandler('cancel'), jobWithoutHandler('abandon')],
  sleeping: [
    {
      of: 'a workflow with a compensation whose handler no node has',
      run: 'abandon',
      asksForYes: true,
      data: { obstacle: 'no_handler' },
      arrange: async (scene) => ({ id: await workflowWithoutHandler(scene), ends: 'canceled' }),
    },
    {
      of: 'a workflow without compensations whose handler no node has',
      run: 'cancel',
      asksForYes: true,
      data: { obstacle: 'no_handler' },
      arrange: async (scene) => ({ id: await workflowWithoutHandler(scene, {}), ends: 'canceled' }),
    },
  ],
  not_due: [
    {
      of: 'a delayed job in a paused lane',
      run: 'resume',
      data: { obstacle: 'lane_paused' },
      async arrange(scene) {
        const { enqueue } = await scene.worker(undefined, { policy: { lane: LANE } });
        await scene.buckets.pauseLane(LANE);
        const id = await enqueue(null, { delay: '1h' });
        return { id, afterwards: () => scene.scheduler.reschedule(id, { delay: 0 }) };
      },
    },
  ],
  slots_full: [{ of: 'a job without a free slot', run: 'jobs', arrange: (scene) => fullSlots(scene) }],
  node_lost: [
    {
      of: 'a job whose node has gone, while no other node runs',
      run: 'diagnose',
      async arrange(scene) {
        const connection = await scene.apps.testStore.open();
        const ref = await connection.nodes.registerNode(registrationOf({ id: 'gone' }));
        const node = new ContractNode(connection, ref, await connection.nodes.openBucket(ref, 'default'));
        const { id } = await node.claimOne();
        await connection.nodes.removeNode(ref);
        return { id, shows: ['no_node'] };
      },
    },
  ],
  node_stalled: [
    {
      of: 'a node whose claims fail',
      run: 'diagnose',
      async arrange(scene) {
        const { app } = await scene.worker(undefined, { options: OFTEN });
        jest.spyOn(connectionOf(app).queue, 'exchange').mockRejectedValue(refusal());
        await scene.finds('node_failing');
        return { id: (await scene.scheduler.enqueueNamed(JOB_NAME, null)).id, shows: ['node_failing'] };
      },
    },
  ],
  key_unavailable: [
    {
      of: 'a job whose node cannot use the KMS',
      run: 'diagnose',
      async arrange(scene) {
        await scene.open({ encryption: new FakeKms() });
        await scene.worker(undefined, {
          options: { encryption: FakeKms.down(), backoff: IN_AN_HOUR, ...OFTEN },
        });
        const { id } = await scene.scheduler.enqueueNamed(JOB_NAME, 'secret');
        await scene.finds('key_unavailable');
        return { id, shows: ['key_unavailable', JSON.stringify(NODE_ID)] };
      },
    },
  ],
  queued: [
    {
      of: 'a node that gets no wakeups',
      run: 'diagnose',
      async arrange(scene) {
        const health = (): CoordinatorHealth => ({ state: 'down', detail: 'The broker is gone.' });
        const coordinator = { useValue: Object.assign(new NoCoordinator(), { health }) };
        const { enqueue } = await scene.worker(undefined, {
          options: { coordinator, poll: pollOption('1h') },
        });
        // After this job, the node has made its first claim, and waits for its next poll.
        await scene.reaches('succeeded', enqueue());
        const { id } = await scene.scheduler.enqueueNamed(JOB_NAME, null);
        return { id, shows: ['coordinator_down', 'The broker is gone.'] };
      },
    },
  ],
  backoff: 'no command',
  crashed: 'no command',
  database_fault: 'no command',
  handlers_hung: 'no command',
  isolated: 'no command',
  lane_unserved: 'no command',
  no_node: 'no command',
  node_silent: 'no command',
  not_found: 'no command',
  priority_disabled: 'no command',
  row_locked: 'no command',
  running: 'no command',
  service_down: 'no command',
  snoozed: 'no command',
  spooled: 'no command',
  succeeded: 'no command',
  version_too_new: 'no command',
};
