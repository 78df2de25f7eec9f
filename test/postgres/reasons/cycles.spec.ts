// @heartbeat-thread: The nodes report their state with their heartbeats.
import { beforeEach, describe, expect, it } from '@jest/globals';
import { defineJob, type JobContext } from 'nestjs-ratchet';
import { Answered, hasLeft } from '../../behaviour/steps/support.js';
import { until } from '../../support/until.js';
import { saying, Scene } from './scene.js';

interface Transfer {
  readonly from: string;
  readonly to?: string;
}

describe('diagnose, for jobs that wait for children in ordered queues', () => {
  const scene = new Scene();
  beforeEach(() => scene.observe());

  it("reports a cycle once, ignores a chain, and suggests cancel instead of pause with onFailure: 'hold'", async () => {
    const Book = defineJob<Transfer>('book', {
      concurrency: { limit: 1, key: ({ from }) => from, onFailure: 'hold' },
    });
    const book = async ({ from, to }: Transfer, ctx: JobContext): Promise<void> => {
      if (to === undefined) return;
      await ctx.waitForSignal('go', Answered.for(from));
      await ctx.all('other side', Book, [{ from: to }, { from: to }]);
    };
    const { scheduler } = await scene.worker({ book: [Book, book] });
    const [one, other] = [
      await scheduler.enqueue(Book, { from: 'a', to: 'b' }),
      await scheduler.enqueue(Book, { from: 'b', to: 'a' }),
    ];
    await hasLeft(scheduler, other);
    await scheduler.signal(Answered, { by: 'me' }, { key: 'a' });
    await scene.explained(one.id, 'batch', { counts: { live: 2 } });
    expect(await scene.findings()).toEqual([]);

    await scheduler.signal(Answered, { by: 'me' }, { key: 'b' });
    const { fix } = await scene.found('line_blocked', {
      severity: 'critical',
      data: { limit: 'book', key: 'b', jobId: other.id, cycle: { length: 4 } },
      ...saying(/^Jobs are waiting for each other in a cycle, .*\. Job \S+ waits for its child /),
    });
    expect(await scene.findings()).toHaveLength(1);
    expect(fix).toMatch(new RegExp(`^To break the cycle, run \`npx nestjs-ratchet cancel ${other.id}\``));
    await scene.explained(one.id, 'batch', { fix, cycle: { length: 4 } });

    await scheduler.cancel(other.id);
    await one.result();
    await until(async () => (await scene.findings()).length === 0);
  });
});
