import { afterAll, afterEach, beforeAll, describe, expect, it, jest } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, JobContext, StoreError, TransactionalJobContext } from 'nestjs-ratchet';
import { type EntityManager } from 'typeorm';
import { patchJobStores } from '../../support/patch-job-store.js';
import { until } from '../../support/until.js';
import { TransactionalFixture } from './transactional-fixture.js';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';

/** A transactional job does not use a retry if its commit fails for a reason that the handler did not cause. */
const fixture = new TransactionalFixture();
beforeAll(() => fixture.open());
afterEach(() => fixture.clear());
afterAll(() => fixture.close());

const Plain = defineJob('plain', { maxRetries: 0 });
const Strict = defineJob('strict', { maxRetries: 0 });
const Stepped = defineJob('stepped', { maxRetries: 0 });
let stepBody: (manager: EntityManager) => Promise<void>;
const Other = defineJob('other', {});
const Child = defineJob('child', { lane: 'children' });
let body: (ctx: TransactionalJobContext) => Promise<void> = async () => {};
afterEach(() => {
  body = async () => {};
});

@Injectable()
class Works {
  @Job(Plain, { transactional: true })
  plain(_payload: unknown, ctx: TransactionalJobContext): Promise<void> {
    return this.work(ctx);
  }
  @Job(Strict, { transactional: { isolation: 'REPEATABLE READ' } })
  strict(_payload: unknown, ctx: TransactionalJobContext): Promise<void> {
    return this.work(ctx);
  }
  @Job(Stepped)
  stepped(_payload: unknown, ctx: JobContext): Promise<void> {
    return ctx.step('one', ({ transaction }) => stepBody(transaction), {
      transactional: true,
    });
  }
  @Job(Other)
  async other(): Promise<void> {}

  private async work(ctx: TransactionalJobContext): Promise<void> {
    await ctx.manager.query('insert into note values ($1)', [`execution ${ctx.execution}`]);
    await body(ctx);
  }
}

const BY_DEFAULT = "the pool's default of SERIALIZABLE";
const strictByDefault = { source: { extra: { options: '-c default_transaction_isolation=serializable' } } };

async function dropHistory(): Promise<void> {
  const partitions = await fixture.database.query<{ name: string }>(
    `select inhrelid::regclass::text as name from pg_inherits where inhparent = 'ratchet.job_history'::regclass`,
  );
  for (const { name } of partitions) await fixture.database.query(`drop table ${name}`);
}

/** Its last statement fails, each time. */
function refuse(store: PostgresJobStore, kind: 'rolled_back' | 'unavailable', code: string): void {
  store.settleWithin = () =>
    Promise.reject(new StoreError(kind, `STORE_FAULT: made by a test (${code})`, code));
}

describe('pausing a running transactional job', () => {
  it.each([
    ['REPEATABLE READ', Strict, {}],
    [BY_DEFAULT, Plain, strictByDefault],
  ])('takes effect without using a retry under %s', async (_level, definition, options) => {
    const { scheduler, events, store } = await fixture.boot(Works, options);
    body = async ({ jobId }) => {
      await scheduler.pause(jobId);
    };
    const settled = events.next('settled');
    const { id } = await scheduler.enqueue(definition);
    expect(await settled).toMatchObject({ outcome: 'released', error: expect.stringContaining('40001') });
    expect(await scheduler.get(id)).toMatchObject({ status: 'paused', failures: 0, crashes: 0 });
    expect((await store.executions(id)).map(({ outcome }) => outcome)).toEqual(['released']);
    expect(await fixture.notes()).toEqual([]);
  });

  it('lets the job succeed after it is resumed', async () => {
    const { scheduler, events, ended } = await fixture.boot(Works);
    body = async ({ jobId, execution }) => {
      if (execution === 1) await scheduler.pause(jobId);
    };
    const settled = events.next('settled');
    const { id } = await scheduler.enqueue(Strict);
    await settled;
    await scheduler.resume(id);
    expect(await ended(id)).toMatchObject({ status: 'succeeded', failures: 0 });
    expect(await fixture.notes()).toEqual(['execution 2']);
  });
});

