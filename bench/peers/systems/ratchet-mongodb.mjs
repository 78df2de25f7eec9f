/** Ratchet on MongoDB, with its own client for the URL. Everything else is as in ratchet.mjs. */
import { mongoStorage } from '../mongo-storage.mjs';
import { prepare } from '../prepare.mjs';
import { open as openRatchet } from './ratchet.mjs';

const DAY_MS = 86_400_000;

export async function open(options) {
  const { mongoStore } = await import(`${options.build}/mongodb`);
  return openRatchet({ ...options, databaseOf: (url) => ({ store: mongoStore({ url }) }) });
}

export async function storage({ build, url }) {
  await prepare('ratchet-mongodb', { build, url });
  const collections = await mongoStorage(url, {
    jobs: 'ratchet.job',
    unfinished: [{ queue: { $in: ['plain', 'limited'] } }, { bucketId: { $gte: '' } }],
    succeeded: { status: 'succeeded', endedAt: { $gte: new Date(0) } },
  });
  const fill = async (jobs, { keys } = {}) => {
    await prepare('ratchet-mongodb', { build, url, keys }, jobs);
    await collections.settle();
  };
  return {
    ...collections,
    fill,
    async addDelayedAndFinished(jobs) {
      await fill(1);
      const job = await collections.jobs.findOneAndDelete({});
      const { queue, ...ended } = {
        ...job,
        status: 'succeeded',
        endedAt: new Date(),
        claimSeq: 1,
        executions: 1,
      };
      const idOf = (kind, n) => `${job._id.slice(0, 19)}${kind}000-${n.toString(16).padStart(12, '0')}`;
      await collections.insert(jobs, (n) => ({
        ...job,
        queue,
        _id: idOf('8', n),
        scheduledAt: new Date(Date.now() + DAY_MS + n * 1000),
      }));
      await collections.insert(jobs, (n) => ({ ...ended, _id: idOf('9', n) }));
    },
  };
}
