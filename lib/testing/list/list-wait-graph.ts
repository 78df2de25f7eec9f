/** `WaitGraph` for the list, by the rules of `stores/postgres/limits/postgres-wait-graph.ts`. */
import { BATCH_END } from '../../store/step-store.js';
import { type HeldQueue, type WaitGraph, type WaitLink } from '../../store/wait-graph.js';
import { type JobList } from './job-list.js';
import { type ListedJob } from './listed-job.js';

export class ListWaitGraph implements WaitGraph {
  constructor(private readonly list: JobList) {}

  queuesOfAncestors(jobId: string): Promise<HeldQueue[]> {
    const queues: HeldQueue[] = [];
    for (let job = this.#waitingParent(jobId); job; job = this.#waitingParent(job.id)) {
      const [first] = job.limits?.order === 'none' ? [] : (job.limits?.turns ?? []);
      if (first) queues.push({ jobId: job.id, limit: first.limit, key: first.key });
    }
    return Promise.resolve(queues);
  }

  linksFrom(jobIds: readonly string[]): Promise<WaitLink[]> {
    const standing = this.list.limits.standing();
    const jobs = jobIds.flatMap((id) => this.list.job(id) ?? []);
    return Promise.resolve(
      jobs.flatMap((job): WaitLink[] => {
        const head = standing.headBefore(job);
        const [turn] = job.limits?.turns ?? [];
        if (!head || !turn) return this.#linksToChildren(job);
        const { limit, key } = turn;
        const holds = head.limits?.order === 'held';
        return [
          {
            jobId: job.id,
            waitsFor: head.id,
            limit,
            ...(key && { key }),
            ...(holds && { holdsWhenPaused: holds }),
          },
          ...this.#linksToChildren(job),
        ];
      }),
    );
  }

  #waitingParent(jobId: string): ListedJob | undefined {
    const { batch, parent: claim } = this.list.job(jobId)?.job ?? {};
    const parent = claim && this.list.job(claim.id);
    const waits =
      batch &&
      parent?.isLive &&
      parent.steps.records.some(
        ({ kind, state, value }) => kind === 'batch' && state === 'open' && value?.includes(batch.id),
      );
    return waits ? parent : undefined;
  }

  #linksToChildren(parent: ListedJob): WaitLink[] {
    const { branches } = parent.steps;
    if (!parent.sleepsAt(this.list.now) || branches.some(({ signal }) => signal !== BATCH_END)) return [];
    return branches.flatMap(({ key: batchId = '' }) => {
      const isStopped = this.list.steps.batches.state(batchId)?.status === 'stopping';
      return this.list
        .all()
        .filter(
          ({ isLive, job, steps }) =>
            isLive && job.batch?.id === batchId && (!isStopped || steps.undo === 'begun'),
        )
        .map(({ id }) => ({ jobId: parent.id, waitsFor: id }));
    });
  }
}
