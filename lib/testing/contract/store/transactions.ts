/**
 * Cases of `describeStoreContract` for writes inside application transactions, and for the transactions that a store
 * begins for handlers and steps.
 */
import type { ClaimRef } from '../../../store/queue/exchange.js';
import { STOPPED } from '../../../store/steps/step-store.js';
import type {
  AppTransaction,
  AppTransactions,
  JoinedCall,
  Transactions,
} from '../../../store/transactions/transactions.js';
import { keyOf } from './jobs/bench.js';
import { LIMIT, Limited } from './limits/helpers.js';
import { type Cases, errorOf, HOUR_MS, idsOf, type Scene } from './scene.js';
import {
  batchJobs,
  newBatch,
  openWait,
  PAID,
  paid,
  reclaim,
  recordsOf,
  signalsOf,
  step,
  write,
} from './steps/helpers.js';
import { required } from './subject.js';

const ROLLBACK = new Error('The contract suite rolls this transaction back.');

function transactionsOf({ connection }: Scene): Transactions {
  return required(connection.transactions, 'transactions');
}

/** Runs `work` in an application transaction, and then commits or rolls back, depending on `end`. */
async function joined(
  { opened, connection }: Scene,
  end: 'commit' | 'rollback',
  work: (transaction: unknown, call: JoinedCall) => Promise<unknown>,
): Promise<void> {
  const error = await errorOf(() =>
    opened.inJoinedTransaction(connection, async (transaction, call) => {
      await work(transaction, call);
      if (end === 'rollback') throw ROLLBACK;
    }),
  );
  if (error !== (end === 'rollback' ? ROLLBACK : undefined))
    throw new Error(`The transaction did not end with a ${end}.`, { cause: error });
}

