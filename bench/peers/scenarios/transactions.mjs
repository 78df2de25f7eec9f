/**
 * An app enqueues jobs inside its own transactions, on eight `pg` connections. Each transaction is BEGIN, one enqueue and
 * COMMIT. No worker runs. A key is a new UUID that the queue must check for duplicates.
 */
import { costPerJob, expectCount, takeSample } from './rounds.mjs';

const PEERS = ['graphile-default', 'pgboss-fetch', 'dbos-client'];
/** This entry sends one line of SQL, without a library or a wakeup. It shows the least that an enqueue can cost. */
const SQL_ONLY = 'dbos-queue';
const CONNECTIONS = 8;
const ROUND_MS = 1000;
/** The rate of every system rises for several seconds, while V8 compiles its code. */
const WARM_UP_MS = 7000;
/** New connections load their catalogs and cache their plans during this time, which is not measured. */
const LEAD_IN_MS = 300;

function transactions({ withKey = false, isFar = false }) {
  async function measure(entry, ms) {
    const { storage } = entry;
    const [node] = entry.nodes;
    await node.ask('connect', { connections: CONNECTIONS });
    const leadIn = await node.ask('runTransactions', { ms: LEAD_IN_MS, withKey });
    const before = await takeSample(entry);
    const { jobs, tookMs } = await node.ask('runTransactions', { ms, withKey });
    const after = await takeSample(entry);
    // The count below also proves that the queue enforces the key: these two calls must add only one job.
    if (withKey) await node.ask('enqueueSameKeyTwice');
    await node.ask('close');
    expectCount(entry, 'stored jobs', await storage.unfinished(), leadIn.jobs + jobs + (withKey ? 1 : 0));
    await storage.clear();
    return { rate: (jobs * 1000) / tookMs, ...costPerJob(before, after, jobs) };
  }
  return {
    title: `enqueue in a transaction${withKey ? ' with a key' : ''}, ${CONNECTIONS} connections${isFar ? ', 2 ms away' : ''}`,
    entries: ['ratchet', ...PEERS, SQL_ONLY],
    isFar,
    warmUp: (entry) => measure(entry, WARM_UP_MS),
    round: (entry) => measure(entry, ROUND_MS),
    // The goal is to be level with the best library. graphile-worker has a goal of its own,
    // because it is the only one of these peers whose enqueue wakes a worker.
    goals: [
      { figure: 'rate', atLeast: 1, of: PEERS },
      { figure: 'rate', atLeast: isFar ? 1 : 2, of: ['graphile-default'] },
    ],
  };
}

export const TRANSACTIONS = {
  transaction: transactions({}),
  'transaction-key': transactions({ withKey: true }),
  'transaction-far': transactions({ isFar: true }),
  'transaction-key-far': transactions({ withKey: true, isFar: true }),
};
