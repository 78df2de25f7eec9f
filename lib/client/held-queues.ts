/**
 * Rejects children of `ctx.all` that could never start. A job keeps its place in its ordered queue while it waits, so it and a descendant
 * in that queue would wait for each other. Only the first limit of a job matters: at the others a waiting job holds no place.
 */
import { InvalidStepError } from '../errors/step-errors.js';
import { batchIdOf } from '../jobs/batches.js';
import type { BatchParent } from '../jobs/handler-registry.js';
import type { NewJob } from '../store/new-job.js';
import type { WaitGraph } from '../store/wait-graph.js';

/** Asks the store only if a child is ordered and the parent is itself a job of a batch. @throws InvalidStepError */
export async function refuseHeldQueues(
  graph: Pick<WaitGraph, 'queuesOfAncestors'>,
  parent: BatchParent,
  children: readonly NewJob[],
  call: string,
): Promise<void> {
  const queues = children.flatMap(({ limits }) => (limits?.order === 'none' ? [] : (limits?.turns[0] ?? [])));
  if (queues.length === 0) return;
  const refuse = (held: { readonly limit: string; readonly key: string }, whose: string): void => {
    if (!queues.some(({ limit, key }) => limit === held.limit && key === held.key)) return;
    const allowed = `another key than ${whose} at the limit "${held.limit}". In one ordered queue the two jobs would wait for each other. Change the key, or give the limit ordered: false`;
    throw new InvalidStepError(call, 'limit key of a child', held.key, allowed);
  };
  const [own] = parent.turns ?? [];
  if (own) refuse(own, "the parent's");
  if (batchIdOf(parent.id) === undefined) return;
  for (const held of await graph.queuesOfAncestors(parent.id))
    refuse(held, `that of its ancestor ${held.jobId}`);
}
