import { afterAll, afterEach, beforeAll, describe, expect, it, jest } from '@jest/globals';
import { defineJob, type JobState, UnrecoverableError } from 'nestjs-ratchet';
import { WatchedBatches } from '../../../../lib/client/results/watched-batches.js';
import type { BatchProgress } from '../../../../lib/jobs/definition/batches.js';
import type { LiveJob } from '../../../../lib/store/jobs/watched-jobs.js';
import { type Work } from '../../limits/support.js';
import { connectionOf } from '../../../support/handler-app.js';
import { StoreKit } from '../../../support/store-kit.js';
import { ListKit } from '../../../support/testing/app.js';
import { Stage } from '../../../support/testing/limited-jobs.js';

const Parent = defineJob<Work>('parent');
const Row = defineJob<Work>('row', { history: 'drop' });
const rows = (count: number): Work[] => Array.from({ length: count }, (_, no) => ({ key: 'row', no }));

describe.each([new ListKit(), new StoreKit()])('watch during ctx.all, with $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  /** Runs a parent to its end, one execution at a time, and returns what a watcher saw. */
  async function watched(act: Stage['act']) {
    const stage = new Stage();
    const { app, tester, scheduler } = await kit.boot(stage.providers([Parent, Row]));
    const counting = jest.spyOn(
      connectionOf(app).jobs as Required<ReturnType<typeof connectionOf>['jobs']>,
      'progressOfBatches',
    );
    stage.act = act;
    const { id } = await scheduler.enqueue(Parent, { key: 'parent', no: 0 });
    const states: JobState[] = [];
    scheduler.watch(id).subscribe(({ data }) => states.push(data));
    while (!states.at(-1)?.ended) await tester.runNext();
    const counts = states.flatMap(({ batch }) =>
      batch && !batch.sending ? `${batch.done}/${batch.total}` : [],
    );
    return { states, counts: counts.filter((count, at) => count !== counts[at - 1]), counting };
  }

  it("counts the children of each call, and leaves the handler's progress alone", async () => {
    const { states, counts } = await watched(async (ctx, { no }) => {
      if (no === 2) throw new UnrecoverableError('broken');
      if (ctx.name === 'row') return no === 1 ? ctx.cancel('not needed') : undefined;
      ctx.progress('importing');
      await ctx.all('first', Row, rows(3), { onFailure: 'continue' });
      await ctx.all('second', Row, rows(1));
    });
    expect(counts).toEqual(['0/3', '1/3', '2/3', '3/3', '0/1', '1/1']);
    expect(states.find(({ batch }) => batch?.done === 3)).toMatchObject({
      progress: 'importing',
      batch: { name: 'row', done: 3, total: 3, failed: 1, canceled: 1, sending: false },
    });
    expect(states.at(-1)).not.toHaveProperty('batch');
  });

  it('adds up calls that run at the same time, also after one of them has ended', async () => {
    const { counts } = await watched(
      (ctx) =>
        ctx.name === 'parent' &&
        Promise.all([ctx.all('a', Row, rows(1)), ctx.all('b', Row, rows(2))]).then(() => true),
    );
    expect(counts.slice(-4)).toEqual(['0/3', '1/3', '2/3', '3/3']);
  });

  it('sends no further query for a job without a batch', async () => {
    const { counting } = await watched((ctx) => ctx.step('one', () => 1, { compensate: () => undefined }));
    expect(counting).not.toHaveBeenCalled();
  });
});

describe('the counts of a large batch', () => {
  it('say that the total can still grow while jobs are being enqueued', async () => {
    const progress = { id: 'b', status: 'sending', total: 1_000, live: 400, succeeded: 600 } as BatchProgress;
    const batches = new WatchedBatches(
      { progressOfBatches: () => Promise.resolve([progress]) },
      { monotonicMs: () => 0 },
    );
    batches.note({ id: 'parent', openBatchIds: ['b'] } as unknown as LiveJob);
    await batches.count(['parent'], false);
    expect(batches.of('parent')).toMatchObject({ done: 600, total: 1_000, sending: true });
  });

  it('are read every 2 s for 100 000 unfinished jobs, and once more as soon as the batch has ended', async () => {
    let nowMs = 0;
    let progress = {
      id: 'b',
      status: 'running',
      total: 100_000,
      live: 100_000,
      succeeded: 0,
    } as BatchProgress;
    const countedAt: number[] = [];
    const progressOfBatches = () => (countedAt.push(nowMs), Promise.resolve([progress]));
    const batches = new WatchedBatches({ progressOfBatches }, { monotonicMs: () => nowMs });
    for (; nowMs < 9_000; nowMs += 250) {
      if (nowMs === 4_500) progress = { ...progress, status: 'succeeded', live: 0, succeeded: 100_000 };
      batches.note({ id: 'parent', openBatchIds: nowMs < 4_500 ? ['b'] : [] } as unknown as LiveJob);
      await batches.count(['parent'], false);
    }
    expect(countedAt).toEqual([0, 2_000, 4_000, 4_500]);
  });
});
