/** What an app gets from a store that has no transactions, and from one whose transactions are not SQL. */
import { describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, defineSignal, Job, RatchetLimits, RecurringScheduler } from 'nestjs-ratchet';
import { type Store, type StoreConnection } from '../../../lib/store/store.js';
import { TransactionEnd } from '../../../lib/store/transactions/transaction-end.js';
import { type Transactions } from '../../../lib/store/transactions/transactions.js';
import { HandlerApps } from '../../support/handler-app.js';

/** The handle of a driver that Ratchet does not know. It is used again for each attempt of a transaction. */
interface Session {
  attempt: number;
}

declare module 'nestjs-ratchet' {
  interface TransactionHandles {
    sessionOfThisSpec: Session;
  }
}

const apps = new HandlerApps();
const Mail = defineJob<string>('mail');
const transaction: Session = { attempt: 1 };

@Injectable()
class Invoices {
  @Job(Mail, { transactional: true })
  send(): void {}
}

function storeWith(change: (connection: StoreConnection) => Partial<StoreConnection>): Store {
  return {
    async connect(context) {
      // The MongoDB store would reject this option itself, before the module could.
      const connection = await apps.testStore.store.connect({ ...context, handlerTransactions: undefined });
      const changed = { ...change(connection), name: 'Example' };
      return new Proxy(connection, {
        get: (_, key): unknown => Reflect.get(key in changed ? changed : connection, key),
      });
    },
  };
}

const unsupported = (text: string) => ({ code: 'STORE_UNSUPPORTED', message: expect.stringContaining(text) });

describe('a store without transactions', () => {
  const store = storeWith(() => ({ transactions: undefined }));

  it('rejects each call that passes a transaction, and writes nothing', async () => {
    const { app, scheduler } = await apps.boot({}, { store, worker: false });
    const recurring = app.get(RecurringScheduler);
    const calls = [
      () => scheduler.enqueue(Mail, 'a', { transaction }),
      () => scheduler.enqueueMany(Mail, [{ payload: 'a' }], { transaction }),
      () => scheduler.enqueueBatch(Mail, ['a'], { transaction }),
      () => scheduler.signal(defineSignal<string>('paid'), 'a', { transaction }),
      () => recurring.delete('daily', { transaction }),
      () => scheduler.cancel({ businessKey: 'a' }, { transaction }),
      () => app.get(RatchetLimits).clear('api', { transaction }),
    ];
    const error = unsupported(
      'the option transaction needs a store with transactions, but the Example store',
    );
    for (const call of calls) await expect(call()).rejects.toMatchObject(error);
    expect(await scheduler.count({})).toBe(0);
  });

  it.each([
    ['transaction', () => undefined],
    ['handlerTransactions', { poolSize: 10, run: () => Promise.resolve() }],
  ])('fails the boot of an app with the module option %s', async (option, value) => {
    await expect(apps.boot({}, { store, [option]: value })).rejects.toMatchObject(
      unsupported(`the module option ${option} needs`),
    );
  });

  it('fails the boot of a worker with a transactional handler, and names the handler', async () => {
    const app = await apps.create(apps.module({}, { store }, { providers: [Invoices] }));
    await expect(app.init()).rejects.toMatchObject(unsupported('Invoices.send'));
  });

  it('fails a job at its transactional step, without calling the step', async () => {
    let calls = 0;
    const { scheduler } = await apps.boot(
      { mail: (_, ctx) => ctx.step('charge', () => (calls += 1), { transactional: true }) },
      { store },
    );
    const job = await scheduler.enqueue(Mail, 'a');
    await expect(job.result()).rejects.toThrow(/STORE_UNSUPPORTED: .*step \\?"charge/);
    expect(calls).toBe(0);
  });
});

describe('a store with non-SQL transactions', () => {
  /** A transaction is the number of its attempt. */
  const transactions: Transactions<number> = {
    isOpen: (handle) => handle !== undefined,
    pin: (handle) => ({ ...(handle as Session) }),
    join: (handle) => ({
      transaction: (handle as Session).attempt,
      end: new TransactionEnd({ owns: (other) => other === handle }),
      serially: (work) => work(),
      requireOpen: () => Promise.resolve(),
      afterCommit: () => undefined,
    }),
    close: () => Promise.resolve(),
  };

  function storeInserting(insert: StoreConnection<number>['jobs']['insert']): Store {
    const done = () => Promise.resolve({ sent: 0, status: 'sending' });
    return storeWith(({ jobs, steps }) => ({
      transactions,
      jobs: replacing(jobs, { insert }),
      steps: replacing(steps, { openBatch: done, closeBatch: done }),
    }));
  }

  function replacing<Part extends object>(part: Part, methods: object): Part {
    return new Proxy(part, {
      get(_, key): unknown {
        const member: unknown = Reflect.get(key in methods ? methods : part, key);
        return typeof member === 'function' ? member.bind(part) : member;
      },
    });
  }

  it("passes the driver's own error to the app unchanged", async () => {
    const conflict = Object.assign(new Error('write conflict'), { code: 112 });
    const store = storeInserting(() => Promise.reject(conflict));
    const { scheduler } = await apps.boot({}, { store, worker: false });
    await expect(scheduler.enqueue(Mail, 'a', { transaction })).rejects.toBe(conflict);
  });

  it.each(['given', 'ambient'])(
    'keeps a batch out of the retry of its %s transaction, although the handle is the same',
    async (how) => {
      const session: Session = { attempt: 1 };
      const attempts: unknown[] = [];
      const store = storeInserting((jobs, attempt) => {
        attempts.push(attempt);
        return Promise.resolve(jobs.map(({ id }) => ({ outcome: 'created', id })));
      });
      const { scheduler } = await apps.boot(
        {},
        { store, worker: false, transaction: () => session as never },
      );
      const sending = scheduler.enqueueBatch(Mail, ['a'], how === 'given' ? { transaction: session } : {});
      session.attempt = 2;
      await sending;
      expect(attempts).toEqual([1]);
    },
  );
});
