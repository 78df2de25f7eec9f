import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { Test, type TestingModule } from '@nestjs/testing';
import {
  defineJob,
  Job,
  JobScheduler,
  OnJobFailure,
  RATCHET_OPTIONS,
  RatchetModule,
  type RatchetOptions,
  Recurring,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { manualRatchet, RatchetTester } from 'nestjs-ratchet/testing';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';

describe('the backoff of a definition', () => {
  it.each<[object, RegExp]>([
    [{ backoff: { factor: 0.5 } }, /backoff\.factor.*from 1 to 100/],
    [{ backoff: { type: 'fixed', factor: 3 } }, /Only type 'exponential' uses a factor/],
  ])('rejects %j', (policy, message) => {
    expect(() => defineJob('job', policy)).toThrow(message);
  });
});

describe('maxRetries and backoff in an app', () => {
  const Plain = defineJob('plain');
  const Thrice = defineJob('thrice', { maxRetries: 2 });
  const down = (): Promise<void> => Promise.reject(new Error('down'));

  @Injectable()
  class Failing {
    @Job(Plain) plain() {
      return down();
    }
    @Job(Thrice) thrice() {
      return down();
    }
    @OnJobFailure(Thrice, { maxRetries: 0 }) told() {
      return down();
    }
    @Recurring('@yearly', { id: 'yearly', enabled: false, maxRetries: 5 }) yearly() {
      return down();
    }
  }

  let database: TestDatabase;
  let app: TestingModule | undefined;
  beforeAll(async () => {
    database = await createTestDatabase();
  });
  afterEach(async () => {
    await app?.close();
    app = undefined;
    await database.query('truncate ratchet.job');
  });
  afterAll(() => database.drop());

  /** The app's own options name a DataSource that is not there: it boots only if `RATCHET_OPTIONS` replaces them. */
  async function boot(settings: Pick<RatchetOptions, 'maxRetries' | 'backoff'> = {}) {
    const imports = [RatchetModule.forRoot({ dataSource: 'production' })];
    app = await manualRatchet(Test.createTestingModule({ imports, providers: [Failing] }))
      .overrideProvider(RATCHET_OPTIONS)
      .useValue({ connection: { url: database.url }, ...settings } satisfies RatchetOptions)
      .compile();
    await app.init();
    return {
      scheduler: app.get(JobScheduler),
      schedules: app.get(RecurringScheduler),
      tester: RatchetTester.of(app),
    };
  }

  it('takes the number of attempts from the enqueue, then the definition, then the module', async () => {
    const { scheduler, tester } = await boot({ maxRetries: 1, backoff: { type: 'none' } });
    await scheduler.enqueue(Plain);
    await scheduler.enqueue(Plain, undefined, { maxRetries: 4 });
    await scheduler.enqueue(Thrice);
    await tester.drain();
    const { jobs } = await scheduler.find({ status: 'failed' });
    expect(jobs.map(({ name, executions }) => `${name} ${executions}`).sort()).toEqual([
      'plain 2',
      'plain 5',
      'thrice 3',
      'thrice#failed 1',
    ]);
  });

  it('multiplies the backoff delay by the factor after each attempt', async () => {
    const { scheduler, tester } = await boot();
    const backoff = { delay: '1h', factor: 3, maxDelay: '5h', jitter: 0 } as const;
    const { id } = await scheduler.enqueue(Plain, undefined, { maxRetries: 3, backoff });
    await tester.drain({ within: '1d' });
    const starts = (await scheduler.executions(id)).map(({ beganAt }) => beganAt!.getTime());
    expect(starts.map((ms) => Math.round((ms - starts[0]!) / 3_600_000))).toEqual([0, 1, 4, 9]);
  });

  it('lets an item of enqueueMany override the settings of the call', async () => {
    const shared = { maxRetries: 8, backoff: { delay: 5 } };
    const { scheduler } = await boot();
    const items = [{ maxRetries: 1 }, { maxRetries: 3 }, { backoff: { delay: 7 } }, { tags: ['a'] }];
    await scheduler.enqueueMany(
      Plain,
      items.map((options) => ({ payload: undefined, options })),
      shared,
    );
    expect(
      await database.query(`select max_retries, backoff -> 'delayMs' as delay from ratchet.job order by id`),
    ).toEqual([
      { max_retries: 1, delay: 5 },
      { max_retries: 3, delay: 5 },
      { max_retries: 8, delay: 7 },
      { max_retries: 8, delay: 5 },
    ]);
  });

  it('is accepted by @Recurring, and by create and update of RecurringScheduler', async () => {
    const { schedules, tester } = await boot();
    await tester.fire('yearly');
    expect(await tester.drain({ within: '1h' })).toHaveLength(6);
    await schedules.create({ id: 'weekly', every: '1w', job: Plain, maxRetries: 1 });
    expect(await schedules.get('weekly')).toMatchObject({ expression: '@every 7d', job: { maxRetries: 1 } });
    await schedules.update('weekly', { maxRetries: 3, backoff: { factor: 1.5 } });
    expect(await schedules.get('weekly')).toMatchObject({ job: { maxRetries: 3, backoff: { factor: 1.5 } } });
  });
});
