import { afterEach, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import {
  defineJob,
  defineSignal,
  Job,
  type JobContext,
  RatchetLimits,
  Recurring,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { MemoryKit } from '../../support/testing/app.js';
import { Family, Greet, Jobs, Script } from '../../support/testing/jobs.js';

const payload = { name: 'Ana' };
const Hourly = defineJob('hourly', { rateLimit: { max: 1, duration: '1h' } });
const Waits = defineJob('waits');
const Delivered = defineSignal<string>('delivered');

@Injectable()
class Shop {
  @Job(Hourly)
  hourly(): void {}

  @Job(Waits)
  waits(_: unknown, ctx: JobContext): Promise<unknown> {
    return ctx.waitForSignal('delivery', Delivered);
  }
}

@Injectable()
class Daily {
  @Recurring('@daily', { id: 'daily' })
  run(): void {}
}

describe('manualRatchet on a memory store that several apps use', () => {
  const kit = new MemoryKit();
  afterEach(() => kit.clear());

  it('runs and clears only its own jobs and their children', async () => {
    const [other, own] = [await kit.boot([Jobs, Script]), await kit.boot([Jobs, Script])];
    await other.scheduler.enqueue(Greet, payload);
    await own.scheduler.enqueue(Family, { children: 1 });
    expect((await own.tester.drain()).map(({ name }) => name)).toEqual(['family', 'family']);
    await own.tester.clear();
    expect(await own.scheduler.count({})).toBe(1);
    await own.tester.clear({ all: true });
    expect(await own.scheduler.count({})).toBe(0);
  });

  it('starts its schedules from now, however far an earlier app travelled', async () => {
    for (let run = 0; run < 2; run += 1) {
      const { app, tester } = await kit.boot([Daily]);
      expect(await app.get(RecurringScheduler).occurrences('daily')).toEqual([]);
      expect(await tester.drain({ within: '2d' })).toHaveLength(2);
      await tester.advance('1d');
      await app.close();
    }
  });

  it('does not reset a schedule that another test is using', async () => {
    const { tester } = await kit.boot([Daily]);
    await tester.advance('1d');
    await (await kit.boot([Daily])).app.close();
    expect(await tester.drain({ within: '1d' })).toHaveLength(2);
  });

  it('leaves no start, hold or signal in the future of the next test', async () => {
    const earlier = await kit.boot([Shop]);
    await earlier.tester.advance('3d');
    await earlier.scheduler.enqueue(Hourly);
    await earlier.tester.runNext();
    await earlier.app.get(RatchetLimits).hold(Hourly, '1d');
    await earlier.scheduler.signal(Delivered, 'too early');
    await earlier.app.close();

    const { scheduler, tester } = await kit.boot([Shop]);
    await scheduler.enqueue(Hourly);
    await scheduler.enqueue(Waits);
    expect((await tester.drain()).map(({ outcome }) => outcome)).toEqual(['succeeded', 'waited']);
  });
});
