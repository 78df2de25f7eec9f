// @heartbeat-thread: Some of these tests depend on heartbeats.
import { getMaxListeners, once } from 'node:events';
import { describe, expect, it } from '@jest/globals';
import { type INestApplicationContext } from '@nestjs/common';
import {
  defineJob,
  type JobContext,
  type LaneBlockedEvent,
  RatchetBuckets,
  RatchetEvents,
  RatchetMonitor,
  RatchetRuntime,
  SystemClock,
} from 'nestjs-ratchet';
import { degradations } from '../../../lib/health/health-rules.js';
import { byKey, type Work, work } from '../limits/support.js';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';

/** Real time that can leap. Waits of ten seconds, that of the look for blocked lanes among them, are short, and counted. */
class LeapingClock extends SystemClock {
  leapMs = 0;
  #waits = 0;

  override monotonicMs(): number {
    return super.monotonicMs() + this.leapMs;
  }

  override timer(ms: number, callback: () => void, background?: boolean): () => void {
    if (ms === 10_000) this.#waits += 1;
    return super.timer(ms === 10_000 ? 10 : ms, callback, background);
  }

  async someLooks(): Promise<void> {
    const enough = this.#waits + 5;
    await until(async () => this.#waits >= enough);
  }
}

describe('handlers that hang', () => {
  const apps = new HandlerApps();
  const degraded = (app: INestApplicationContext): string[] =>
    degradations(app.get(RatchetMonitor).snapshot()).filter((reason) => reason.includes('is blocked'));

  it.each([
    ['the node', { concurrency: 3 }],
    ['a lane', { lanes: { default: { concurrency: 3 } } }],
    ['the node that are not reserved', { concurrency: 4, lanes: { mail: { reserved: 1 } } }],
  ])('in all slots of %s degrade health after 5 minutes, while work is due', async (_, options) => {
    const clock = new LeapingClock();
    const end = deferred();
    const { app, scheduler } = await apps.boot(
      { hang: () => end.promise, work: () => {} },
      { ...options, clock: { useValue: clock }, heartbeat: { grace: '1h' } },
    );
    const events: LaneBlockedEvent[] = [];
    app.get(RatchetEvents).on('lane.blocked', (event) => void events.push(event));
    const [first] = await Promise.all([1, 2, 3].map(() => scheduler.enqueueNamed('hang', {})));
    await until(async () => app.get(RatchetRuntime).running === 3);
    await scheduler.cancel(first!.id);
    const waiting = await scheduler.enqueueNamed('work', {});
    clock.leapMs = 240_000;
    await clock.someLooks();
    expect(degraded(app)).toEqual([]);

    await scheduler.reschedule(waiting.id, { delay: '1h' });
    clock.leapMs = 300_000;
    await clock.someLooks();
    expect(degraded(app)).toEqual([]);

    await app.get(RatchetBuckets).pauseLane('default');
    await clock.someLooks();
    await scheduler.reschedule(waiting.id, { delay: 0 });
    await clock.someLooks();
    expect(degraded(app)).toEqual([]);

    await app.get(RatchetBuckets).resumeLane('default');
    expect(await until(async () => degraded(app)[0])).toMatch(
      /Lane "default".*5 minutes by hang\. Of the running jobs, 1 was canceled/,
    );
    await clock.someLooks();
    expect(events).toMatchObject([{ lane: 'default', handlers: ['hang'], running: 3, aborted: 1 }]);
    expect(apps.lines(/is blocked/)).toEqual([expect.stringMatching(/hang \(3\).*timeout/)]);

    end.resolve();
    await waiting.result();
    expect(degraded(app)).toEqual([]);
  });

  it('degrade health when a job with limits waits only for a slot, among many jobs that their limit blocks', async () => {
    const clock = new LeapingClock();
    const end = deferred();
    const Call = defineJob<Work>('call', { concurrency: { limit: 1, key: byKey } });
    const { app, scheduler } = await apps.boot(
      { call: [Call, () => end.promise] },
      {
        concurrency: 1,
        lanes: { default: { bufferSize: 0 } },
        clock: { useValue: clock },
        heartbeat: { grace: '1h' },
      },
    );
    await scheduler.enqueueMany(Call, work('a', 2));
    await until(async () => app.get(RatchetRuntime).running === 1);
    clock.leapMs = 300_000;
    await clock.someLooks();
    expect(degraded(app)).toEqual([]);

    await scheduler.enqueueMany(Call, [...work('b', 1), ...work('a', 150)]);
    expect(await until(async () => degraded(app)[0])).toMatch(/Lane "default"/);
    await scheduler.cancel({ status: 'waiting' });
    end.resolve();
  });

  it("are ended by the module's timeout, unless the job has its own", async () => {
    const hang = (_: never, { signal }: JobContext): Promise<unknown> => once(signal, 'abort');
    const { scheduler } = await apps.boot({ hang }, { timeout: '50ms', maxRetries: 0 });
    await expect((await scheduler.enqueueNamed('hang', {})).result()).rejects.toThrow(/ 50 ms/);
    await expect((await scheduler.enqueueNamed('hang', {}, { timeout: 80 })).result()).rejects.toThrow(
      / 80 ms/,
    );
    await expect(apps.boot({}, { timeout: 0 })).rejects.toThrow(/timeout must be .*, but it is the number 0/);
  });

  it('can add any number of listeners to their signal without a leak warning', async () => {
    const { scheduler } = await apps.boot({ work: (_, { signal }) => String(getMaxListeners(signal)) });
    expect(await (await scheduler.enqueueNamed('work', {})).result()).toBe('Infinity');
  });
});
