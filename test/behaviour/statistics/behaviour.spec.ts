import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, RatchetStatistics } from 'nestjs-ratchet';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';

const Charge = defineJob<{ error: string }>('charge', { maxRetries: 0 });
const Refund = defineJob<{ error: string }>('refund', { maxRetries: 0, lane: 'money' });

@Injectable()
class Failing {
  @Job(Charge)
  charge({ error }: { error: string }): void {
    throw new Error(error);
  }

  @Job(Refund)
  refund(payload: { error: string }): void {
    this.charge(payload);
  }
}

describe.each([new ListKit(), new StoreKit()])('RatchetStatistics with $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  async function boot(...errors: string[]) {
    const booted = await kit.boot([Failing]);
    for (const error of errors) await booted.scheduler.enqueue(Charge, { error });
    await booted.tester.drain();
    return { ...booted, statistics: booted.app.get(RatchetStatistics) };
  }

  it('returns empty results when there are no jobs', async () => {
    const { statistics } = await boot();
    expect(await statistics.backlog()).toEqual([]);
    expect(await statistics.deadLetter()).toEqual({ total: 0, estimated: false, groups: [] });
    expect(await statistics.search()).toEqual({ jobs: [], partial: false });
    expect(await statistics.count()).toEqual({ count: 0, estimated: false });
  });

  it('counts the backlog by lane and priority', async () => {
    const { statistics, scheduler, tester } = await boot();
    const payload = { error: '' };
    await scheduler.enqueue(Charge, payload);
    await scheduler.enqueue(Charge, payload, { delay: '30m' });
    await scheduler.enqueue(Charge, payload, { delay: '2h', priority: 'high' });
    await scheduler.pause((await scheduler.enqueue(Refund, payload)).id);
    await tester.advance('1h');
    const none = {
      due: 0,
      waiting: 0,
      heldByLimit: 0,
      atWait: 0,
      delayed: 0,
      running: 0,
      paused: 0,
      estimated: false,
    };
    expect(await statistics.backlog()).toEqual([
      { ...none, lane: 'default', priority: 'high', delayed: 1 },
      { ...none, lane: 'default', priority: 'normal', due: 2, oldestDueMs: expect.closeTo(3_600_000, -5) },
      { ...none, lane: 'money', priority: 'normal', paused: 1 },
    ]);
    expect(await statistics.count({ name: [Charge, Refund] }, 'pause')).toEqual({
      count: 3,
      estimated: false,
    });
  });

  it('groups errors that differ only in ids, and selects exactly those jobs by errorGroup', async () => {
    const { statistics, scheduler, tester } = await boot(
      'no order 7 for ann@example.com',
      'no order abcdefab-cdef-7abc-8def-abcdefabcdef for bo@example.org\nsecond line',
      'no order 4711 for cy@example.com',
      `'; drop table job; -- \\ 日本`,
    );
    await scheduler.enqueue(Refund, { error: 'no order 7 for ann@example.com' });
    await tester.drain();
    const { total, groups } = await statistics.deadLetter();
    expect(total).toBe(5);
    expect(groups).toMatchObject([
      { name: 'charge', count: 3, error: 'Error: no order 4711 for cy@example.com' },
      { name: 'refund', count: 1 },
      { name: 'charge', count: 1, error: `Error: '; drop table job; -- \\ 日本` },
    ]);
    const { errorGroup, exampleId, firstAt, lastAt } = groups[0]!;
    expect((await scheduler.find({ errorGroup })).jobs).toMatchObject([
      { id: exampleId, endedAt: lastAt },
      {},
      { endedAt: firstAt },
    ]);
    expect(await scheduler.count({ errorGroup: errorGroup.toUpperCase() })).toBe(3);
    expect(await statistics.count({ errorGroup }, 'redrive')).toEqual({ count: 3, estimated: false });
    expect(await scheduler.redrive({ errorGroup })).toMatchObject({ changed: 3 });
    expect(await scheduler.count({ errorGroup })).toBe(0);
    statistics.refresh();
    expect((await statistics.deadLetter()).total).toBe(2);
  });

  it('lists jobs page by page, without their large values', async () => {
    const { statistics } = await boot('one', 'two');
    const { jobs, cursor } = await statistics.search({}, { limit: 1 });
    expect(jobs).toMatchObject([{ error: 'Error: two', payload: undefined, priority: 'normal' }]);
    expect(await statistics.search({}, { limit: 1, cursor })).toMatchObject({
      jobs: [{ error: 'Error: one' }],
      cursor: undefined,
      partial: false,
    });
  });

  it('returns the last executions of a job', async () => {
    const { scheduler, tester } = await boot();
    const { id } = await scheduler.enqueue(Charge, { error: 'no' }, { maxRetries: 6 });
    await tester.drain({ within: '1d' });
    expect(await scheduler.executions(id, { last: 2 })).toMatchObject([{ number: 6 }, { number: 7 }]);
    expect(await scheduler.executions(id, { last: 50 })).toHaveLength(7);
  });

  it('rejects invalid arguments', async () => {
    const { statistics, scheduler } = await boot();
    await expect(statistics.series({ window: '25h' })).rejects.toThrow(/options.window.*'5m' to '24h'/);
    await expect(statistics.search({ errorGroup: 'timeout' })).rejects.toThrow(/errorGroup.*timeout/);
    await expect(statistics.count({}, 'delete' as never)).rejects.toThrow(/action.*cancel/);
    await expect(scheduler.cancel({ errorGroup: 'a'.repeat(16) })).rejects.toThrow(
      'applies only to live jobs',
    );
  });

  if (kit instanceof ListKit) return;

  it('truncates a long error at a word boundary, so that no part of an unrecognized secret is shown', async () => {
    const { statistics } = await boot(`cannot reach ${'s'.repeat(600)}`);
    expect((await statistics.search()).jobs).toMatchObject([{ error: 'Error: cannot reach ...' }]);
  });
});
