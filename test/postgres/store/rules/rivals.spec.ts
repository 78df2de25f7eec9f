/**
 * Examples of admissions with rivals that `rivals.property.spec.ts` leaves out.
 */
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { uuidv7 } from 'uuidv7';
import { type StoreConnection } from '../../../../lib/store/store.js';
import { createTestStore, type TestStore } from '../../../support/test-store.js';
import { MINUTE_MS, openBucket, Play } from './both-stores.js';
import { Contest, type Ending, type Job, type Policy, type Setup } from './contest.js';

const own: Job = { name: 'job', side: 0, key: 'a', priority: 2 };
const rivals: Job = { ...own, side: 1 };

describe.each(['postgres', 'memory'] as const)('on the %s store', (kind) => {
  let testStore: TestStore;
  let store: StoreConnection;
  let play: Play;
  beforeAll(async () => {
    testStore = await createTestStore(kind);
    store = await testStore.open();
  });
  afterAll(() => testStore.drop());

  async function open(limits: Pick<Setup, 'shared'> & Partial<Setup>): Promise<Contest> {
    store.jobs.travel(0);
    play = new Play(store, await openBucket(store, uuidv7()));
    return Contest.open(play, { difference: 'lane', extra: {}, priorityBoostMs: 0, ...limits });
  }

  /** Opens the breaker of the key "a". The job that fails is due again after the jobs that the test enqueues next. */
  async function openWithOpenBreaker(shared: Policy): Promise<Contest> {
    const contest = await open({ shared });
    await contest.keepBothClaiming();
    await contest.enqueue([own]);
    await contest.admit(0, 1);
    await contest.end(contest.running[0]!, 'retries');
    return contest;
  }

  it('a bucket leaves a permit to an older job of a rival until the offer expires', async () => {
    const contest = await open({ shared: { concurrency: 1 } });
    await contest.keepBothClaiming();
    const [, younger] = await contest.enqueue([rivals, own]);
    await contest.showSlots(1, 1);
    expect(await contest.admit(0, 1)).toMatchObject({ taken: [], waitsForRival: true });

    // Only a clock that goes back is certain to be before the end of the offer.
    play.advance(-2 * MINUTE_MS);
    expect(await contest.admit(0, 1)).toMatchObject({ taken: [], waitsForRival: true });
    play.advance(MINUTE_MS);
    expect(await contest.admit(0, 1)).toMatchObject({ taken: [younger] });
  });

  it('a bucket leaves no permit to a rival that has free slots, but no job left', async () => {
    const contest = await open({ shared: { concurrency: 2 } });
    const [, first] = await contest.enqueue([rivals, own]);
    await contest.showSlots(0, 1);
    await contest.admit(1, 2);

    expect(await contest.admit(0, 1)).toMatchObject({ taken: [first] });
  });

  it('a rival whose only job waits for a retry gets a permit once that retry is due', async () => {
    const contest = await open({ shared: { concurrency: 2 } });
    const [, first] = await contest.enqueue([{ ...rivals, priority: 3 }, own, own]);
    await contest.admit(1, 2);
    await contest.end(contest.running[0]!, 'retries');

    expect(await contest.admit(0, 1)).toMatchObject({ taken: [first] });
    expect(await contest.admit(0, 1)).toMatchObject({ taken: [], waitsForRival: true });
  });

  it.each<[string, Policy, Ending | undefined]>([
    ['a running job', { concurrency: 1 }, undefined],
    ['a running job of its key', { concurrency: 1, hasKey: true }, undefined],
    ['a handler that hangs', { concurrency: 1 }, 'hangs'],
    ['the rate of its key', { rateLimit: { max: 1, durationMs: 60 * MINUTE_MS }, hasKey: true }, undefined],
  ])(
    'a bucket leaves no permit to an older job of a rival if a second limit blocks that job because of %s',
    async (_, extra, ending) => {
      const contest = await open({ shared: { concurrency: 2 }, extra });
      await contest.keepBothClaiming();
      await contest.enqueue([{ ...rivals, name: 'other' }]);
      await contest.admit(1, 2);
      if (ending) await contest.end(contest.running[0]!, ending);
      const [, younger] = await contest.enqueue([{ ...rivals, name: 'other' }, own]);

      expect(await contest.admit(0, 1)).toMatchObject({ taken: [younger] });
    },
  );

  it('a bucket leaves no permit to an older job of a rival if the key of that job is on hold', async () => {
    const rateLimit = { max: 1, durationMs: MINUTE_MS };
    const contest = await open({ shared: { concurrency: 1, hasKey: true, rateLimit, hasRateKey: false } });
    await contest.keepBothClaiming();
    await contest.change('hold key');
    const [, younger] = await contest.enqueue([rivals, { ...own, key: 'b' }]);

    expect(await contest.admit(0, 1)).toMatchObject({ taken: [younger] });
  });

  it('a bucket leaves a permit to an older job of a rival if the key of that job has a raised concurrency', async () => {
    const rateLimit = { max: 2, durationMs: 60 * MINUTE_MS };
    const contest = await open({ shared: { concurrency: 1, hasKey: true, rateLimit, hasRateKey: false } });
    await contest.keepBothClaiming();
    await contest.change('raise key');
    await contest.enqueue([rivals]);
    await contest.admit(1, 2);
    await contest.enqueue([rivals, { ...own, key: 'b' }]);

    expect(await contest.admit(0, 1)).toMatchObject({ taken: [], waitsForRival: true });
  });

  it('a bucket leaves two permits to two equal rivals that have one free slot each', async () => {
    const contest = await open({ shared: { concurrency: 3 } });
    await contest.keepBothClaiming();
    await contest.addTwin(1);
    const [, , third] = await contest.enqueue([rivals, rivals, own, own]);

    expect(await contest.admit(0, 2)).toMatchObject({ taken: [third] });
  });

  it('a bucket leaves the trial to the job of a rival that has been due the longest, although the rival also has a more urgent job', async () => {
    const contest = await openWithOpenBreaker({ breaker: 'all' });
    await contest.enqueue([rivals, own, { ...rivals, priority: 3 }]);

    expect(await contest.admit(0, 1)).toMatchObject({ taken: [] });
  });

  it('a bucket that has left a trial to a rival is told to check again soon', async () => {
    const contest = await openWithOpenBreaker({ breaker: 'all' });
    await contest.enqueue([rivals, own]);

    expect(await contest.admit(0, 1)).toMatchObject({ taken: [], waitsForRival: true });
  });

  it('a bucket that has left the trial of one key to a rival starts a job of another key', async () => {
    const contest = await openWithOpenBreaker({ breaker: 'key', hasKey: true });
    const [, , healthy] = await contest.enqueue([rivals, own, { ...own, key: 'b' }]);

    expect(await contest.admit(0, 1)).toMatchObject({ taken: [healthy] });
  });
});
