/** One process enqueues as many jobs as it can, outside of any transaction. No worker runs. */

/** The mode of a peer makes no difference to its enqueues, except that pg-boss's mode `worker` adds a notification. */
const PEERS = ['graphile-default', 'pgboss-fetch', 'bullmq', 'bullmq-postgres'];

const enqueues = (title, { size, bulk, isUnsorted, atLeast }) => ({
  title,
  entries: ['ratchet', ...PEERS],
  async round({ nodes: [node], storage }) {
    await node.ask('connect');
    const rate = await node.ask('enqueueRate', { size, bulk, isUnsorted, ms: 1000 });
    await node.ask('close');
    await storage.clear();
    return { rate };
  },
  goals: [{ figure: 'rate', atLeast, of: PEERS }],
});

export const ENQUEUES = {
  'enqueue-bulk': enqueues('bulk enqueue, 5 000 jobs a call', { size: 5000, bulk: true, atLeast: 1.25 }),
  'enqueue-unsorted': enqueues('bulk enqueue of payloads with their keys in another order than jsonb', {
    size: 5000,
    bulk: true,
    isUnsorted: true,
    atLeast: 1.25,
  }),
  'enqueue-single': enqueues('1 000 single enqueues at once', { size: 1000, bulk: false, atLeast: 5 }),
};
