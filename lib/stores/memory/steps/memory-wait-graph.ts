/**
 * Implements `WaitGraph` for the memory store. The graph shows which jobs wait for which other jobs, through batches
 * and ordered queues. `ctx.all` reads the graph to prevent deadlocks, and `explain` and `diagnose` report deadlocks.
 */
import { isAtWait } from '../../../store/rules/job-state.js';
import { openBatchesOf } from '../../../store/rules/workflows.js';
import { BATCH_END } from '../../../store/steps/step-store.js';
import {
  type HeldQueue,
  linkToHead,
  type WaitGraph,
  type WaitLink,
} from '../../../store/steps/wait-graph.js';
import type { MemoryJob } from '../memory-job.js';
import type { MemorySession } from '../memory-session.js';
import { recordsOf } from './workflows.js';

export class MemoryWaitGraph implements WaitGraph {
  constructor(private readonly session: MemorySession) {}

  queuesOfAncestors(jobId: string): Promise<HeldQueue[]> {
    return this.session.run(() => {
      const queues: HeldQueue[] = [];
      for (let job = this.#waitingParent(jobId); job; job = this.#waitingParent(job.id)) {
        const { turns: [first] = [], order } = job.state.limits ?? {};
        if (first && order !== 'none') queues.push({ jobId: job.id, limit: first.limit, key: first.key });
      }
      return queues;
    });
  }

  linksFrom(jobIds: readonly string[]): Promise<WaitLink[]> {
    return this.session.run((now) =>
      jobIds
        .flatMap((id) => this.session.data.jobs.get(id) ?? [])
        .flatMap((job) => [...this.#linkToHead(job, now), ...this.#linksToChildren(job, now)]),
    );
  }

  #waitingParent(jobId: string): MemoryJob | undefined {
    const { jobs, batches } = this.session.data;
    const batch = batches.byId.get(jobs.get(jobId)?.job.batch?.id ?? '')?.state;
    const parent = batch && !batch.end ? jobs.get(batch.parentId ?? '') : undefined;
    return batch && parent?.isLive && openBatchesOf(recordsOf(parent)).includes(batch.id)
      ? parent
      : undefined;
  }

  /**
   * Returns a link that says that the job waits for the first job of its ordered queue. Returns the link only if that
   * first job waits for nothing but its children. Any other first job will eventually end, and cannot cause a deadlock.
   */
  #linkToHead(job: MemoryJob, now: Date): WaitLink[] {
    const { limits } = this.session.data;
    const head = limits.queues.of(job)?.jobs.first?.job;
    const [permit] = job.state.limits?.turns ?? [];
    if (!head || !permit || head === job || job.state.status !== 'pending') return [];
    if (job.state.limits?.order === 'none' || !limits.isStrict(permit) || !awaitsOnlyChildren(head, now))
      return [];
    return [linkToHead(job.id, permit, head.id, head.state.limits?.order === 'held')];
  }

  /**
   * Returns the links from a parent job to those children that could be part of a deadlock. The children of a stopped
   * batch are being canceled. Such a child counts only if it must wait for a limit before it can run its compensations.
   */
  #linksToChildren(parent: MemoryJob, now: Date): WaitLink[] {
    const { batches } = this.session.data;
    if (!awaitsOnlyChildren(parent, now)) return [];
    return (parent.steps?.branches ?? [])
      .flatMap(({ key: id = '' }) =>
        [...batches.jobsOf(id, 'live')].filter(
          ({ state }) => !batches.byId.get(id)?.state.isStopped || state.undo === 'begun',
        ),
      )
      .filter((child) => awaitsOnlyChildren(child, now) || this.#linkToHead(child, now).length > 0)
      .map(({ id }) => ({ jobId: parent.id, waitsFor: id }));
  }
}

function awaitsOnlyChildren({ state, steps }: MemoryJob, now: Date): boolean {
  return isAtWait(state, now) && !!steps?.branches.every(({ signal }) => signal === BATCH_END);
}
