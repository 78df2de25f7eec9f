import { describe, expect, it } from '@jest/globals';
import {
  fromDrizzle,
  fromKnex,
  fromKysely,
  fromMikroOrm,
  fromPg,
  fromPrisma,
  Job,
  RatchetModule,
  RatchetRuntime,
  RecurringScheduler,
} from 'nestjs-ratchet';
import pg from 'pg';
import { resolveOptions } from '../../lib/options/resolve-options.js';
import { driverErrorOf } from '../../lib/postgres/connections/client-statements.js';
import { serverUrl } from '../support/database.js';
import { HandlerApps } from '../support/handler-app.js';

/** Never connected. */
const connection = 'postgres://app:secret@localhost/shop';
const pool = new pg.Pool({ connectionString: connection });

describe('the option handlerTransactions', () => {
  it.each([fromDrizzle, fromKnex, fromKysely, fromMikroOrm, fromPg, fromPrisma])(
    '%p says what it takes',
    (from) => {
      for (const wrong of [undefined, null, {}, connection])
        expect(() => from(wrong as never)).toThrow(`${from.name}() takes`);
    },
  );

  it('refuses a bare client without showing it, and a wrong pool size', () => {
    expect(() => resolveOptions({ connection, handlerTransactions: pool as never })).toThrow(
      /^(?!.*secret).*fromPg/s,
    );
    expect(() => fromPg(pool, { poolSize: 0 })).toThrow('poolSize');
  });

  it('is refused beside useFactory', () => {
    const options = { useFactory: () => ({ connection }), handlerTransactions: fromPg(pool) };
    expect(() => RatchetModule.forRootAsync(options)).toThrow('has no effect beside useFactory');
  });
});

it.each(['connection', 'dataSource'])('asks for the URL, in one line, when %s is a client', (key) => {
  expect(() => resolveOptions({ [key]: pool } as never)).toThrow(/^.*is a database client; give its URL.*$/);
});

describe('in an app', () => {
  const apps = new HandlerApps();
  class Jobs {
    @Job('work', { transactional: true, maxRetries: 0 })
    work(): void {}
  }
  const providers = [Jobs];

  it('a pool that is too small fails the boot', async () => {
    const app = await apps.create(
      apps.module({}, { handlerTransactions: fromPg(pool, { poolSize: 2 }) }, { providers }),
    );
    await expect(app.init()).rejects.toThrow('handlerTransactions.poolSize: 2 connections');
  });

  it('a client on another database fails the job, and gets its connection back', async () => {
    const other = new pg.Pool({ connectionString: serverUrl() });
    const { scheduler } = await apps.boot({}, { handlerTransactions: fromPg(other) }, { providers });
    const job = await scheduler.enqueueNamed('work', undefined);
    await expect(job.result()).rejects.toThrow('FOREIGN_TRANSACTION');
    await other.end();
  });

  it('the drain is over before a hook of the app can close the client', async () => {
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

  it('a schedule takes neither null nor a bare transaction as its options', async () => {
    const recurring = (await apps.boot({})).app.get(RecurringScheduler);
    for (const wrong of [{ transaction: null }, await apps.database.connect()])
      await expect(recurring.pause('id', wrong as never)).rejects.toThrow(/pause\("id"\).*transaction/);
  });
});

it.each([
  [
    'Prisma with its own engine',
    { code: 'P2010', message: 'wrapped', meta: { code: '40001', message: 'no' } },
  ],
  ['an executor on Drizzle', { message: 'params: secret', cause: { code: '40001', message: 'no' } }],
])("finds the server's answer in an error of %s", (_, thrown) => {
  expect(driverErrorOf(thrown)).toMatchObject({ code: '40001', message: 'no' });
});
