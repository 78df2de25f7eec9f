import { describe, expect, it } from '@jest/globals';
import { type Type } from '@nestjs/common';
import {
  fromDrizzle,
  fromKnex,
  fromKysely,
  fromMikroOrm,
  fromPg,
  fromPrisma,
  fromSequelize,
  Job,
  RatchetModule,
  RatchetMonitor,
  RatchetRuntime,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { setTimeout } from 'node:timers/promises';
import pg from 'pg';
import { degradations } from '../../../lib/health/health-rules.js';
import { resolveOptions } from '../../../lib/nest/resolve-options.js';
import { driverErrorOf } from '../../../lib/stores/postgres/connections/client-statements.js';
import { serverUrl } from '../../support/database.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { until } from '../../support/until.js';

/** Never connected. */
const connection = 'postgres://app:secret@localhost/shop';
const pool = new pg.Pool({ connectionString: connection });

/** Stands in for a PrismaClient behind Accelerate, which limits the timeout of a transaction. */
function accelerateOn(own: pg.Pool) {
  const rawOn = (client: Pick<pg.Pool, 'query'>) => ({
    $queryRawUnsafe: async (text: string, ...values: unknown[]) =>
      (await client.query(text, values)).rows as unknown[],
  });
  const asked: object[] = [];
  return {
    ...rawOn(own),
    asked,
    $connect: () => undefined,
    $transaction(work: (tx: unknown) => Promise<void>, limits: { timeout: number }) {
      asked.push(limits);
      if (limits.timeout <= 15_000)
        return fromPg(own).run((client) => work(rawOn(client as pg.Pool)), undefined);
      return Promise.reject(
        Object.assign(new Error('limited to a max timeout of 15000ms'), { code: 'P6005' }),
      );
    },
  };
}

describe('the option handlerTransactions', () => {
  it.each([fromDrizzle, fromKnex, fromKysely, fromMikroOrm, fromPg, fromPrisma, fromSequelize])(
    '%p rejects an argument that is not its client, and says what it expects',
    (from) => {
      for (const wrong of [undefined, null, {}, connection])
        expect(() => from(wrong as never)).toThrow(`The first argument of ${from.name}() must be`);
    },
  );

  it('rejects an unwrapped client without showing its password, and rejects a poolSize of 0', () => {
    expect(() => resolveOptions({ connection, handlerTransactions: pool as never })).toThrow(
      /^(?!.*secret).*fromPg/s,
    );
    expect(() => fromPg(pool, { poolSize: 0 })).toThrow('poolSize');
  });

  it.each([{ timeout: 0 }, { timeout: '30d' }, { maxWait: 'soon' }])('fromPrisma rejects %j', (options) => {
    expect(() => fromPrisma(accelerateOn(pool), options as never)).toThrow(
      new RegExp(`${Object.keys(options)[0]} must be .*fromPrisma`),
    );
  });

  it('is rejected when it is passed next to useFactory', () => {
    const options = { useFactory: () => ({ connection }), handlerTransactions: fromPg(pool) };
    expect(() => RatchetModule.forRootAsync(options)).toThrow('has no effect next to useFactory');
  });
});

it.each(['connection', 'dataSource'])(
  'a database client in the option %s is rejected with a one-line error that asks for the URL',
  (key) => {
    expect(() => resolveOptions({ [key]: pool } as never)).toThrow(
      /^.*is a database client, .*Pass the URL of the database.*$/,
    );
  },
);

describe('in an app that uses its own database client', () => {
  const apps = new PostgresApps();
  class Jobs {
    @Job('work', { transactional: true, maxRetries: 0 })
    work(): void {}
  }
  const providers = [Jobs];

  it('the boot fails when the pool is too small for transactional handlers', async () => {
    const app = await apps.create(
      apps.module({}, { handlerTransactions: fromPg(pool, { poolSize: 2 }) }, { providers }),
    );
    await expect(app.init()).rejects.toThrow('handlerTransactions.poolSize is 2, which is too small');
  });

  it('a client on another database fails the job, and the connection returns to its pool', async () => {
    const other = new pg.Pool({ connectionString: serverUrl() });
    const { scheduler } = await apps.boot({}, { handlerTransactions: fromPg(other) }, { providers });
    const job = await scheduler.enqueueNamed('work', undefined);
    await expect(job.result()).rejects.toThrow('FOREIGN_TRANSACTION');
    await other.end();
  });

  describe('with a Prisma that rejects long transactions, as Accelerate does', () => {
    async function boot(options?: Parameters<typeof fromPrisma>[1], jobs: Type = Jobs) {
      const own = new pg.Pool({ connectionString: apps.database.url }).on('error', () => undefined);
      const accelerate = accelerateOn(own);
      const handlerTransactions = fromPrisma(accelerate, options);
      const closer = { provide: 'closer', useValue: { onApplicationShutdown: () => own.end() } };
      return {
        asked: accelerate.asked,
        ...(await apps.boot({}, { handlerTransactions }, { providers: [jobs, closer] })),
      };
    }

    it('jobs run when fromPrisma has a timeout', async () => {
      const { scheduler, asked } = await boot({ timeout: '15s', maxWait: 2_000 });
      await (await scheduler.enqueueNamed('work')).result();
      expect(asked).toMatchObject([{ timeout: 15_000, maxWait: 2_000 }]);
    });

    it('a handler that exceeds the timeout of fromPrisma fails with an error that names the timeout', async () => {
      class Slow {
        @Job('work', { transactional: true, maxRetries: 0 })
        work(): Promise<void> {
          return setTimeout(1_100);
        }
      }
      const { scheduler } = await boot({ timeout: '1s' }, Slow);
      await expect((await scheduler.enqueueNamed('work')).result()).rejects.toThrow(
        'took longer than 1000 ms',
      );
    });

    it('without a timeout, the log, explain, diagnose and the health check say why jobs do not run', async () => {
      const { app, scheduler } = await boot();
      const { id } = await scheduler.enqueueNamed('work');
      const finding = async () =>
        (await scheduler.diagnose()).find(({ code }) => code === 'transactions_failing');
      await until(async () => (await finding()) !== undefined);
      await until(async () => (await scheduler.explain(id)).reason === 'database_fault');
      const cause = expect.stringContaining('max timeout of 15000ms');
      expect(await finding()).toMatchObject({ severity: 'critical', sentence: cause });
      expect(await scheduler.explain(id)).toMatchObject({ sentence: cause });
      expect(degradations(app.get(RatchetMonitor).snapshot())).toContainEqual(cause);
      expect(apps.lines(/fromPrisma\(prisma, \{ timeout/)).toHaveLength(1);
    });

    it('without a timeout, the retry delay of a job grows, and after a day the error counts as a failure', async () => {
      const { scheduler } = await boot();
      const after = async (age: string) => {
        const { id } = await scheduler.enqueueNamed('work', undefined, { delay: '1h' });
        await apps.database.query(
          'update ratchet.job set outage_since = now() - $1::interval where id = $2',
          [age, id],
        );
        await scheduler.reschedule(id, { delay: 0 });
        await until(async () => ['database_fault', 'failed'].includes((await scheduler.explain(id)).reason));
        return scheduler.explain(id);
      };
      expect(((await after('10 minutes')) as { dueInMs: number }).dueInMs).toBeGreaterThan(30_000);
      expect(await after('25 hours')).toMatchObject({
        reason: 'failed',
        error: expect.stringContaining('15000ms'),
      });
    });
  });

  it('the drain ends before an onModuleDestroy hook of the app can close the client', async () => {
    const states: string[] = [];
    const closer = {
      provide: 'closer',
      inject: [RatchetRuntime],
      useFactory: (runtime: RatchetRuntime) => ({ onModuleDestroy: () => states.push(runtime.state) }),
    };
    const { app } = await apps.boot({}, { handlerTransactions: fromPg(pool) }, { providers: [Jobs, closer] });
    await app.close();
    expect(states).toEqual(['drained']);
  });

  it('pausing a schedule rejects a transaction in place of the options', async () => {
    const recurring = (await apps.boot({})).app.get(RecurringScheduler);
    const wrong = await apps.database.connect();
    await expect(recurring.pause('id', wrong as never)).rejects.toThrow(/pause\("id"\).*transaction/);
  });
});

it.each([
  [
    'Prisma with its own engine',
    { code: 'P2010', message: 'wrapped', meta: { code: '40001', message: 'no' } },
  ],
  ['Sequelize', { message: 'Validation error', original: { code: '40001', message: 'no' } }],
  ['an executor on Drizzle', { message: 'params: secret', cause: { code: '40001', message: 'no' } }],
])("driverErrorOf finds the server's code and message in an error of %s", (_, thrown) => {
  expect(driverErrorOf(thrown)).toMatchObject({ code: '40001', message: 'no' });
});
