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

  it('asks for all at once, after 50 ms and then ever more rarely', async () => {
    watch.add('1', told);
    watch.add('2', told);
    await pass(3_600);
    expect(asked).toEqual([50, 100, 200, 400, 800, 1_600, 2_600, 3_600].map((ms) => `${ms}: 1,2`));
  });

  it('asks at once when a client of pg ends its transaction, and stops listening', () =>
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

  it('piles up no listeners on a connection while its answer is late', () =>
    admin(async (client) => {
      const listeners = client.connection.listenerCount('readyForQuery');
      answer = () => new Promise(() => undefined);
      await client.query('begin');
      watch.add('1', told, pgTransaction(client as never).onEnd);
      await client.query('commit');
      expect(client.connection.listenerCount('readyForQuery')).toBe(listeners);
    }));

  it('says once that it cannot ask, and asks a last time when it is closed', async () => {
    answer = () => Promise.reject(new Error('away'));
    watch.add('1', told);
    await pass(200);
    expect([asked.length, warn.mock.calls.length]).toEqual([3, 1]);
    commit();
    await watch.close();
    expect([told.mock.calls, clock.pending]).toEqual([[[true]], 0]);
  });
});
