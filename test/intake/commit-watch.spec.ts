import { beforeEach, describe, expect, it, jest } from '@jest/globals';
import { pgTransaction } from '../../lib/stores/postgres/clients/pg.js';
import { CommitWatch } from '../../lib/stores/postgres/transactions/commit-watch.js';
import { type EndedTransaction } from '../../lib/store/job-store.js';
import { admin } from '../support/database.js';
import { FakeClock, settled } from '../support/fake-clock.js';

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
    watch = new CommitWatch({ transactionEnds }, { log: warn, warn, error: warn }, clock);
  });

  it('polls all transactions in one query, first after 50 ms and then at growing intervals', async () => {
    watch.add('1', told);
    watch.add('2', told);
    await pass(3_600);
    expect(asked).toEqual([50, 100, 200, 400, 800, 1_600, 2_600, 3_600].map((ms) => `${ms}: 1,2`));
  });

  it('polls immediately when a pg client ends its transaction, and removes its listener', () =>
    admin(async (client) => {
      const listeners = client.connection.listenerCount('readyForQuery');
      await client.query('begin');
      watch.add('1', told, pgTransaction(client as never).onEnd);
      commit();
      await client.query('savepoint s');
      expect(asked).toEqual([]);
      await client.query('commit');
      await settled();
      expect([told.mock.calls, clock.pending]).toEqual([[[true]], 0]);
      expect(client.connection.listenerCount('readyForQuery')).toBe(listeners);
    }));

  it('removes its listener from the connection even while the poll has no reply', () =>
    admin(async (client) => {
      const listeners = client.connection.listenerCount('readyForQuery');
      answer = () => new Promise(() => undefined);
      await client.query('begin');
      watch.add('1', told, pgTransaction(client as never).onEnd);
      await client.query('commit');
      expect(client.connection.listenerCount('readyForQuery')).toBe(listeners);
    }));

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
