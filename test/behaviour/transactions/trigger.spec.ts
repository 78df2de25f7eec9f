/** `recurring.trigger` in a `@Transactional()` method. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { randomBytes } from 'node:crypto';
import { describe, expect, it } from '@jest/globals';
import { Transactional } from '@nestjs-cls/transactional';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, type JobContext, RatchetEvents, RecurringScheduler } from 'nestjs-ratchet';
import { bootWithCls, currentTransaction } from '../../support/cls-app.js';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { describeWithTransactions, STORE_ENTRY } from '../../support/test-store.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const Digest = defineJob<string>('digest', { tags: (text) => [`length:${text.length}`] });
const SetUp = defineJob('set-up', { maxRetries: 0 });
const SetUpPlainly = defineJob('set-up-plainly', { maxRetries: 0 });
const Flow = defineJob('flow', { maxRetries: 2, backoff: { type: 'none' } });
const SCHEDULE = { id: 'digest', every: '24h', job: Digest, payload: 'first' } as const;
const NO_POLLS = { poll: { burst: '1m', min: '1m', max: '1m' } } as const;
const SEPARATELY = /recurring.trigger was called inside .*but commits separately/;

@Injectable()
class Service {
  body: () => unknown = () => undefined;

  constructor(private readonly recurring: RecurringScheduler) {}

  @Transactional()
  async run<T>(work: () => Promise<T>): Promise<T> {
    return await work();
  }

  @Job(Digest)
  async digest(text: string): Promise<string> {
    await this.body();
    return text;
  }

  @Job(SetUp, { transactional: true })
  async setUp(): Promise<unknown> {
    const { job } = await this.recurring.trigger('digest', { transaction: currentTransaction() });
    return await job?.result();
  }

  @Job(SetUpPlainly, { transactional: true })
  async setUpPlainly(): Promise<unknown> {
    return await (await this.recurring.trigger('digest')).job?.result();
  }

  @Job(Flow)
  async flow(_: unknown, ctx: JobContext): Promise<void> {
    await ctx.step('first', () => undefined);
    const work = async (): Promise<void> => {
      await this.recurring.trigger('digest');
      if (ctx.failures === 0) throw new Error('Roll back.');
    };
    await this.run(work).catch(() => undefined);
    if (ctx.failures > 0) await ctx.step('second', () => undefined);
    if (ctx.failures < 2) throw new Error('Replay.');
  }
}

async function boot(options: Options = {}, client?: string) {
  const orm = await apps.testStore.appOrm({ client });
  const { app, scheduler } = await bootWithCls(apps, orm, {}, options, [Service]);
  const [recurring, service] = [app.get(RecurringScheduler), app.get(Service)];
  const trigger = (more = {}) => recurring.trigger('digest', { transaction: currentTransaction(), ...more });
  const fired: unknown[] = [];
  app.get(RatchetEvents).on('schedule.fired', ({ jobId }) => fired.push(jobId));
  return { app, scheduler, recurring, service, trigger, fired };
}

describeWithTransactions.each([...(STORE_ENTRY.appClients ?? ['none'])])(
  'a trigger with { transaction } on %s',
  (client) => {
    it('runs a new schedule only after the commit, and never after a rollback', async () => {
      const { scheduler, recurring, service, trigger, fired } = await boot(NO_POLLS, client);
      const results: Promise<unknown>[] = [];
      const create = (error?: Error) =>
        service.run(async () => {
          await recurring.create(SCHEDULE);
          const { job } = await trigger();
          results.push(job!.result());
          expect([await scheduler.count({ name: Digest }), fired]).toEqual([0, []]);
          if (error) throw error;
          return job!.id;
        });
      await expect(create(new Error('Roll back.'))).rejects.toThrow('Roll back.');
      await expect(results[0]).rejects.toThrow('JOB_NOT_FOUND');
      const jobId = await create();
      expect(await results[1]).toBe('first');
      await until(() => fired.length > 0);
      expect(fired).toEqual([jobId]);
      expect(await recurring.occurrences('digest')).toMatchObject([{ jobId, triggered: true }]);
      expect(apps.lines(SEPARATELY)).toEqual([]);
    });
  },
);

describeWithTransactions('a trigger with { transaction }', () => {
  it('sees an update, a pause and an earlier trigger of its transaction', async () => {
    const { recurring, service, trigger } = await boot();
    await recurring.create(SCHEDULE);
    const [first, second] = await service.run(async () => {
      await recurring.update('digest', { payload: 'updated' });
      await recurring.pause('digest');
      return [await trigger(), await trigger()];
    });
    expect([await first.job?.result(), second.outcome]).toEqual(['updated', 'skipped']);
  });

  it('runs a queued occurrence whose predecessor has ended before the commit', async () => {
    const { recurring, service, trigger, fired } = await boot(NO_POLLS);
    const finish = deferred();
    service.body = () => finish.promise;
    await recurring.create({ ...SCHEDULE, overlap: 'queue' });
    const { job } = await recurring.trigger('digest');
    await service.run(async () => {
      expect(await trigger()).toMatchObject({ outcome: 'waiting' });
      finish.resolve();
      await job?.result();
    });
    await until(() => fired.length === 2);
  });

  it('encrypts its own payload, and derives tags from that payload', async () => {
    const encryption = { keys: { one: randomBytes(32) }, current: 'one' };
    const { scheduler, recurring, service, trigger } = await boot({ encryption });
    const { job } = await service.run(async () => {
      await recurring.create(SCHEDULE);
      return await trigger({ payload: 'top-secret' });
    });
    expect(await job?.result()).toBe('top-secret');
    expect(await scheduler.get(job!.id)).toMatchObject({ tags: ['length:10'] });
    expect(await apps.testStore.dump?.()).not.toContain('top-secret');
  });

  it('leaves the transaction usable after an unknown id', async () => {
    const { recurring, service, trigger } = await boot();
    await service.run(async () => {
      await expect(trigger()).rejects.toThrow('RECURRING_SCHEDULE_NOT_FOUND');
      await recurring.create(SCHEDULE);
    });
    expect(await recurring.get('digest')).toBeDefined();
  });

  it('does not let a transactional handler wait for the job that only its commit creates', async () => {
    const { scheduler, recurring } = await boot();
    await recurring.create(SCHEDULE);
    await expect((await scheduler.enqueue(SetUp)).result()).rejects.toThrow('RESULT_OF_UNCOMMITTED');
    expect(await recurring.occurrences('digest')).toEqual([]);
  });
});

describeWithTransactions('a trigger without { transaction } in a transaction', () => {
  it('is rolled back, unless it has transaction: false', async () => {
    const { recurring, service } = await boot();
    await recurring.create({ ...SCHEDULE, overlap: 'allow' });
    const work = async () => {
      await recurring.trigger('digest', { transaction: false });
      await recurring.trigger('digest');
      throw new Error('Roll back.');
    };
    await expect(service.run(work)).rejects.toThrow('Roll back.');
    expect(await recurring.occurrences('digest')).toHaveLength(1);
    expect(apps.lines(SEPARATELY)).toEqual([]);
  });

  it('sees the schedule that the transaction has created', async () => {
    const { recurring, service } = await boot();
    const { job } = await service.run(async () => {
      await recurring.create(SCHEDULE);
      await expect(recurring.trigger('digest', { transaction: false })).rejects.toThrow(/was removed\.$/);
      return await recurring.trigger('digest');
    });
    expect(await job?.result()).toBe('first');
  });

  it('names the option if it has not found the transaction that has created or changed the schedule', async () => {
    const { recurring, service } = await boot();
    const outside = AsyncLocalStorage.snapshot();
    const trigger = () => outside(() => recurring.trigger('digest'));
    await service.run(async () => {
      await recurring.create(SCHEDULE);
      await expect(trigger()).rejects.toThrow(/NOT_FOUND.*pass \{ transaction \}/);
    });
    for (const change of [
      () => recurring.update('digest', { payload: 'new' }),
      () => recurring.pause('digest'),
    ]) {
      await service.run(async () => {
        await change();
        await expect(trigger()).rejects.toMatchObject({
          code: 'STORE_FAULT',
          retryable: true,
          message: expect.stringMatching(/"digest".*pass \{ transaction \}/),
        });
      });
    }
  });

  it('does not let a transactional handler wait for its job', async () => {
    const { scheduler, recurring } = await boot();
    await recurring.create(SCHEDULE);
    await expect((await scheduler.enqueue(SetUpPlainly)).result()).rejects.toThrow('RESULT_OF_UNCOMMITTED');
    expect(await recurring.occurrences('digest')).toEqual([]);
  });

  it('is repeated by the replay of a workflow only if its transaction was rolled back', async () => {
    const { scheduler, recurring } = await boot();
    await recurring.create({ ...SCHEDULE, overlap: 'allow' });
    await (await scheduler.enqueue(Flow)).result();
    expect(await recurring.occurrences('digest')).toHaveLength(1);
  });
});

describe('a trigger with something that is not a transaction', () => {
  it('is rejected as a create is, and runs nothing', async () => {
    const { app } = await apps.boot({}, { worker: false });
    const recurring = app.get(RecurringScheduler);
    await recurring.create(SCHEDULE);
    const options = { transaction: {} } as never;
    const error = await recurring
      .create({ ...SCHEDULE, id: 'other' }, options)
      .catch((thrown: unknown) => thrown);
    await expect(recurring.trigger('digest', options)).rejects.toThrow(error);
    expect(await recurring.occurrences('digest')).toEqual([]);
  });
});
