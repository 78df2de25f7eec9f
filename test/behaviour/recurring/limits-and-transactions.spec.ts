import { describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { Test } from '@nestjs/testing';
import {
  defineJob,
  defineLimit,
  Job,
  JobScheduler,
  RatchetModule,
  Recurring,
  type RecurringContext,
  type RecurringOptions,
  RecurringScheduler,
  type TransactionalJobContext,
} from 'nestjs-ratchet';
import { manualRatchet, RatchetTester } from 'nestjs-ratchet/testing';
import { deferred } from '../../support/engine-node.js';
import { itWithTransactions, TEST_STORE } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { TransactionalApps } from '../worker/transactional-apps.js';

const fixture = new TransactionalApps();
const PerShop = defineLimit<{ shop: string }>('shop', {
  rateLimit: { max: 1, duration: '1h', key: ({ shop }) => shop },
});
const Mail = defineJob<{ shop: string }>('mail', { limits: [PerShop] });

async function bootManually(provider: new () => object) {
  const imports = [RatchetModule.forRoot({ store: fixture.testStore.store })];
  const builder = Test.createTestingModule({ imports, providers: [provider] });
  const app = await manualRatchet(builder, { schedules: false }).compile();
  await app.init();
  fixture.afterTest(() => app.close());
  return app;
}

describe('@Recurring with limits', () => {
  it('waits when other jobs have used up the rate of its key, even with the longest id', async () => {
    const id = 'r'.repeat(200);
    const ran: string[] = [];
    @Injectable()
    class Jobs {
      @Job(Mail)
      mail(): void {}

      @Recurring('@yearly', { id, payload: { shop: 'busy' }, limits: [PerShop] })
      @Recurring('@yearly', { id: 'other', payload: { shop: 'idle' }, limits: [PerShop] })
      report({ shop }: { shop: string }): void {
        ran.push(shop);
      }
    }
    const app = await bootManually(Jobs);
    const tester = RatchetTester.of(app);
    await app.get(JobScheduler).enqueue(Mail, { shop: 'busy' });
    await tester.drain();

    await tester.fire(id);
    await tester.fire('other');
    await tester.drain();
    expect(ran).toEqual(['idle']);

    await tester.drain({ within: '2h' });
    expect(ran).toEqual(['idle', 'busy']);
  });

  it.each<[string, RecurringOptions, RegExp]>([
    ['a key function finds no key', { limits: [PerShop] }, /RECURRING_BAD_PAYLOAD: Jobs\.report.*"shop"/],
    [
      'a limit needs a tenant',
      { limits: [defineLimit('tenant', { concurrency: 1, perTenant: true })] },
      /Jobs\.report.*the schedule has no tenant/,
    ],
  ])('fails the boot if %s', async (_, options, message) => {
    @Injectable()
    class Jobs {
      @Recurring('@yearly', { id: 'report', ...options })
      report(): void {}
    }
    await expect(bootManually(Jobs)).rejects.toThrow(message);
  });
});

describe('@Recurring on a method with @Job', () => {
  it.each<[RecurringOptions, string]>([
    [{ limits: [PerShop] }, 'Set limits in the definition of that job.'],
    [{ transactional: true }, 'Set transactional in @Job.'],
  ])('rejects %j, and says where the option belongs', async (options, fix) => {
    @Injectable()
    class Jobs {
      @Job(Mail)
      @Recurring('@yearly', { id: 'mail', payload: { shop: 'a' }, ...options })
      mail(): void {}
    }
    await expect(bootManually(Jobs)).rejects.toThrow(fix);
  });
});

describe('@Recurring with transactional', () => {
  itWithTransactions('commits only the writes of the execution that succeeds, under a limit', async () => {
    const limits = [defineLimit('books', { concurrency: 1 })];
    @Injectable()
    class Jobs {
      @Recurring('@yearly', { id: 'closing', transactional: true, limits, maxRetries: 1 })
      async close(ctx: RecurringContext & TransactionalJobContext): Promise<void> {
        await fixture.write(ctx, `${ctx.scheduleId} after ${ctx.failures} failure`);
        if (ctx.failures === 0) throw new Error('The first execution fails.');
      }
    }
    const { app } = await fixture.boot(Jobs);

    const { job } = await app.get(RecurringScheduler).trigger('closing');

    await job!.result();
    expect(await fixture.notes()).toEqual(['closing after 1 failure']);
  });
});

describe('a schedule that is deleted while its transactional job runs', () => {
  itWithTransactions('commits together with the writes of the job that deletes it', async () => {
    const Last = defineJob('last');
    @Injectable()
    class Jobs {
      @Job(Last, { transactional: true })
      async last(_: unknown, ctx: TransactionalJobContext): Promise<void> {
        await app.get(RecurringScheduler).delete('last');
        await fixture.write(ctx, 'done');
      }
    }
    const { app } = await fixture.boot(Jobs);
    const recurring = app.get(RecurringScheduler);
    await recurring.create({ id: 'last', every: '1h', job: Last });

    await (await recurring.trigger('last')).job!.result();

    expect([await fixture.notes(), await recurring.get('last')]).toEqual([['done'], undefined]);
  });

  itWithTransactions(
    'does not start that job again, and keeps its writes only if it has succeeded',
    async () => {
      const Last = defineJob('last');
      const [started, deleted] = [deferred(), deferred()];
      @Injectable()
      class Jobs {
        @Job(Last, { transactional: true })
        async last(_: unknown, ctx: TransactionalJobContext): Promise<void> {
          await fixture.write(ctx, 'done');
          started.resolve();
          await deleted.promise;
        }
      }
      const { app, scheduler } = await fixture.boot(Jobs);
      const recurring = app.get(RecurringScheduler);
      await recurring.create({ id: 'last', every: '1h', job: Last });
      const { id } = (await recurring.trigger('last')).job!;
      await started.promise;

      await recurring.delete('last');
      deleted.resolve();

      await until(async () => (await scheduler.get(id))?.endedAt, 10_000);
      // On MongoDB, any change of a running job rolls back the job's transaction.
      const [status, notes] = TEST_STORE === 'mongodb' ? ['canceled', []] : ['succeeded', ['done']];
      expect([await scheduler.get(id), await fixture.notes()]).toMatchObject([
        { status, executions: 1 },
        notes,
      ]);
    },
  );
});

describe('manualRatchet', () => {
  it('does not show the schedules of the app under test as dormant', async () => {
    @Injectable()
    class Jobs {
      @Recurring('@yearly', { id: 'report' })
      report(): void {}
    }
    const recurring = (await bootManually(Jobs)).get(RecurringScheduler);
    expect(await recurring.get('report')).toMatchObject({ dormant: false });
  });
});
