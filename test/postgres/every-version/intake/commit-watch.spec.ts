import { beforeEach, describe, expect, it, jest } from '@jest/globals';
import { pgTransaction } from '../../../../lib/stores/postgres/clients/pg.js';
import { CommitWatch } from '../../../../lib/stores/postgres/transactions/commit-watch.js';
import { type EndedTransaction } from '../../../../lib/stores/postgres/callers-transaction.js';
import { admin } from '../../../support/database.js';
import { testLogger } from '../../../support/test-logger.js';
import { FakeClock, settled } from '../../../support/fake-clock.js';

describe('CommitWatch', () => {
  const [warn, told] = [jest.fn(), jest.fn()];
  let clock: FakeClock;
  let watch: CommitWatch;
  let asked: string[];
  let answer: () => Promise<EndedTransaction[]>;
  const commit = (): void => void (answer = async () => [{ id: '1', committed: true }]);

  async function pass(ms: number): Promise<void> {
    for (let passed = 0; passed < ms; passed += 50) {
      clock.advance(50);
      await settled();
    }
  }

  beforeEach(() => {
    jest.clearAllMocks();
    clock = new FakeClock();
    asked = [];
    answer = async () => [];
    const transactionEnds = (ids: readonly string[]) => {
      asked.push(`${clock.monotonicMs()}: ${ids.join()}`);
      return answer();
    };
    watch = new CommitWatch({ transactionEnds }, testLogger({ log: warn, warn, error: warn }), clock);
  });

  it('polls all transactions in one query, first after 50 ms and then at growing intervals', async () => {
    watch.add('1', told);
    watch.add('2', told);
    await pass(3_600);
    expect(asked).toEqual([50, 100, 200, 400, 800, 1_600, 2_600, 3_600].map((ms) => `${ms}: 1,2`));
  });

  it.each<[string, string[], { polls: number; committed: boolean }]>([
    ['a commit', ['savepoint s', 'release s', 'commit'], { polls: 0, committed: true }],
    ['a commit that begins the next transaction', ['commit and chain'], { polls: 0, committed: true }],
    ['a rollback', ['rollback'], { polls: 1, committed: false }],
    ['a rollback and a later commit', ['rollback; begin; commit'], { polls: 1, committed: false }],
    ['a commit after an error', ['select 1 / 0', 'commit'], { polls: 1, committed: false }],
    [
      'a commit that fails',
      ['create temp table t (n int unique initially deferred); insert into t values (1), (1)', 'commit'],
      { polls: 1, committed: false },
    ],
  ])(
    'reports %s on a pg client immediately, and removes its listeners',
    (_, statements, { polls, committed }) =>
      admin(async (client) => {
        const listeners = () =>
          ['readyForQuery', 'commandComplete'].map((event) => client.connection.listenerCount(event));
        const before = listeners();
        answer = async () => [{ id: '1', committed: false }];
        await client.query('begin');
        watch.observe('1', pgTransaction(client as never).onEnd!);
        watch.add('1', told);
        await pass(500);
        for (const text of statements) await client.query(text).catch(() => undefined);
        // pg rejects a statement before the server has reported the new transaction status. The next reply comes after it.
        await client.query('select 1');
        await settled();
        expect([told.mock.calls, asked.length, clock.pending]).toEqual([[[committed]], polls, 0]);
        expect(listeners()).toEqual(before);
      }),
  );

  it('warns once when polls fail, and polls a last time on close', async () => {
    answer = () => Promise.reject(new Error('away'));
    watch.add('1', told);
    await pass(200);
    expect([asked.length, warn.mock.calls.length]).toEqual([3, 1]);
    commit();
    await watch.close();
    expect([told.mock.calls, clock.pending]).toEqual([[[true]], 0]);
  });
});
