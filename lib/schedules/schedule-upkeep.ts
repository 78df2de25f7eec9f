/**
 * Keeps the stored schedules and their jobs in line with the live nodes. `NodeRecurring` owns `DormancyWatch`, and a
 * maintenance task runs `ScheduleSweep`. The stores mark and wake dormant schedules when the nodes change, so these classes
 * only catch what a store cannot see, such as a node of 0.4.0 on MongoDB.
 */
import { rankOf } from '../jobs/definition/priority.js';
import type { AnnotatedSchedule, ScheduleSpec } from '../jobs/definition/recurrence.js';
import { withTenant } from '../jobs/values/job-extras.js';
import { roundedDuration } from '../store/findings/words.js';
import type { RecurringParts } from './recurring-parts.js';
import { shownIds } from './schedule-registration.js';

const WHERE = 'dormancy of schedules';

type LeftJobParts = Pick<RecurringParts, 'store' | 'events' | 'messages'>;

/** Cancels the jobs that were running when their schedule was deleted, unless those jobs are still running. */
export async function cancelLeftJobs(
  { store, events, messages }: LeftJobParts,
  jobIds?: readonly string[],
): Promise<void> {
  for (const { id: jobId, name, lane, tenant, undoing } of await store.cancelLeftJobs(jobIds)) {
    if (undoing) messages.newWork(lane, rankOf('normal'), { behind: true });
    else events.emit('job_canceled', withTenant({ jobId, name, lane, running: false }, tenant));
  }
}

export interface DormancyWatchParts extends LeftJobParts, Pick<RecurringParts, 'faults'> {
  readonly annotated: readonly AnnotatedSchedule[];
}

/** Only one request is in flight at a time, and whatever happens meanwhile causes one more request. */
export class DormancyWatch {
  readonly #ownIds: ReadonlySet<string>;
  /** The jobs of schedules that have left this node without ending. */
  readonly #jobIds: string[] = [];
  #unregister: (() => void)[] = [];
  #nodeCount: number | undefined;
  #haveNodesChanged = false;
  #running: Promise<void> | undefined;

  constructor(private readonly parts: DormancyWatchParts) {
    this.#ownIds = new Set(parts.annotated.map(({ spec }) => spec.id));
  }

  start(): void {
    if (this.#unregister.length > 0) return;
    const { events } = this.parts;
    this.#unregister = [
      events.on('beat', ({ nodes }) => {
        if (nodes !== (this.#nodeCount ?? nodes)) this.nodesChanged();
        this.#nodeCount = nodes;
      }),
      events.on('rescued', () => this.nodesChanged()),
      events.on('schedule_job_requeued', ({ jobId }) => {
        this.#jobIds.push(jobId);
        this.#running ??= this.#run();
      }),
    ];
  }

  nodesChanged(): void {
    if (this.#unregister.length === 0) return;
    this.#haveNodesChanged = true;
    this.#running ??= this.#run();
  }

  /** If a due schedule turns out to be dormant, the store then refuses to fire it. Never rejects. */
  async beforeFiring(due: readonly ScheduleSpec[]): Promise<void> {
    if (due.some(({ id, origin }) => origin === 'annotation' && !this.#ownIds.has(id)))
      await this.#try(() => this.parts.store.updateDormancy());
  }

  /** Resolves when no request is in flight. */
  async stop(): Promise<void> {
    for (const unregister of this.#unregister.splice(0)) unregister();
    await this.#running;
  }

  async #run(): Promise<void> {
    do {
      const [jobIds, isAll] = [this.#jobIds.splice(0), this.#haveNodesChanged];
      this.#haveNodesChanged = false;
      if (isAll) await this.#try(() => this.parts.store.updateDormancy());
      await this.#try(() => cancelLeftJobs(this.parts, isAll ? undefined : jobIds));
    } while (this.#hasWork());
    this.#running = undefined;
  }

  #hasWork(): boolean {
    return this.#unregister.length > 0 && (this.#haveNodesChanged || this.#jobIds.length > 0);
  }

  /** A failed request is not repeated, because the next sweep does the same work. */
  async #try(request: () => Promise<void>): Promise<void> {
    const { faults } = this.parts;
    await request().then(
      () => faults.worked(WHERE),
      (error: unknown) => faults.failed(WHERE, error),
    );
  }
}

export interface ScheduleSweepParts extends Pick<RecurringParts, 'store' | 'logger'> {
  /** A `@Recurring` schedule is removed after it has been dormant for this many milliseconds. */
  readonly convergenceMs: number;
  /** How long occurrences are kept, in milliseconds. This is the retention time of the job history. */
  readonly historyMs: number;
}

/** Cleans up schedules that have long been dormant, and old occurrences. One node of the cluster runs this at a time. */
export class ScheduleSweep {
  constructor(private readonly parts: ScheduleSweepParts) {}

  async run(): Promise<void> {
    const { store, convergenceMs, logger } = this.parts;
    const removed = await store.sweep(convergenceMs);
    const [period, their] = [roundedDuration(convergenceMs), removed.length === 1 ? 'Its' : 'Their'];
    if (removed.length > 0)
      logger.warn('SCHEDULES_REMOVED', { count: removed.length, period, ids: shownIds(removed), their });
  }

  async forget(signal?: AbortSignal): Promise<void> {
    await this.parts.store.forget(this.parts.historyMs, signal);
  }
}
