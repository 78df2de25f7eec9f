import { describe, expect, it } from '@jest/globals';
import { Module } from '@nestjs/common';
import { LazyModuleLoader } from '@nestjs/core';
import { defineJob, Job, type JobPriority, type JobScheduler, RatchetHandlers } from 'nestjs-ratchet';
import { HandlerApps } from '../../support/handler-app.js';
import { pollOption } from '../../support/poll.js';
import { isVirtualTime, monotonicMs } from '../../support/time.js';
import { until } from '../../support/until.js';

describe('jobs that a node has no handler for', () => {
  const apps = new HandlerApps();
  const options = { poll: pollOption('1h') };
  const told = (name: string): Promise<void> =>
    until(() => apps.lines(new RegExp(`this node skips.*: .*${name}`)).length > 0);
  const burst = (scheduler: JobScheduler, priority: JobPriority = 'normal'): Promise<unknown> =>
    Promise.all(Array.from({ length: 1_000 }, () => scheduler.enqueueNamed('burst', {}, { priority })));

  it("delay the node's own jobs by at most 2 s, even right after a scan", async () => {
    const { scheduler } = await apps.boot({ own: () => monotonicMs() }, options);
    await scheduler.enqueueNamed('first', {});
    await told('first');
    for (let round = 0; round < 3; round += 1) {
      await burst(scheduler);
      const own = await scheduler.enqueueNamed('own', {});
      const enqueuedMs = monotonicMs();
      const startedMs = (await own.result()) as number;
      if (isVirtualTime()) expect(startedMs - enqueuedMs).toBeLessThan(2_000);
    }
  });

  it('do not hide a high-priority job while low-priority jobs fill every claim', async () => {
    const { scheduler } = await apps.boot(
      { own: () => 'done', filler: (_, context) => context.snooze(0) },
      { ...options, concurrency: 1 },
    );
    await Promise.all([1, 2, 3].map(() => scheduler.enqueueNamed('filler', {}, { priority: 'low' })));
    await burst(scheduler, 'high');
    const own = await scheduler.enqueueNamed('own', {}, { priority: 'high' });
    expect(await own.result()).toBe('done');
  });

  it('are explained by a lazily loaded module, and run once that module registers its handler', async () => {
    const Lazy = defineJob<undefined, string>('lazy');
    class LazyJobs {
      @Job(Lazy)
      run(): string {
        return 'ran';
      }
    }
    @Module({ providers: [LazyJobs] })
    class LazyModule {}
    const { app, scheduler } = await apps.boot({ own: () => {} }, options);
    const loaded = await app.get(LazyModuleLoader).load(() => LazyModule);
    await burst(scheduler);
    const job = await scheduler.enqueue(Lazy, undefined);
    await told('lazy');
    const advice = /lazily loaded module.*RatchetHandlers\.register/;
    expect(apps.lines(/this node skips.*: lazy/)).toEqual([expect.stringMatching(advice)]);
    expect((await scheduler.explain(job.id)).fix).toMatch(advice);

    await app.get(RatchetHandlers).register(Lazy, () => loaded.get(LazyJobs).run());
    expect(await job.result()).toBe('ran');
  });

  it('are logged once for each name, even behind a thousand other jobs', async () => {
    const { scheduler } = await apps.boot({ own: () => {} }, options);
    await burst(scheduler);
    await told('burst');
    await scheduler.enqueueNamed('latecomer', {});
    await told('latecomer');
    expect(apps.lines(/this node skips/)).toHaveLength(2);
    expect(apps.lines(/this node skips.*burst/)).toHaveLength(1);
  });
});
