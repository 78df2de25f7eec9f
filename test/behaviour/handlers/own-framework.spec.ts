/** Builds a small framework with its own decorator and driver on the public API, as large Nest apps do. */
import { describe, expect, it } from '@jest/globals';
import { Inject, Injectable, type OnApplicationBootstrap, type OnModuleDestroy } from '@nestjs/common';
import { DiscoveryModule, DiscoveryService } from '@nestjs/core';
import { type JobHandle, JobScheduler, RatchetHandlers, RatchetLimits, RatchetMonitor } from 'nestjs-ratchet';
import { HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';
import { measured, scrape } from '../metrics/scrape.js';

type Process = (data: string) => unknown;

abstract class QueueDriver {
  abstract add(queue: string, data: string): Promise<JobHandle>;
  abstract start(queue: string, process: Process): Promise<void>;
  abstract stop(queue: string): Promise<void>;
}

@Injectable()
class RatchetDriver implements QueueDriver {
  constructor(
    @Inject(JobScheduler) private readonly scheduler: JobScheduler,
    @Inject(RatchetHandlers) private readonly handlers: RatchetHandlers,
  ) {}

  add(queue: string, data: string): Promise<JobHandle> {
    return this.scheduler.enqueueNamed(queue, data);
  }

  async start(queue: string, process: Process): Promise<void> {
    await this.handlers.register(queue, process, { concurrency: 2 });
  }

  async stop(queue: string): Promise<void> {
    await this.handlers.unregister(queue);
  }
}

const Consumer = DiscoveryService.createDecorator<string>();

@Injectable()
class Consumers implements OnApplicationBootstrap, OnModuleDestroy {
  readonly #queues: string[] = [];

  constructor(
    @Inject(DiscoveryService) private readonly discovery: DiscoveryService,
    @Inject(QueueDriver) private readonly driver: QueueDriver,
  ) {}

  async onApplicationBootstrap(): Promise<void> {
    for (const provider of this.discovery.getProviders({ metadataKey: Consumer.KEY })) {
      const queue = this.discovery.getMetadataByDecorator(Consumer, provider)!;
      this.#queues.push(queue);
      await this.driver.start(queue, (data) => (provider.instance as { process: Process }).process(data));
    }
  }

  async onModuleDestroy(): Promise<void> {
    for (const queue of this.#queues) await this.driver.stop(queue);
  }
}

@Consumer('mail')
class Mail {
  process = (to: string): string => `mailed ${to}`;
}

@Consumer('search')
class Search {
  process = (product: string): string => `indexed ${product}`;
}

describe('a framework with its own decorator and driver', () => {
  const apps = new HandlerApps();
  const boot = async () => {
    const providers = [Consumers, Mail, Search, { provide: QueueDriver, useClass: RatchetDriver }];
    const booted = await apps.boot({}, {}, { imports: [DiscoveryModule, ...measured().imports], providers });
    return { ...booted, driver: booted.app.get(QueueDriver) };
  };

  it('shows each queue under its own name in jobs, nodes, limits and metrics', async () => {
    const { app, scheduler, driver } = await boot();
    const names = ['export', 'mail', 'search'];
    const jobs = await Promise.all(names.map((name) => driver.add(name, 'x')));
    await driver.start('export', (table) => `exported ${table}`);

    expect(await Promise.all(jobs.map((job) => job.result()))).toEqual([
      'exported x',
      'mailed x',
      'indexed x',
    ]);
    for (const name of names) {
      expect(await scheduler.count({ name, status: 'succeeded' })).toBe(1);
      await until(async () => new RegExp(`name="${name}".*succeeded.* 1$`, 'm').test(await scrape(app)));
    }
    expect((await app.get(RatchetMonitor).nodes())[0]?.handlers.toSorted()).toEqual(names);
    expect((await app.get(RatchetLimits).list()).map(({ name }) => name)).toEqual(names);
    expect(apps.lines(/serves the lane default/)).toHaveLength(1);
  });

  it('stops one queue while the others run, and continues that queue with a new function', async () => {
    const { scheduler, driver } = await boot();
    await driver.stop('mail');
    const mail = await driver.add('mail', 'Ada');
    await (await driver.add('search', 'tea')).result();
    expect(await scheduler.get(mail.id)).toMatchObject({ executions: 0 });
    expect(await scheduler.explain(mail.id)).toMatchObject({ reason: 'no_handler' });

    await driver.start('mail', (to) => `faxed ${to}`);
    expect(await mail.result()).toBe('faxed Ada');
  });
});
