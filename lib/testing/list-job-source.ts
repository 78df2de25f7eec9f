import { uuidv7 } from 'uuidv7';
import { FAILURE_SUFFIX } from '../jobs/define-job.js';
import { type HandlerRegistry } from '../jobs/handler-registry.js';
import { type StoredFailure } from '../jobs/job-failure.js';
import { isoText, jsonText } from '../jobs/json-writer.js';
import { claimOrder } from '../jobs/priority.js';
import { RECURRENCE_KEYS } from '../jobs/recurrence.js';
import {
  type ClaimedJob,
  type JobView,
  type LateOutcome,
  type NewJob,
  type ProgressReport,
  type Settlement,
} from '../store/job-store.js';
import { type ScheduleStore } from '../store/schedule-store.js';
import {
  type ClaimAnswer,
  type ClaimRequest,
  EVER,
  JobSource,
  type Others,
  type Settled,
} from './job-source.js';
import { type JobList } from './list/job-list.js';
import { LIST_NODE, type ListedJob } from './list/listed-job.js';
import { ServedLines } from './list/served-lines.js';

/** Jobs out of a list, on a clock that stands still until it is moved. */
export class ListJobSource extends JobSource {
  override readonly outages = true;
  readonly #served: ServedLines;

  constructor(
    private readonly list: JobList,
    private readonly priorityBoostMs: number,
    private readonly handlers: HandlerRegistry,
    override readonly schedules: ScheduleStore,
  ) {
    super();
    this.#served = new ServedLines(priorityBoostMs);
  }

  override claim({ lanes, handlers }: ClaimRequest): Promise<ClaimAnswer> {
    const { now } = this.list;
    const versions = new Map(handlers.map(({ name, version }) => [name, version]));
    const runnable = this.list
      .all()
      .filter(({ status, job }) => status === 'pending' && job.version <= (versions.get(job.name) ?? 0));
    const { limits } = this.list;
    const standing = limits.standing();
    this.#served.keep(runnable);
    for (const lane of lanes) {
      const due = this.#inOrder(runnable.filter(({ job }) => job.lane === lane));
      const limited = this.#served.inOrder(due, now).find((job) => standing.admits(job));
      const next = due.find((job) => !job.limits || job === limited);
      const isPassed = limited && limited.priority === next?.priority && this.#served.goesFirst(limited);
      const first = isPassed ? limited : next;
      if (!first) continue;
      this.#served.started(first, now);
      limits.countStart(first);
      return Promise.resolve({ job: first.begin(now), nextDueInMs: undefined });
    }
    const waits = runnable
      .filter(({ job }) => lanes.includes(job.lane))
      .flatMap((job) => (job.scheduledAt > now ? job.scheduledAt : (standing.freeAt(job) ?? [])))
      .map((time) => time.getTime() - now.getTime());
    return Promise.resolve({
      job: undefined,
      nextDueInMs: waits.length > 0 ? Math.min(...waits) : undefined,
    });
  }

  override settle(settlement: Settlement): Promise<Settled> {
    const job = this.list.job(settlement.id);
    if (!job?.isHeldBy(settlement.claimSeq)) return Promise.resolve('lost');
    if (settlement.progress !== undefined) job.progress = settlement.progress;
    const { outcome, steps, error = '' } = settlement;
    const isUndoOwed = outcome === 'failed' && !steps && job.steps.undo === 'owed';
    const hasUndoFailed = outcome === 'failed' && !steps && job.steps.undo === 'begun';
    if (steps === 'waits' || steps === 'canceled') this.#leave(job, steps);
    else if (isUndoOwed) this.#sendToUndo(job, error);
    else this.#apply(job, hasUndoFailed ? { ...settlement, error: `undo failed: ${error}` } : settlement);
    return Promise.resolve(isUndoOwed ? 'undoing' : 'recorded');
  }

  override keepPermits(job: ClaimedJob, forMs: number): Promise<void> {
    this.list.limits.keepPermits(job, forMs);
    return Promise.resolve();
  }

  override async releasePermits(job: ClaimedJob): Promise<void> {
    await this.list.limits.releasePermits([job]);
  }

  override holdLimit(name: string, key: string, forMs: number): Promise<void> {
    return this.list.limits.hold(name, key, forMs);
  }

  override report({ id, claimSeq, value }: ProgressReport): Promise<void> {
    const job = this.list.job(id);
    if (job?.isHeldBy(claimSeq)) job.progress = value;
    return Promise.resolve();
  }

  override late({ jobId, claimSeq, outcome, error }: LateOutcome): Promise<void> {
    const executions = this.list.job(jobId)?.executions ?? [];
    const index = executions.findIndex((one) => one.claimSeq === claimSeq && CUT_OFF.has(one.outcome));
    const closed = executions[index];
    if (closed && closed.lateAt === undefined) {
      executions[index] = { ...closed, lateOutcome: outcome, lateError: error, lateAt: this.list.now };
    }
    return Promise.resolve();
  }

  override jobs(): Promise<readonly JobView[]> {
    return Promise.resolve(this.list.views(this.list.all()));
  }

  override others(): Promise<Others> {
    return Promise.resolve({ takers: new Map(), found: [] });
  }