export function describeJoining({ it, itWith, expect }: Cases): void {
  it('isOpen is true for the handle of an open transaction, and false for other values', async (scene) => {
    const transactions = transactionsOf(scene);
    expect(await scene.opened.inTransaction((handle) => Promise.resolve(transactions.isOpen(handle)))).toBe(
      true,
    );
    expect([undefined, null, 'text', {}].filter((value) => transactions.isOpen(value))).toEqual([]);
  });

  it('join throws for a value that is not a transaction handle', async (scene) => {
    const error = await errorOf(() => transactionsOf(scene).join({}));
    expect(typeof (error as { code?: unknown } | undefined)?.code).toBe('string');
  });

  it('a job is neither visible nor claimed before its transaction commits, and other jobs can still be claimed', async (scene) => {
    const job = scene.node.job();
    await joined(scene, 'commit', async (transaction) => {
      await scene.jobs.insert([job], transaction);
      const other = await scene.node.inserted();
      expect([await scene.jobs.get(job.id), idsOf(await scene.node.claim())]).toEqual([
        undefined,
        [other.id],
      ]);
    });
    expect(idsOf(await scene.node.claim())).toEqual([job.id]);
  });

  it('a rollback frees the keys of the inserted jobs, and restores a job that was replaced', async (scene) => {
    const { node, jobs } = scene;
    const holder = await node.inserted({ businessKey: 'replaced' });
    const keys = { businessKey: 'new', idempotencyKey: { key: 'new', expiresInMs: HOUR_MS } };
    await joined(scene, 'rollback', (transaction) =>
      jobs.insert(
        [node.job(keys), node.job({ businessKey: 'replaced', onConflict: 'replace' })],
        transaction,
      ),
    );
    expect(await scene.view(holder)).toMatchObject({ status: 'pending' });
    expect(await jobs.insert([node.job(keys)])).toMatchObject([{ outcome: 'created' }]);
  });

  itWith('transactions')('cancelWithin ends a job only if its transaction commits', async (scene) => {
    const { jobs, node } = scene;
    const job = await node.inserted({ businessKey: 'key' });
    for (const end of ['rollback', 'commit'] as const)
      await joined(scene, end, async (transaction) => {
        const holders = await jobs.holdersWithin?.({ businessKeys: ['key'] }, transaction);
        if (holders) expect(holders).toEqual([{ id: job.id, businessKey: 'key' }]);
        const step = await jobs.cancelWithin?.({ businessKeys: ['key'] }, transaction);
        expect(step).toMatchObject({ matched: 1, changed: [{ id: job.id }] });
        const other = await node.inserted();
        await node.claim();
        expect([(await scene.view(job)).status, (await scene.view(other)).status]).toEqual([
          'pending',
          'running',
        ]);
      });
    expect(await scene.view(job)).toMatchObject({ status: 'canceled' });
  });

  itWith('transactions')('limits.within changes a limit only if its transaction commits', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true });
    const ids = await limited.insert(3, 'a');
    for (const end of ['rollback', 'commit'] as const)
      await joined(scene, end, async (transaction) => {
        const limits = await scene.limits.within?.(transaction);
        expect(await limits?.find(LIMIT)).toMatchObject({ keyed: { concurrency: true } });
        expect(await limits?.override({ limit: LIMIT, key: 'a', numbers: { concurrency: 2 } })).toBe(true);
        expect(await limited.admitIds()).toEqual(end === 'rollback' ? ids.slice(0, 1) : []);
      });
    expect(await limited.admitIds()).toEqual(ids.slice(1, 2));
  });

  it('insert rejects and writes nothing after its transaction has ended', async (scene) => {
    for (const end of ['commit', 'rollback'] as const) {
      let ended: unknown;
      await joined(scene, end, (transaction) => Promise.resolve((ended = transaction)).then(() => undefined));
      expect((await errorOf(() => scene.jobs.insert([scene.node.job()], ended))) !== undefined).toBe(true);
    }
    expect(await scene.jobs.count({})).toBe(0);
  });

  it('serially runs the calls of one transaction one after another', async (scene) => {
    const events: string[] = [];
    await scene.opened.inTransaction((handle) =>
      Promise.all(
        ['a', 'b'].map((name) => {
          const call = transactionsOf(scene).join(handle);
          return call.serially(async () => {
            events.push(`${name} begins`);
            await call.requireOpen();
            await scene.jobs.insert([scene.node.job()], call.transaction);
            events.push(`${name} ends`);
          });
        }),
      ),
    );
    expect(events).toEqual(['a begins', 'a ends', 'b begins', 'b ends']);
  });

  it('afterCommit calls its listener once the job is visible, and never after a rollback', async (scene) => {
    let wasCalledAfterRollback = false;
    await joined(scene, 'rollback', (transaction, call) => {
      call.afterCommit(() => void (wasCalledAfterRollback = true));
      return scene.jobs.insert([scene.node.job()], transaction);
    });
    const commit: PromiseWithResolvers<void> = Promise.withResolvers();
    const counted = commit.promise.then(() => scene.jobs.count({}));
    await joined(scene, 'commit', async (transaction, call) => {
      const job = scene.node.job();
      call.afterCommit(commit.resolve);
      await scene.jobs.insert([job], transaction);
      await call.follow?.(job.id);
      expect(call.end.isOver).toBe(false);
    });
    expect([await counted, wasCalledAfterRollback]).toEqual([1, false]);
  });

  it('a pinned handle joins its own transaction, and cannot write after that transaction has ended', async (scene) => {
    const transactions = transactionsOf(scene);
    const insertWith = async (handle: unknown): Promise<void> => {
      const call = transactions.join(handle);
      await call.serially(() =>
        call.requireOpen().then(() => scene.jobs.insert([scene.node.job()], call.transaction)),
      );
    };
    const pinned = await scene.opened.inTransaction(async (handle) => {
      const own = transactions.pin?.(handle) ?? handle;
      await insertWith(own);
      return own;
    });
    expect(await errorOf(() => insertWith(pinned))).toMatchObject({ code: 'TRANSACTION_NOT_ACTIVE' });
    expect(await scene.jobs.count({})).toBe(1);
  });

  it('watchRollback, if the store has it, reports a rollback but not an open or committed transaction', async (scene) => {
    const transactions = transactionsOf(scene);
    const answers: (boolean | undefined)[] = [];
    for (const end of ['commit', 'rollback']) {
      let wasRolledBack: (() => boolean) | undefined;
      await errorOf(() =>
        scene.opened.inTransaction((handle) => {
          wasRolledBack = transactions.watchRollback?.(handle);
          answers.push(wasRolledBack?.());
          return end === 'commit' ? Promise.resolve() : Promise.reject(ROLLBACK);
        }),
      );
      answers.push(wasRolledBack?.());
    }
    const expected = [false, false, false, true];
    expect(answers).toEqual(transactions.watchRollback ? expected : expected.map(() => undefined));
  });

  it('surroundingCallback, if the store has it, finds no callback for work that outlasts a transaction', async (scene) => {
    const ended: PromiseWithResolvers<void> = Promise.withResolvers();
    const { late } = await scene.opened.inTransaction(() =>
      Promise.resolve({ late: ended.promise.then(() => transactionsOf(scene).surroundingCallback?.()) }),
    );
    ended.resolve();
    expect(await late).toBe(undefined);
  });

  it('continuationOf, if the store has it, keeps the handle of an open transaction', async (scene) => {
    const transactions = transactionsOf(scene);
    const isKept = await scene.opened.inTransaction((handle) =>
      Promise.resolve(!transactions.continuationOf || transactions.continuationOf(handle) === handle),
    );
    expect(isKept).toBe(true);
  });

  it('openedByHandler, if the store has it, ignores a transaction that no handler has opened', async (scene) => {
    const found = await scene.opened.inTransaction(() =>
      Promise.resolve(transactionsOf(scene).openedByHandler?.()),
    );
    expect(found).toBe(undefined);
  });

  itWith('setUpError')('setUpError names the handlers that need a transaction', async ({ opened }) => {
    const { transactions } = await opened.connect({ handlerTransactions: undefined });
    expect(transactions?.setUpError?.(['Billing.charge']).message.includes('Billing.charge')).toBe(true);
  });

  itWith('faultIn')('faultIn returns undefined for a value that is not a database error', (scene) => {
    const thrown = [undefined, null, 'text', new Error('of the app')];
    expect(thrown.map((value) => transactionsOf(scene).faultIn?.(value))).toEqual(
      thrown.map(() => undefined),
    );
    return Promise.resolve();
  });

  it('a schedule that is deleted within a transaction is gone only after a commit', async (scene) => {
    const schedules = scene.connection.schedules;
    const ids = [(await scene.addSchedule('hourly', HOUR_MS)).id];
    for (const end of ['rollback', 'commit'] as const) {
      await joined(scene, end, async (transaction) => {
        const within = await required(schedules.within?.(transaction), 'schedules.within');
        await within.delete(ids);
        expect((await within.byIds(ids)).schedules).toEqual([]);
      });
      expect(idsOf((await schedules.byIds(ids)).schedules)).toEqual(end === 'commit' ? [] : ids);
    }
  });

  it('a signal counts only after the commit of its transaction', async (scene) => {
    const job = await scene.node.claimOne();
    await openWait(scene, job, [PAID]);
    for (const end of ['rollback', 'commit'] as const)
      await joined(scene, end, async (transaction) => {
        await scene.steps.signal(paid(), transaction);
        expect(await signalsOf(scene, job)).toEqual([]);
      });
    expect((await signalsOf(scene, job)).length).toBe(1);
  });

  it('a batch exists with its jobs only after the commit of its transaction', async (scene) => {
    const batch = newBatch();
    for (const end of ['rollback', 'commit'] as const) {
      expect(await scene.steps.batch(batch.id)).toBe(undefined);
      await joined(scene, end, async (transaction) => {
        await scene.steps.openBatch(batch, transaction);
        await scene.jobs.insert(batchJobs(scene, batch.id, 0, 2), transaction);
        await scene.steps.closeBatch(batch.id, 'sent', transaction);
      });
    }
    expect(await scene.steps.batchProgress(batch.id)).toMatchObject({ status: 'running', total: 2, live: 2 });
  });

  it('a record with needsCommit counts as rolled back unless the transaction of its noteWithin has committed', async (scene) => {
    const job = keyOf(await scene.node.claimOne());
    for (const [index, end] of (['commit', 'rollback'] as const).entries())
      await joined(scene, end, async (transaction) => {
        expect(await scene.steps.isWritable(transaction)).toBe(true);
        const before = await scene.steps.noteWithin(transaction, job, end);
        expect(await scene.steps.noteWithin(transaction, job, end)).toBe(
          before === undefined ? undefined : before + 1,
        );
        const record = step(end, index + 1, { needsCommit: true, answerNo: index + 1 });
        expect((await write(scene, job, { records: [record] })).skipped).toEqual([]);
      });
    expect((await recordsOf(scene, job)).map(({ isRolledBack = false }) => isRolledBack)).toEqual([
      false,
      true,
    ]);
    expect(await scene.steps.steps(job.id)).toMatchObject([{ state: 'succeeded' }, { state: 'open' }]);
  });

  it('a transaction cannot commit after noteWithin with STOPPED, or after its job was claimed again', async (scene) => {
    const job = keyOf(await scene.node.claimOne());
    const commitWith = (name: string, meanwhile?: () => Promise<unknown>) =>
      errorOf(() =>
        joined(scene, 'commit', async (transaction) => {
          await scene.jobs.insert([scene.node.job({ lane: 'written' })], transaction);
          await scene.steps.noteWithin(transaction, job, name);
          await meanwhile?.();
        }),
      );
    await commitWith('kept');
    await commitWith(STOPPED);
    await commitWith('late', () => reclaim(scene, job));
    expect(await scene.jobs.count({ lanes: ['written'] })).toBe(1);
  });
}

