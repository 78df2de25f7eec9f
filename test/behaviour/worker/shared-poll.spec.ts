import { describe, expect, it, jest } from '@jest/globals';
import { defineJob, NoCoordinator, RatchetHandlers } from 'nestjs-ratchet';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { pollOption } from '../../support/poll.js';
import { isVirtualTime, monotonicMs, sleep } from '../../support/time.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const POLL_MS = 1_000;
const LANES = 8;
/** A peek and a claim follow the end of the interval. */
const MARGIN_MS = 20;
const jobIn = (lane: number, policy = {}) => defineJob(`work-${lane}`, { lane: `lane-${lane}`, ...policy });

/** Boots a worker that gets no wakeups from the producer, and waits until the worker's lanes poll together. */
async function boot(policy = {}, poll: Options['poll'] = pollOption(POLL_MS)) {
  const options = { coordinator: NoCoordinator, poll };
  const producer = await apps.boot({}, { ...options, worker: false });
  const { app } = await apps.boot({}, options);
  const jobs = Array.from({ length: LANES }, (_, lane) => jobIn(lane, policy));
  const startsMs: number[] = [];
  const run = () => void startsMs.push(monotonicMs());
  await Promise.all(jobs.map((job) => app.get(RatchetHandlers).register(job, run)));
  const { queue, limits } = connectionOf(app);
  const peek = jest.spyOn(queue, 'peek');
  await until(() => peek.mock.calls.length >= 2);
  /** Enqueues a job in each lane in turn, and returns how late each job has started. */
  async function latenessMs(delay = 0, lanes = isVirtualTime() ? LANES : 2): Promise<number[]> {
    const lateMs: number[] = [];
    for (const job of jobs.slice(0, lanes)) {
      await producer.scheduler.enqueue(job, undefined, { delay });
      const dueMs = monotonicMs() + delay;
      await until(() => startsMs.length > 0);
      lateMs.push(startsMs.pop()! - dueMs);
    }
    return lateMs;
  }
  return { queue, limits, peek, latenessMs, producer: connectionOf(producer.app) };
}

describe.each([
  ['without limits', {}],
  ['with limits', { concurrency: 1 }],
])('a node with many idle lanes and handlers %s', (_, policy) => {
  it('sends one claim and one peek in each poll interval', async () => {
    const { queue, limits, peek } = await boot(policy);
    const claims = [jest.spyOn(queue, 'exchange'), jest.spyOn(limits, 'admit')];
    peek.mockClear();
    await sleep(4 * POLL_MS);
    expect(peek.mock.calls.flat(2).length).toBeGreaterThan(LANES);
    if (!isVirtualTime()) return;
    expect(claims.flatMap(({ mock }): unknown[] => mock.calls).length).toBeLessThanOrEqual(5);
    expect(peek.mock.calls.length).toBeLessThanOrEqual(5);
  });

  it('finds a job without a wakeup within the poll interval', async () => {
    const lateMs = await (await boot(policy)).latenessMs();
    if (isVirtualTime()) expect(Math.max(...lateMs)).toBeLessThan(POLL_MS + MARGIN_MS);
  });

  it('starts a delayed job on time, if a poll has come before its due time', async () => {
    const lateMs = await (await boot(policy)).latenessMs(1.5 * POLL_MS);
    if (isVirtualTime()) expect(Math.max(...lateMs)).toBeLessThan(MARGIN_MS);
  });
});

describe('a node with many idle lanes', () => {
  it.each([
    ['fail', () => Promise.reject(new StoreError('unavailable', 'down', undefined))],
    ['never answer', () => new Promise<never>(() => {})],
  ])('finds a job within the poll interval if its peeks %s', async (_, answer) => {
    const { peek, latenessMs } = await boot();
    peek.mockImplementation(answer);
    const lateMs = await latenessMs();
    if (isVirtualTime()) expect(Math.max(...lateMs)).toBeLessThan(POLL_MS + MARGIN_MS);
  });

  it('slows its polls down, although each slow claim makes the other lanes wait for the slots', async () => {
    const { queue, peek } = await boot({}, { ...pollOption(POLL_MS), burst: 50, min: 100 });
    const exchange = queue.exchange.bind(queue);
    const claims = jest
      .spyOn(queue, 'exchange')
      .mockImplementation((request) => sleep(20).then(() => exchange(request)));
    peek.mockImplementation(() => new Promise(() => {}));
    await sleep(3 * POLL_MS);
    claims.mockClear();
    await sleep(2 * POLL_MS);
    expect(claims).toHaveBeenCalled();
    // The node also serves the default lane.
    if (isVirtualTime()) expect(claims.mock.calls.length).toBeLessThanOrEqual(3 * (LANES + 1));
  });

  it('notices within the poll interval that its lanes were paused without a wakeup', async () => {
    const { queue, peek, producer } = await boot();
    const paused = new Set<string>();
    const exchange = queue.exchange.bind(queue);
    const claims = jest.spyOn(queue, 'exchange').mockImplementation(async (request) => {
      const answer = await exchange(request);
      if (answer.paused) paused.add(request.bucket.lane);
      return answer;
    });
    // A claim from before the spy could report a pause unseen. That claim has ended once its lane polls again.
    peek.mockClear();
    await until(() => {
      const polled = [...peek.mock.calls.flat(2), ...claims.mock.calls.map(([{ bucket }]) => bucket)];
      return new Set(polled.map(({ lane }) => lane).filter((lane) => lane !== 'default')).size === LANES;
    });
    for (let lane = 0; lane < LANES; lane += 1) await producer.buckets.pauseLane(`lane-${lane}`);
    const pausedMs = monotonicMs();
    await until(() => paused.size === LANES);
    if (isVirtualTime()) expect(monotonicMs() - pausedMs).toBeLessThan(POLL_MS + 5 * MARGIN_MS);
  });
});
