/** Fills a store with jobs that ended some days ago, without running a node. */
import type { StreamEntry } from '../../lib/store/streams/stream-entry.js';
import { type NewJob } from '../../lib/store/jobs/new-job.js';
import { type StoreConnection } from '../../lib/store/store.js';
import { ContractNode } from '../../lib/testing/contract/store/jobs/bench.js';
import { registrationOf } from '../../lib/testing/contract/store/scene.js';

export const DAY_MS = 86_400_000;

/** Returns the ids of the new jobs, sorted. */
export async function endedJobs(
  connection: StoreConnection,
  {
    daysAgo,
    count = 1,
    failed = false,
    entry,
    ...job
  }: { daysAgo: number; count?: number; failed?: boolean; entry?: StreamEntry } & Partial<NewJob>,
): Promise<string[]> {
  const { jobs, nodes, testing } = connection;
  jobs.travel(-daysAgo * DAY_MS);
  await testing.prepare?.();
  const ref = await nodes.registerNode(registrationOf({ id: 'past' }));
  const node = new ContractNode(connection, ref, await nodes.openBucket(ref, 'past'));
  const made = Array.from({ length: count }, () => node.job(job));
  await jobs.insert(made);
  const end = failed
    ? ({ outcome: 'failed', error: 'broken' } as const)
    : ({ outcome: 'succeeded', result: '42' } as const);
  for (let claimed = await node.claim(1_000); claimed.length > 0; claimed = await node.claim(1_000)) {
    if (entry)
      await connection.streams.append(
        claimed.map(({ id, claimSeq }) => ({ id, claimSeq, entry, marksJob: true })),
      );
    await node.exchange({
      settle: claimed.map(({ id, claimSeq }) => ({ id, claimSeq, ...end })),
      wait: true,
    });
  }
  await nodes.removeNode(ref);
  jobs.travel(0);
  return made.map(({ id }) => id).sort();
}