export function sourceOf(scene: Scene): AppTransactions {
  return required(transactionsOf(scene).forHandlers, 'transactions for handlers');
}

/** Begins a handler's transaction, and inserts one job into the lane `written` within that transaction. */
export async function beginAndWrite(scene: Scene, claim: ClaimRef): Promise<AppTransaction> {
  const request = { claim: keyOf(claim), owner: 'Contract.handle', isolation: undefined };
  const transaction = required(await sourceOf(scene).begin(request), 'a transaction');
  scene.opened.defer(() => transaction.end());
  const call = transactionsOf(scene).join(transaction.handle);
  await call.serially(async () => {
    await call.requireOpen();
    await scene.jobs.insert([scene.node.job({ lane: 'written' })], call.transaction);
  });
  await transaction.close();
  return transaction;
}

export function describeHandlerTransactions({ it, itWith, expect }: Cases): void {
  const written = ({ jobs }: Scene): Promise<number> => jobs.count({ lanes: ['written'] });
  const success = (job: ClaimRef) => ({ ...keyOf(job), outcome: 'succeeded', result: '7' }) as const;

  it('a commit records the outcome together with what the handler wrote', async (scene) => {
    const source = sourceOf(scene);
    const job = await scene.node.claimOne();
    const transaction = await beginAndWrite(scene, job);
    expect(await transaction.commit(() => source.settle(transaction, success(job)))).toBe('committed');
    await transaction.end();
    source.noteCommitted?.(success(job));
    expect(await scene.view(job)).toMatchObject({ status: 'succeeded', result: 7 });
    expect([await written(scene), await source.fateOf(keyOf(job))]).toEqual([1, 'recorded']);
  });

  it('a commit whose callback rejects keeps neither the outcome nor the writes of the handler', async (scene) => {
    const source = sourceOf(scene);
    const job = await scene.node.claimOne();
    const transaction = await beginAndWrite(scene, job);
    const last = () => source.settle(transaction, success(job)).then(() => Promise.reject(ROLLBACK));
    expect(await errorOf(() => transaction.commit(last))).toBe(ROLLBACK);
    await transaction.end();
    expect([await written(scene), await source.fateOf(keyOf(job))]).toEqual([0, 'held']);
    expect((await scene.node.settle(job, { outcome: 'succeeded' })).recorded).toEqual([job.id]);
  });

  it('an open transaction does not block a cancel of its job, and cannot commit afterwards', async (scene) => {
    const source = sourceOf(scene);
    const job = await scene.node.claimOne();
    const transaction = await beginAndWrite(scene, job);
    expect(await scene.jobs.cancel(job.id)).toMatchObject({ outcome: 'canceled_running' });
    // Under snapshot isolation (`isStrict`), the cancel causes a conflict error instead of the result `refused`.
    const end = await transaction
      .commit(() => source.settle(transaction, success(job)))
      .catch((error: unknown) => {
        if (!transaction.isStrict) throw error;
        return 'refused';
      });
    await transaction.end();
    expect([end, await written(scene), await source.fateOf(keyOf(job))]).toEqual(['refused', 0, 'lost']);
  });

  it('a commit counts the execution of a job that was claimed ahead, with its actual start time', async (scene) => {
    await scene.node.inserted();
    const job = required((await scene.node.exchange({ wantAhead: 1 })).claimed[0], 'a due job');
    const transaction = await beginAndWrite(scene, job);
    await transaction.commit(() => sourceOf(scene).settle(transaction, { ...success(job), ranMs: 2_000 }));
    await transaction.end();
    const { status, executions, begunAt, endedAt } = await scene.view(job);
    expect([status, executions, Number(endedAt) - Number(begunAt)]).toEqual(['succeeded', 1, 2_000]);
  });

  it('begin returns no transaction for a stale claim', async (scene) => {
    const claim = keyOf(await scene.node.claimOne());
    await reclaim(scene, claim);
    const transaction = await sourceOf(scene).begin({
      claim,
      owner: 'Contract.handle',
      isolation: undefined,
    });
    await transaction?.end();
    expect(transaction).toBe(undefined);
  });

  it('end and abandon roll back, can be repeated, and return the connection to the pool', async (scene) => {
    const job = await scene.node.claimOne();
    for (let round = 0; round <= sourceOf(scene).pool.poolSize; round += 1) {
      const transaction = await beginAndWrite(scene, job);
      await (round === 0 ? transaction.abandon(ROLLBACK) : transaction.end());
      await transaction.end();
    }
    expect(await written(scene)).toBe(0);
    expect((await sourceOf(scene).hasLostServer?.()) ?? false).toBe(false);
  });

  it('mayBeStrict and isStrict are both true for the isolation level SERIALIZABLE', async (scene) => {
    const source = sourceOf(scene);
    const claim = keyOf(await scene.node.claimOne());
    const transaction = await source.begin({ claim, owner: 'Contract.handle', isolation: 'SERIALIZABLE' });
    await transaction?.end();
    expect([transaction?.isStrict, source.mayBeStrict('SERIALIZABLE')]).toEqual([true, true]);
  });

  itWith('holderOf')(
    'holderOf returns a database session only while a transaction has locked the job',
    async (scene) => {
      const job = await scene.node.claimOne();
      const transaction = await beginAndWrite(scene, job);
      expect(await scene.jobs.holderOf?.(job.id)).toBe(undefined);
      await transaction.commit(async () => {
        await sourceOf(scene).settle(transaction, success(job));
        expect(typeof (await scene.jobs.holderOf?.(job.id))?.pid).toBe('number');
        return true;
      });
      await transaction.end();
      expect(await scene.jobs.holderOf?.(job.id)).toBe(undefined);
    },
  );

  it('writeWithin commits a record together with what the step wrote', async (scene) => {
    const job = await scene.node.claimOne();
    const transaction = await beginAndWrite(scene, job);
    const record = { ...keyOf(job), records: [step('a', 1)] };
    const last = async (): Promise<boolean> => {
      const isWritten = await scene.steps.writeWithin(transaction, record);
      expect(await recordsOf(scene, job)).toEqual([]);
      return isWritten;
    };
    expect(await transaction.commit(last, async () => (await recordsOf(scene, job)).length > 0)).toBe(
      'committed',
    );
    await transaction.end();
    scene.steps.noteCommitted?.(record);
    expect([await recordsOf(scene, job), await written(scene)]).toMatchObject([[{ name: 'a' }], 1]);
  });

  it('writeWithin rejects a stale claim', async (scene) => {
    const stale = keyOf(await scene.node.claimOne());
    const current = await reclaim(scene, stale);
    const transaction = await beginAndWrite(scene, current);
    const last = () => scene.steps.writeWithin(transaction, { ...stale, records: [step('a', 1)] });
    expect(await transaction.commit(last)).toBe('refused');
    await transaction.end();
    expect([await recordsOf(scene, current), await written(scene)]).toEqual([[], 0]);
  });
}
