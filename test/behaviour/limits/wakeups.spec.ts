/** A node polls once a second while a job waits for a permit. So only the times, which need virtual time, show a lost wakeup. */
import { describe, expect, it, jest } from '@jest/globals';
import { type INestApplicationContext as App } from '@nestjs/common';
import { ClusterCoordinator, defineJob, defineLimit } from 'nestjs-ratchet';
import { ClusterMessages } from '../../../lib/cluster/cluster-messages.js';
import { STEP_IN_MS } from '../../../lib/cluster/wakeup-order.js';
import { DebugPoints } from '../../../lib/events/engine-events.js';
import { LIMITS_LANE } from '../../../lib/store/limits/limit-store.js';
import { deferred, holdAt } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { pollOption } from '../../support/poll.js';
import { isVirtualTime, tookMs } from '../../support/time.js';
import { eventsOf } from '../cluster/mail-nodes.js';
import { allEnded, byKey, Witness, type Work, work } from './support.js';

const apps = new HandlerApps();
const JOBS = 40;

async function listeningNode(handlers: Parameters<HandlerApps['boot']>[0]): Promise<App> {
  const { app } = await apps.boot(handlers, { poll: pollOption('1h') });
  const up = eventsOf(app).next('coordinator', ({ state }) => state === 'up');
  if (app.get(ClusterCoordinator).health().state !== 'connected') await up;
  return app;
}

const messagesOf = (app: App): ClusterMessages => app.get(ClusterMessages, { strict: false });

/** Resolves when the node's next request for jobs has been answered. */
const nextClaim = (app: App): Promise<unknown> =>
  eventsOf(app).next('round_trip', ({ wanted }) => wanted > 0);

/** Resolves when `start` has, and checks that this took less time than a poll or a step in. */
async function expectAtOnce(start: Promise<unknown>): Promise<void> {
  const ms = await tookMs(start);
  if (isVirtualTime()) expect(ms).toBeLessThan(STEP_IN_MS);
}

describe.each([1, 2])('a steady stream of jobs with a limit of %i for each key', (limit) => {
  const Sync = defineJob<Work>('sync', { concurrency: { limit, key: byKey } });

  /** Starts three nodes, and runs jobs until each node has announced its free slots to the others. */
  async function cluster() {
    const seen = new Witness();
    const nodes: App[] = [];
    while (nodes.length < 3) nodes.push(await listeningNode({ sync: [Sync, seen.handler()] }));
    const { scheduler } = await apps.boot({}, { worker: false });
    const pairs = new Set<string>();
    for (const [index, node] of nodes.entries())
      messagesOf(node).onAvailability(({ source }) => pairs.add(`${index}${source}`));
    let count = 0;
    const run = async (): Promise<void> => {
      const key = `k${(count += 1)}-`;
      const recorded = deferred();
      const offs = nodes.map((node) => eventsOf(node).on('settled', () => recorded.resolve()));
      await scheduler.enqueue(Sync, { key, no: 0 });
      await recorded.promise;
      for (const off of offs) off();
    };
    while (pairs.size < 6) await run();
    return { nodes, run, seen };
  }

  it('needs about one admission for each job, and wakes nobody for the freed permits', async () => {
    const { nodes, run } = await cluster();
    const admits = nodes.map((node) => jest.spyOn(connectionOf(node).limits, 'admit'));
    const sends = nodes.map((node) => jest.spyOn(messagesOf(node), 'newWorkElsewhere'));
    for (let n = 0; n < JOBS; n += 1) await run();
    const offers = sends.flatMap(({ mock }) => mock.calls).filter(([lane]) => lane === LIMITS_LANE);
    expect(offers).toEqual([]);
    // On a busy machine, a job can take so long that a second node steps in.
    if (isVirtualTime()) expect(admits.flatMap(({ mock }) => mock.calls).length / JOBS).toBeLessThan(1.5);
  });

  it('reaches the nodes with wakeups that name a first node and announce the limits', async () => {
    const { nodes, run } = await cluster();
    const received = nodes.map(
      (node) => new Promise((resolve) => messagesOf(node).onWakeupOf('default', resolve)),
    );
    await run();
    for (const wakeup of await Promise.all(received))
      expect(wakeup).toMatchObject({ ticket: expect.any(Number), hasLimits: true });
  });

  it('keeps running without a poll while two of the nodes hang', async () => {
    const { nodes, run, seen } = await cluster();
    const before = seen.started.length;
    const holds = nodes
      .slice(1)
      .map((node) => holdAt(node.get(DebugPoints, { strict: false }), 'claim.sending'));
    try {
      for (let n = 0; n < 6; n += 1) await run();
    } finally {
      for (const { goOn } of holds) goOn();
    }
    expect(seen.started).toHaveLength(before + 6);
  });
});

