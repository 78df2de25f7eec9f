/**
 * Rejects child jobs of `ctx.all` and `ctx.call` that could never start. `Batches` calls this before inserting a chunk of children.
 * With an ordered limit, jobs that have the same key queue up, and a parent keeps its position while it waits for its
 * children. A child in the same queue would wait for its parent, which is a deadlock. Only the first limit of a job is
 * checked, because a waiting job holds no position at its other limits.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { batchIdOf } from '../../jobs/definition/batches.js';
import type { BatchParent } from '../../jobs/handler-registry.js';
import type { NewJob } from '../../store/jobs/new-job.js';
import type { WaitGraph } from '../../store/steps/wait-graph.js';
import { shownKey } from '../../jobs/rules/permits.js';

/**
 * Throws if a child job and one of its ancestors have the same key for an ordered limit, because the two jobs would
 * wait for each other. Ancestors above the parent are looked up in the store only if the parent is itself part of a
 * batch.
 *
 * @throws `INVALID_STEP`
 */
export async function refuseHeldQueues(
  graph: Pick<WaitGraph, 'queuesOfAncestors'>,
  parent: BatchParent,
  children: readonly NewJob[],
  call: string,
): Promise<void> {
  const queues = children.flatMap(({ limits }) => (limits?.order === 'none' ? [] : (limits?.turns[0] ?? [])));
  if (queues.length === 0) return;
  const refuse = (held: { readonly limit: string; readonly key: string }, relative: string): void => {
    if (!queues.some(({ limit, key }) => limit === held.limit && key === held.key)) return;
    const { key } = shownKey(held.key);
    if (key === undefined) {
      const problem =
        `cannot have the limit "${held.limit}", which ${relative} has too. That limit runs its jobs in order, so the two ` +
        'jobs would wait for each other. Set ordered: false on the limit, as in concurrency: { limit: 1, ordered: false }.';
      throw ratchetError('INVALID_STEP', call, 'the child', held.limit, problem);
    }
    const allowed =
      `different from the key of ${relative} at the limit "${held.limit}". ` +
      'The two jobs would wait for each other in the same ordered queue. ' +
      'Change the key, or set ordered: false on the limit.';
    throw ratchetError('INVALID_STEP', call, 'limit key of a child', key, allowed);
  };
  const [own] = parent.permits ?? [];
  if (own) refuse(own, 'its parent');
  if (batchIdOf(parent.id) === undefined) return;
  for (const held of await graph.queuesOfAncestors(parent.id)) refuse(held, `its ancestor ${held.jobId}`);
}
