/** Tests which calls a wrapper of the PostgreSQL store sees, as the doc comment of `Store` describes. */
import { describe, expect, it, jest } from '@jest/globals';
import { defineJob } from 'nestjs-ratchet';
import { postgresStore } from 'nestjs-ratchet/postgres';
import { type StoreConnection, type StoreContext } from 'nestjs-ratchet/store';
import { withMembers } from '../../../lib/support/with-members.js';
import { type Options } from '../../support/handler-app.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { postgresJobStoreOf } from '../../support/postgres-job-store.js';

const apps = new PostgresApps();
const Plain = defineJob('plain');

function wrapped(change: (connection: StoreConnection) => Partial<StoreConnection>): Options {
  const inner = postgresStore({ connection: apps.database.url });
  async function connect(context: StoreContext): Promise<StoreConnection> {
    const connection = await inner.connect(context);
    return { ...connection, ...change(connection) };
  }
  return { connection: undefined, store: { connect } };
}

describe('a wrapper of the PostgreSQL store', () => {
  it.each(['wait', 'continue'] as const)(
    'sees the calls of the engine, with onDatabaseDown: %p',
    async (onDatabaseDown) => {
      const called = new Set<string>();
      function noting<Part extends object>(part: Part, method: keyof Part & string): Part {
        const note = (...given: unknown[]): unknown => {
          called.add(method);
          return Reflect.apply(part[method] as () => unknown, part, given);
        };
        return withMembers(part, { [method]: note } as Partial<Part>);
      }
      const options = wrapped((connection) => ({
        jobs: noting(connection.jobs, 'insert'),
        queue: noting(connection.queue, 'exchange'),
        nodes: noting(connection.nodes, 'registerNode'),
        close: () => noting(connection, 'close').close(),
      }));
      const handlers = { plain: [Plain, () => 'done'] } as const;
      const { app, scheduler } = await apps.boot(handlers, { ...options, startup: { onDatabaseDown } });
      const job = await scheduler.enqueue(Plain, undefined, { businessKey: 'not born claimed' });
      expect(await job.result()).toBe('done');
      await app.close();
      expect(called).toEqual(new Set(['registerNode', 'insert', 'exchange', 'close']));
    },
  );

  it.each([
    ['does not see the first job of a transaction in insert, because join inserts that job', true, 0],
    ['sees the first job of a transaction in insert if it leaves the job out of join', false, 1],
  ])('%s', async (_title, passesJob, calls) => {
    const options = wrapped(({ transactions }) => ({
      transactions: withMembers(transactions!, {
        join: (handle, job) => transactions!.join(handle, passesJob ? job : undefined),
      }),
    }));
    const { app, scheduler } = await apps.boot({}, { ...options, worker: false });
    const client = await apps.database.connect();
    const enqueueInTransaction = async () => {
      await client.query('begin');
      const { id } = await scheduler.enqueue(Plain, undefined, { transaction: client });
      await client.query('commit');
      return id;
    };
    // The first transaction of a client also checks that the client reaches the same database.
    await enqueueInTransaction();
    const enlist = jest.spyOn(postgresJobStoreOf(app), 'enlist');
    const insert = jest.spyOn(postgresJobStoreOf(app), 'insert');
    expect(await scheduler.get(await enqueueInTransaction())).toMatchObject({ status: 'pending' });
    expect(enlist).toHaveBeenCalledTimes(calls);
    expect(insert).toHaveBeenCalledTimes(calls);
  });
});