describe('ctx.progress()', () => {
  it.each([
    ['REPEATABLE READ', Strict, {}],
    [BY_DEFAULT, Plain, strictByDefault],
  ])('does not make the commit fail under %s', async (_level, definition, options) => {
    const { scheduler, ended } = await fixture.boot(Works, options);
    body = async (ctx) => {
      ctx.progress('half');
      // An exchange that claims it takes reports along.
      await ended((await scheduler.enqueue(Other, undefined, { transaction: false })).id);
    };
    const { id } = await scheduler.enqueue(definition);
    expect(await ended(id)).toMatchObject({ status: 'succeeded', executions: 1, progress: 'half' });
  });
});

describe('conflicts in a transactional job', () => {
  it.each([
    ['rolled_back', '40001'],
    ['rolled_back', '40P01'],
    ['unavailable', '55P03'],
  ] as const)(
    'count as a failure after three free retries, if recording the outcome always conflicts: %s %s',
    async (kind, code) => {
      const { scheduler, store, ended } = await fixture.boot(Works);
      refuse(store, kind, code);
      const { id } = await scheduler.enqueue(Plain);
      expect(await ended(id)).toMatchObject({
        status: 'failed',
        executions: 4,
        failures: 1,
        error: expect.stringContaining(code),
      });
      expect((await store.executions(id)).map(({ outcome }) => outcome)).toEqual([
        'released',
        'released',
        'released',
        'failed',
      ]);
    },
  );

  it('count as a failure at once if the handler itself throws them', async () => {
    const { scheduler, ended } = await fixture.boot(Works);
    body = () => Promise.reject(Object.assign(new Error('could not serialize access'), { code: '40001' }));
    const { id } = await scheduler.enqueue(Plain);
    expect(await ended(id)).toMatchObject({ status: 'failed', executions: 1, failures: 1 });
  });
});

describe('a full disk', () => {
  it('postpones a transactional job whose outcome cannot be written, without using a retry', async () => {
    const { scheduler, store, events } = await fixture.boot(Works);
    refuse(store, 'unavailable', '53100');
    const settled = events.next('settled');
    await scheduler.enqueue(Plain);
    expect(await settled).toMatchObject({ outcome: 'snoozed', failures: 0 });
  });

  it('postpones a transactional step, which then succeeds without having used a retry', async () => {
    const { scheduler, ended } = await fixture.boot(Works);
    stepBody = (manager) => manager.query(`do 'begin raise disk_full; end'`);
    const { id } = await scheduler.enqueue(Stepped);
    await until(async () => ['database_fault', 'failed'].includes((await scheduler.explain(id)).reason));
    stepBody = () => Promise.resolve();
    await scheduler.reschedule(id, { delay: 0 });
    expect(await ended(id)).toMatchObject({ status: 'succeeded', failures: 0 });
  });
});

it('a step that writes after making its own transaction read-only eventually fails', async () => {
  const { scheduler, ended } = await fixture.boot(Works);
  stepBody = (manager) => manager.query(`set transaction read only; insert into note values ('no')`);
  expect(await ended((await scheduler.enqueue(Stepped)).id)).toMatchObject({ status: 'failed' });
});

describe('a partition that is missing during a transactional job', () => {
  /** The hourly sweep must not bring it back before somebody needs it. */
  async function bootUnswept() {
    const stopPatching = patchJobStores((store) => {
      const ensure = store.ensurePartitions.bind(store);
      store.ensurePartitions = (days) => (days === 0 ? ensure(days) : Promise.resolve(days));
    });
    return fixture.boot(Works).finally(stopPatching);
  }
  afterEach(() => void jest.restoreAllMocks());

  it('is created, and the job runs again without using a retry', async () => {
    const { scheduler, ended } = await bootUnswept();
    await dropHistory();
    const { id } = await scheduler.enqueue(Plain);
    expect(await ended(id)).toMatchObject({ status: 'succeeded', failures: 0, executions: 2 });
    expect(await fixture.notes()).toEqual(['execution 2']);
  });

  it.each(['awaited', 'not awaited'])(
    'is created when a child job replaces another job, if the enqueue is %s',
    async (how) => {
      const { scheduler, ended } = await bootUnswept();
      await scheduler.enqueue(Child, undefined, { businessKey: how });
      await dropHistory();
      body = async (ctx) => {
        const child = ctx.enqueue(Child, undefined, { businessKey: how, onConflict: 'replace' });
        if (how === 'awaited') await child;
      };
      const { id } = await scheduler.enqueue(Plain);
      expect(await ended(id)).toMatchObject({ status: 'succeeded', failures: 0, executions: 2 });
      expect(await fixture.notes()).toEqual(['execution 2']);
    },
  );
});
