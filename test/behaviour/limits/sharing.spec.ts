import { describe, expect, it } from '@jest/globals';
import {
  defineJob,
  defineLimit,
  type JobDefinition,
  type JobScheduler,
  RatchetBuckets,
  RatchetLimits,
} from 'nestjs-ratchet';
import { HandlerApps } from '../../support/handler-app.js';
import { sleep } from '../../support/time.js';
import { allEnded, Witness, type Work, work } from './support.js';

const apps = new HandlerApps();

const BACKLOG = 2_000;
/** A few jobs of the backlog start before the other node has heard of its jobs. */
const IN_FLIGHT = 8;
const oneTenant = (): string => 'tenant';

/** `Bulk` and `Urgent` share a limit, and every handler takes a few milliseconds. */
function sharing(policy: Parameters<typeof defineLimit>[1] = { concurrency: 2 }, lane = 'default') {
  const limits = [defineLimit('api', policy)];
  const Bulk = defineJob<Work>('bulk', { limits });
  const Urgent = defineJob<Work>('urgent', { limits, lane, priority: 'critical' });
  const seen = new Witness();
  const handler = seen.handler(() => sleep(5));
  return {
    Bulk,
    Urgent,
    seen,
    bulk: { bulk: [Bulk, handler] },
    urgent: { urgent: [Urgent, handler] },
  } as const;
}

/** Enqueues 20 urgent jobs, and returns how many jobs of the backlog started while those were waiting. */
async function overtaken(
  scheduler: JobScheduler,
  Urgent: JobDefinition<Work>,
  seen: Witness,
): Promise<number> {
  const handles = await scheduler.enqueueMany(Urgent, work('u', 20));
  const before = seen.started.length;
  await allEnded(handles);
  const meanwhile = seen.started.slice(
    before,
    seen.started.findLastIndex((label) => label.startsWith('u')),
  );
  return meanwhile.filter((label) => label.startsWith('b')).length;
}

async function moreOfTheBacklog(seen: Witness, count: number): Promise<void> {
  await seen.starts(`b${seen.of('b').length + count}`);
}

describe('under a shared limit, critical jobs overtake a backlog', () => {
  it.each([
    ['a concurrency', { concurrency: 2 }],
    ['a concurrency by key', { concurrency: { limit: 2, key: oneTenant } }],
    ['a rate', { rateLimit: { max: 1, duration: 30 } }],
    ['a rate by key', { rateLimit: { max: 1, duration: 30, key: oneTenant } }],
  ])('of another node, with %s', async (_, policy) => {
    const { Bulk, Urgent, seen, bulk, urgent } = sharing(policy);
    const { scheduler } = await apps.boot(bulk);
    await apps.boot(urgent);
    await scheduler.enqueueMany(Bulk, work('b', BACKLOG));
    await seen.starts('b3');

    expect(await overtaken(scheduler, Urgent, seen)).toBeLessThan(IN_FLIGHT);
    await moreOfTheBacklog(seen, 3);
  });

  it.each([
    ['of a node that serves another lane', [['default'], ['fast']]],
    ['of another lane on the same node', [['default', 'fast']]],
  ])('%s', async (_, nodes) => {
    const { Bulk, Urgent, seen, bulk, urgent } = sharing({ concurrency: 2 }, 'fast');
    for (const serveLanes of nodes) await apps.boot({ ...bulk, ...urgent }, { serveLanes });
    const { scheduler } = await apps.boot({}, { worker: false });
    await scheduler.enqueueMany(Bulk, work('b', BACKLOG));
    await seen.starts('b3');

    expect(await overtaken(scheduler, Urgent, seen)).toBeLessThan(IN_FLIGHT);
    expect(seen.most['*']).toBeLessThanOrEqual(2);
  });

  it.each([
    ['short', 2, 5_000],
    ['long', 1_800, 10],
  ])('of another node, although their own node is busy with %s jobs without limits', async (_, ms, count) => {
    const { Bulk, Urgent, seen, urgent } = sharing();
    const Plain = defineJob<Work>('plain');
    // With slow handlers a permit is hardly ever free by chance at the moment when the other node has a slot.
    const { scheduler } = await apps.boot({ bulk: [Bulk, seen.handler(() => sleep(350))] });
    await apps.boot(
      { ...urgent, plain: [Plain, seen.handler(() => sleep(ms))] },
      { concurrency: 1, drainTimeout: 0 },
    );
    await scheduler.enqueueMany(Bulk, work('b', 200));
    await scheduler.enqueueMany(Plain, work('p', count));
    await seen.starts('b1', 'p0');
    await allEnded(await scheduler.enqueueMany(Urgent, work('u', 1)));

    expect(seen.of('p').length).toBeLessThan(count / 2);
  });
});

