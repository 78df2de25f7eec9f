import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { Test, type TestingModule } from '@nestjs/testing';
import {
  defineJob,
  Job,
  type JobPolicy,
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

describe('the retry option of a definition', () => {
  it.each<[JobPolicy, JobPolicy]>([
    [{ retry: { attempts: 5, backoff: { delay: '1w' } } }, { maxRetries: 4, backoff: { delay: '7d' } }],
    [{ retry: 1 }, { maxRetries: 0 }],
    [{ retry: false }, { maxRetries: 0 }],
    [{ retry: {} }, {}],
    [
      { retry: 3, backoff: { type: 'none' } },
      { maxRetries: 2, backoff: { type: 'none' } },
    ],
    [
      { retry: { backoff: { factor: 2 } }, maxRetries: 7 },
      { maxRetries: 7, backoff: {} },
    ],
  ])('%j means the same as %j', (short, long) => {
    expect(defineJob('job', short)).toStrictEqual(defineJob('job', long));
  });

  it.each<[object, RegExp]>([
    [{ retry: { attempts: 0 } }, /retry\.attempts.*the number 0\. The number includes the first attempt/],
    [{ retry: 1.5 }, /retry.*an integer.*1\.5/],
    [{ retry: true }, /a number of attempts, false, or an object/],
    [{ retry: { atempts: 3 } }, /Did you mean attempts/],
    [{ retry: 3, maxRetries: 0 }, /retry 3 cannot be combined with maxRetries/],
    [{ retry: { backoff: {} }, backoff: {} }, /retry cannot be combined with backoff/],
    [{ retry: { retryIf: () => true } }, /retry\.retryIf.*UnrecoverableError/],
    [{ retry: { backoff: { factor: 0.5 } } }, /retry\.backoff\.factor.*from 1 to 100/],
    [{ backoff: { type: 'fixed', factor: 3 } }, /Only type 'exponential' uses a factor/],
  ])('rejects %j', (policy, message) => {
    expect(() => defineJob('job', policy)).toThrow(message);
  });
});

describe('the retry option in an app', () => {
  const Plain = defineJob('plain');
  const Thrice = defineJob('thrice', { retry: 3 });
  const down = (): Promise<void> => Promise.reject(new Error('down'));

  @Injectable()
  class Failing {
    @Job(Plain) plain() {
      return down();
    }
    @Job(Thrice) thrice() {
      return down();
    }
    @OnJobFailure(Thrice, { retry: false }) told() {
      return down();
    }
    @Recurring('@yearly', { id: 'yearly', enabled: false, retry: 6 }) yearly() {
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
  async function boot(settings: Pick<RatchetOptions, 'retry' | 'maxRetries'> = {}) {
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
    const { scheduler, tester } = await boot({ retry: { attempts: 2, backoff: { type: 'none' } } });
    await scheduler.enqueue(Plain);
    await scheduler.enqueue(Plain, undefined, { retry: { attempts: 5 } });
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

  it('is rejected together with maxRetries in the module options', async () => {
    await expect(boot({ retry: 2, maxRetries: 2 })).rejects.toThrow(
      'retry 2 cannot be combined with maxRetries',
    );
  });

  it('multiplies the backoff delay by the factor after each attempt', async () => {
    const { scheduler, tester } = await boot();
    const backoff = { delay: '1h', factor: 3, maxDelay: '5h', jitter: 0 } as const;
    const { id } = await scheduler.enqueue(Plain, undefined, { retry: { attempts: 4, backoff } });
    await tester.drain({ within: '1d' });
    const starts = (await scheduler.executions(id)).map(({ beganAt }) => beganAt!.getTime());
    expect(starts.map((ms) => Math.round((ms - starts[0]!) / 3_600_000))).toEqual([0, 1, 4, 9]);
  });

  it.each([{ retry: { attempts: 9, backoff: { delay: 5 } } }, { maxRetries: 8, backoff: { delay: 5 } }])(
    'lets an item of enqueueMany override %j with either retry or maxRetries',
    async (shared) => {
      const { scheduler } = await boot();
      const items = [{ retry: 2 }, { maxRetries: 3 }, { retry: { backoff: { delay: 7 } } }, { tags: ['a'] }];
      await scheduler.enqueueMany(
        Plain,
        items.map((options) => ({ payload: undefined, options })),
        shared,
      );
      expect(
        await database.query(
          `select max_retries, backoff -> 'delayMs' as delay from ratchet.job order by id`,
        ),
      ).toEqual([
        { max_retries: 1, delay: 5 },
        { max_retries: 3, delay: 5 },
        { max_retries: 8, delay: 7 },
        { max_retries: 8, delay: 5 },
      ]);
    },
  );

  it('is accepted by @Recurring, and by create and update of RecurringScheduler', async () => {
    const { schedules, tester } = await boot();
    await tester.fire('yearly');
    expect(await tester.drain({ within: '1h' })).toHaveLength(6);
    await schedules.create({ id: 'weekly', every: '1w', job: Plain, retry: 2 });
    expect(await schedules.get('weekly')).toMatchObject({ expression: '@every 7d', job: { maxRetries: 1 } });
    await schedules.update('weekly', { retry: { attempts: 4, backoff: { factor: 1.5 } } });
    expect(await schedules.get('weekly')).toMatchObject({ job: { maxRetries: 3, backoff: { factor: 1.5 } } });
  });
});