  override holdSchedules(): Promise<void> {
    return Promise.resolve();
  }

  override clear(): Promise<void> {
    this.list.clear();
    return Promise.resolve();
  }

  override firesFrom(): Date {
    return EVER;
  }

  /** The list of schedules has the annotated ones by itself. */
  override register(): Promise<void> {
    return Promise.resolve();
  }

  override async enqueue(job: NewJob): Promise<void> {
    await this.list.submit(Promise.resolve(job));
  }

  override now(): Promise<Date> {
    return Promise.resolve(this.list.now);
  }

  override until(date: Date): Promise<number> {
    return Promise.resolve(date.getTime() - this.list.now.getTime());
  }

  /** The clock is the list's own, and the tester moves that. */
  override travel(): Promise<void> {
    return Promise.resolve();
  }

  override close(): Promise<void> {
    return Promise.resolve();
  }

  /** Those that are due, first in claim order first. */
  #inOrder(jobs: readonly ListedJob[]): ListedJob[] {
    const nowMs = this.list.now.getTime();
    const level = ({ priority, scheduledAt }: ListedJob): number =>
      claimOrder(priority, nowMs - scheduledAt.getTime(), this.priorityBoostMs);
    return jobs
      .filter(({ scheduledAt }) => scheduledAt.getTime() <= nowMs)
      .sort(
        (one, other) => level(other) - level(one) || one.scheduledAt.getTime() - other.scheduledAt.getTime(),
      );
  }

  #leave(job: ListedJob, how: 'waits' | 'canceled'): void {
    const { now } = this.list;
    job.close(how === 'waits' ? 'waited' : 'undone', undefined, now);
    job.outageSince = undefined;
    if (how === 'waits') job.leaveAtWait(now);
    else job.end('canceled', now);
  }

  #sendToUndo(job: ListedJob, error: string): void {
    const { now } = this.list;
    job.close('failed', error, now);
    job.error = error;
    job.beginUndo({ error }, now);
  }

  #apply(job: ListedJob, { outcome, result, error, delayMs, drop, outage, limits }: Settlement): void {
    const { now } = this.list;
    if (limits) {
      // No handler was called, so the claim counts as no execution.
      job.limits = limits;
      job.begun -= 1;
    } else job.close(outcome, error, now);
    if (outage) {
      job.outageSince ??= now;
      job.error = error;
    } else if (outcome !== 'released') job.outageSince = undefined;
    switch (outcome) {
      case 'succeeded':
        if (drop) return this.list.remove(job.id);
        job.end('succeeded', now);
        job.result = result;
        job.error = undefined;
        return;
      case 'failed':
        job.end('failed', now);
        job.failures += 1;
        job.error = error;
        this.#tellFailure(job);
        return;
      case 'retried':
        job.failures += 1;
        job.error = error;
        break;
      case 'released':
        job.claimSeq += 1;
        break;
      case 'snoozed':
    }
    job.giveBack();
    if (delayMs !== undefined) job.scheduledAt = new Date(now.getTime() + delayMs);
  }

  /** As the statement does that moves a job to the dead letter. */
  #tellFailure(job: ListedJob): void {
    const handler = this.handlers.find(job.job.name + FAILURE_SUFFIX);
    if (handler?.failureOf) this.list.spawn(failureJob(job, handler.definition));
  }
}

/** Ends that leave the body running: it may still say something, once. */
const CUT_OFF = new Set<string>(['released', 'canceled']);

/** The job that a statement inserts when it moves a job to the dead letter: `definition` is its failure handler's. */
function failureJob(failed: ListedJob, definition: { name: string; lane: string }): NewJob {
  const { job, id, priority } = failed;
  const metadata: unknown = job.metadata === undefined ? null : JSON.parse(job.metadata);
  const own = withoutOccurrence(metadata);
  const failure: StoredFailure = {
    payload: JSON.parse(job.payload),
    error: failed.error ?? '',
    job: {
      id,
      name: job.name,
      version: job.version,
      lane: job.lane,
      priority,
      node: LIST_NODE,
      createdAt: isoText(failed.createdAt),
      failedAt: isoText(failed.endedAt ?? failed.createdAt),
      executions: failed.begun,
      failures: failed.failures,
      crashes: 0,
      businessKey: job.businessKey ?? null,
      tags: job.tags.length === 0 ? null : job.tags,
      metadata,
    },
  };
  return {
    id: uuidv7(),
    name: definition.name,
    version: 1,
    lane: definition.lane,
    priority,
    payload: jsonText(failure),
    delayMs: 0,
    tags: [],
    metadata: own,
    trace: job.trace,
    parent: { id, claimSeq: String(failed.claimSeq) },
  };
}

/** As JSON text. The failure handler's job is no occurrence, and must not keep the next one from running. */
function withoutOccurrence(metadata: unknown): string | undefined {
  if (typeof metadata !== 'object' || metadata === null) return undefined;
  const keys: readonly string[] = Object.values(RECURRENCE_KEYS);
  const left = Object.entries(metadata).filter(([key]) => !keys.includes(key));
  return left.length === 0 ? undefined : jsonText(Object.fromEntries(left));
}