it('under a shared limit, jobs of equal priority start oldest first, whichever node runs them', async () => {
  const { Bulk, Urgent, seen, bulk, urgent } = sharing({ concurrency: { limit: 1, ordered: false } });
  const { scheduler, app } = await apps.boot(bulk);
  await apps.boot(urgent);
  // A node's jobs compete only after that node has tried to claim, so each node runs one job first.
  for (const [no, job] of [Bulk, Urgent].entries())
    await (await scheduler.enqueue(job, { key: 'w', no })).result();
  await app.get(RatchetLimits).pause('api');
  const labels = ['b0', 'b1', 'u2', 'b3', 'u4', 'u5', 'u6', 'b7', 'u8', 'b9'];
  for (const [no, label] of labels.entries())
    await scheduler.enqueue(label[0] === 'b' ? Bulk : Urgent, { key: label[0]!, no }, { priority: 'normal' });
  await app.get(RatchetLimits).resume('api');
  await seen.starts(...labels);

  expect(seen.started).toEqual(['w0', 'w1', ...labels]);
});

describe('a backlog gets the shared permits that more urgent jobs cannot use', () => {
  /** The node of the urgent jobs has asked for a permit in vain, and both permits are taken. */
  async function contest() {
    const { Bulk, Urgent, seen, bulk, urgent } = sharing({ concurrency: 2 }, 'fast');
    const Plain = defineJob<Work>('plain', { lane: 'fast' });
    seen.hold('b0', 'b1', 'p0');
    const { scheduler, app } = await apps.boot(bulk);
    const other = await apps.boot(
      { ...urgent, plain: [Plain, seen.handler()] },
      { nodeId: 'other', concurrency: 1, drainTimeout: 0 },
    );
    await scheduler.enqueueMany(Bulk, work('b', 20));
    await seen.starts('b0', 'b1');
    await scheduler.enqueueMany(Urgent, work('u', 5));
    // The admission that finds no permit precedes the claim of this job.
    await (await scheduler.enqueue(Plain, { key: 'q', no: 0 })).result();
    return { seen, scheduler, Plain, other, buckets: app.get(RatchetBuckets) };
  }

  type Contest = Awaited<ReturnType<typeof contest>>;

  it.each<[string, (contest: Contest) => Promise<unknown>]>([
    [
      'when the node of the urgent jobs is full',
      async ({ scheduler, Plain, seen }) => {
        await scheduler.enqueue(Plain, { key: 'p', no: 0 });
        await seen.starts('p0');
      },
    ],
    ['when the node of the urgent jobs has shut down', ({ other }) => other.app.close()],
    ['when the node of the urgent jobs is drained', ({ buckets }) => buckets.drainNode('other')],
    ['when the lane of the urgent jobs is paused', ({ buckets }) => buckets.pauseLane('fast')],
  ])('%s', async (_, disable) => {
    const given = await contest();
    await disable(given);
    given.seen.letGo('b0', 'b1');
    await given.seen.starts('b19');

    expect(given.seen.of('u')).toEqual([]);
    given.seen.letGo();
  });
});
