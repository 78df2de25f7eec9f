/** The entry of the memory store. */
import { memoryStore } from 'nestjs-ratchet/memory';
import { afterOutcome } from '../../../lib/store/rules/outcomes.js';
import { standaloneContext } from '../../../lib/store/standalone-context.js';
import { type MemorySession } from '../../../lib/stores/memory/memory-session.js';
import { nowMs } from '../time.js';
import { type StoreEntry } from './store-entry.js';

const noTransactions = () =>
  Promise.reject(new Error('The memory store has no transactions. Use itWithTransactions.'));

export const memoryEntry: StoreEntry = {
  name: 'memory',
  hasTransactions: false,
  hasProbe: false,
  boundsPayloads: false,
  async create() {
    const store = memoryStore();
    const { queue } = await store.connect(standaloneContext());
    const { cluster, jobs: table } = (queue as unknown as { session: MemorySession }).session.data;
    return {
      store,
      appData: noTransactions,
      appOrm: noTransactions,
      async orderedJobIds(limit) {
        const connection = await store.connect(standaloneContext());
        await connection.open();
        const { jobs } = await connection.jobs.find({ limit }, { limit: Number.MAX_SAFE_INTEGER });
        await connection.close();
        const byId = jobs.toReversed();
        return byId.toSorted((a, b) => a.createdAt.getTime() - b.createdAt.getTime()).map(({ id }) => id);
      },
      async loseBuckets(ids) {
        for (const bucket of cluster.bucketsWhere(({ id }) => ids.includes(id))) {
          const ref = { ...bucket.ref, epoch: bucket.ref.epoch + 1 };
          cluster.buckets.set(ref.id, { ...bucket, ref, status: 'lost' });
        }
      },
      async removeLostBuckets() {
        for (const { ref } of cluster.bucketsWhere((_, { status }) => status === 'lost')) {
          for (const job of table.runningIn(ref.id)) {
            const claim = { id: job.id, claimSeq: String(job.state.claimSeq) };
            table.apply(job, afterOutcome(job.state, { ...claim, outcome: 'released' }, new Date(nowMs())));
          }
          cluster.buckets.delete(ref.id);
        }
      },
      listLogMessages: async () =>
        [...table.all].flatMap(({ log }) => log?.lines ?? []).map(({ message }) => message),
      listConnections: async () => [],
      drop: () => Promise.resolve(),
    };
  },
};