describe('a job in another lane, on another node, that needs the permit of a running job', () => {
  const limits = [defineLimit<Work>('account', { concurrency: { limit: 1, key: byKey, ordered: false } })];
  const First = defineJob<Work>('first', { limits });
  const Second = defineJob<Work>('second', { limits, lane: 'other' });

  async function twoNodes() {
    const seen = new Witness();
    const holder = await listeningNode({ first: [First, seen.handler()] });
    const waiter = await listeningNode({ second: [Second, seen.handler()] });
    const { scheduler } = await apps.boot({}, { worker: false });
    seen.hold('a0');
    await scheduler.enqueue(First, { key: 'a', no: 0 });
    await seen.starts('a0');
    const enqueueSecond = () => scheduler.enqueue(Second, { key: 'a', no: 1 });
    /** Resolves when the other node has tried to claim the second job. */
    const block = () => Promise.all([nextClaim(waiter), enqueueSecond()]);
    return { seen, holder, store: connectionOf(holder).limits, enqueueSecond, block };
  }

  it('starts at once if it arrives while the outcome of the running job is on its way', async () => {
    const { seen, holder, block } = await twoNodes();
    const record = holdAt(holder.get(DebugPoints, { strict: false }), 'record.sending');
    seen.letGo();
    await record.reached;
    await block();
    expect(seen.started).toEqual(['a0']);
    record.goOn();
    await expectAtOnce(seen.starts('a1'));
  });

  it('starts at once if it arrives just after the store has found no waiting job', async () => {
    const { seen, store, enqueueSecond } = await twoNodes();
    const hasWaitingJobs = store.hasWaitingJobs.bind(store);
    const reply = new Promise<boolean>((resolve) => {
      jest.spyOn(store, 'hasWaitingJobs').mockImplementationOnce(async (permits) => {
        const found = await hasWaitingJobs(permits);
        await enqueueSecond();
        resolve(found);
        return found;
      });
    });
    seen.letGo();
    expect(await reply).toBe(false);
    await expectAtOnce(seen.starts('a1'));
  });

  it('is woken if the node that has freed the permit hangs in its own admission', async () => {
    const { seen, store, block } = await twoNodes();
    await block();
    const admit = store.admit.bind(store);
    const goOn = deferred();
    jest.spyOn(store, 'admit').mockImplementation((request) => goOn.promise.then(() => admit(request)));
    seen.letGo();
    const ms = await tookMs(seen.starts('a1').finally(goOn.resolve));
    if (isVirtualTime()) expect(ms).toBeLessThan(2 * STEP_IN_MS);
    expect(seen.started).toEqual(['a0', 'a1']);
  });

  it.each([
    ['fails', () => Promise.reject(new Error('no reply'))],
    ['is missing', undefined],
  ])('is woken if the search for waiting jobs %s', async (_, hasWaitingJobs) => {
    const { seen, store, block } = await twoNodes();
    await block();
    Object.assign(store, { hasWaitingJobs });
    seen.letGo();
    await expectAtOnce(seen.starts('a1'));
    expect(seen.started).toEqual(['a0', 'a1']);
  });
});

describe('a delayed job behind a delayed job of the same ordered key, in another lane', () => {
  it('starts without a poll, although its node has forgotten its due time', async () => {
    const limits = [defineLimit<Work>('account', { concurrency: { limit: 1, key: byKey } })];
    const First = defineJob<Work>('first', { limits });
    const Second = defineJob<Work>('second', { limits, lane: 'other' });
    const seen = new Witness();
    await listeningNode({ first: [First, seen.handler()] });
    await listeningNode({ second: [Second, seen.handler()] });
    const { scheduler } = await apps.boot({}, { worker: false });
    await scheduler.enqueue(First, { key: 'a', no: 0 }, { delay: 500 });
    await scheduler.enqueue(Second, { key: 'a', no: 1 }, { delay: 2_000 });
    // The claim for this backlog replaces the due time that the node knew.
    await allEnded(await scheduler.enqueueMany(Second, work('b', 5)));
    await seen.starts('a1');
    expect(seen.of('a')).toEqual(['a0', 'a1']);
  });
});

describe('an admission after a wakeup for a few jobs', () => {
  it('is repeated without a poll if it has left a job that could start', async () => {
    const Sync = defineJob<Work>('sync', { concurrency: { limit: 1, key: byKey } });
    const seen = new Witness();
    const node = await listeningNode({ sync: [Sync, seen.handler()] });
    const { scheduler } = await apps.boot({}, { worker: false });
    await (await scheduler.enqueue(Sync, { key: 'warm', no: 0 })).result();
    const store = connectionOf(node).limits;
    const admit = store.admit.bind(store);
    // A store may claim fewer jobs than it could.
    jest.spyOn(store, 'admit').mockImplementation((request) => admit({ ...request, want: 1, wantAhead: 0 }));
    seen.hold('a0', 'b0');
    await scheduler.enqueueMany(
      Sync,
      ['a', 'b'].map((key) => ({ payload: { key, no: 0 } })),
    );
    const ms = await tookMs(seen.starts('a0', 'b0'));
    seen.letGo();
    expect(seen.started).toHaveLength(3);
    if (isVirtualTime()) expect(Math.round(ms / STEP_IN_MS)).toBe(1);
  });
});
