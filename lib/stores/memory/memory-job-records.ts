/**
 * Implements `JobRecords` for the memory store. The client calls this class to insert and read jobs, and to apply
 * actions such as cancel or redrive. Workers call the methods for job logs and retention.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { type BatchProgress, childId, MAX_BATCH_JOBS } from '../../jobs/definition/batches.js';
import type { WorkflowCounts } from '../../jobs/job-filter.js';
import { ACTS_ON } from '../../jobs/job-status.js';
import type {
  Canceled,
  ControlAction,
  ControlCursor,
  ControlStep,
  DiscardStep,
  EndedAnswer,
  ExecutionView,
  FailedInBatch,
  FailedWorkflows,
  FoundJobs,
  JobQuery,
  JobView,
  PageRequest,
  Redriven,
  WorkflowAction,
  WorkflowPage,
} from '../../store/jobs/job-control.js';
import type { LogLimits, StoredLogLine } from '../../store/jobs/job-logs.js';
import type { AddedTags, ClaimPins, JobRecords, DeclaredScope } from '../../store/jobs/job-records.js';
import type { Inserted, NewJob } from '../../store/jobs/new-job.js';
import { isControllable } from '../../store/rules/actions.js';
import { canceledOf, endedJobOf } from '../../store/rules/views.js';
import { RECEIPT_PREFIX, type SpooledJob } from '../../store/jobs/spooled-job.js';
import type { RetentionRequest, RetentionResult } from '../../store/upkeep/upkeep.js';
import { type WatchedAnswer, type WatchMarks, withFoundStates } from '../../store/jobs/watched-jobs.js';
import { withInheritedTags, withPins } from '../../jobs/values/job-extras.js';
import { combineTags } from '../../jobs/definition/job-tags.js';
import { discardJobs, keptByDiscard } from './discard.js';
import { actOn, insertJobs, restoreJobs } from './job-actions.js';
import { matches, matchingJobs } from './job-queries.js';
import type { JobTable } from './job-table.js';
import type { MemoryJob } from './memory-job.js';
import { type MemorySession, viewOf } from './memory-session.js';
import { retain } from './retention.js';
import { countWorkflows, failedWorkflows, isLeftOut, isSuperseded } from './steps/workflows.js';
import { isProduction } from '../../support/input/environment.js';

/**
 * The maximum number of jobs that one call of `control` changes. This cap does not apply to a redrive or to a query by
 * ids.
 */
const MAX_CHUNK_JOBS = 500;

export class MemoryJobRecords implements JobRecords {
  readonly #jobs: JobTable;

  constructor(private readonly session: MemorySession) {
    this.#jobs = session.data.jobs;
  }

  insert(jobs: readonly NewJob[]): Promise<readonly Inserted[]> {
    return this.session.run((now) => insertJobs(this.session.data, jobs, now));
  }

  restore(jobs: readonly SpooledJob[]): Promise<readonly Inserted[]> {
    return this.session.run((now) => restoreJobs(this.session.data, jobs, now));
  }

  async restoredIds(ids: readonly string[]): Promise<ReadonlyMap<string, string>> {
    const pairOf = (id: string): [string, string][] => {
      const receipt = this.#jobs.idempotencyKeys.get(RECEIPT_PREFIX + id);
      return receipt ? [[id, receipt.id]] : [];
    };
    return new Map(await this.session.run(() => ids.flatMap(pairOf)));
  }

  /** Returns what `insert` would return, but stores nothing. The test kit calls this inside a mock transaction. */
  tryInsert(jobs: readonly NewJob[]): Promise<readonly Inserted[]> {
    return this.session.run((now) => insertJobs(this.session.data, jobs, now, true));
  }

  get(id: string): Promise<JobView | undefined> {
    return this.session.run((now) => {
      const job = this.#jobs.get(id);
      return job && viewOf(this.session.data, job, now);
    });
  }

  executions(id: string): Promise<readonly ExecutionView[]> {
    return this.session.run(() => this.#jobs.get(id)?.executionViews() ?? []);
  }

  find(query: JobQuery, { limit, before }: PageRequest): Promise<FoundJobs> {
    return this.session.run((now) => {
      const jobs: JobView[] = [];
      for (const job of matchingJobs(this.#jobs, query, now, before)) {
        if (jobs.length === limit) return { jobs, more: true };
        jobs.push(viewOf(this.session.data, job, now));
      }
      return { jobs, more: false };
    });
  }

  count(query: JobQuery): Promise<number> {
    return this.session.run((now) => [...matchingJobs(this.#jobs, query, now)].length);
  }

  ended(ids: readonly string[]): Promise<EndedAnswer> {
    return this.session.run(() => ({
      ended: ids.flatMap((id) => {
        const job = this.#jobs.get(id);
        return job && !job.isLive ? endedJobOf(job.id, job.job.name, job.state) : [];
      }),
      absent: ids.filter((id) => !this.#jobs.get(id)),
      postponed: [],
    }));
  }

  async watched(ids: readonly string[], _everywhere: boolean, marks: WatchMarks): Promise<WatchedAnswer> {
    const answer = await withFoundStates(this, await this.ended(ids), marks);
    const live = answer.live.map((job) => {
      const steps = this.#jobs.get(job.id)?.steps;
      if (!steps) return job;
      const openBatchIds = this.session.data.batches.openIdsOf(job.id);
      return { ...job, openRecords: steps.openRecords, ...(openBatchIds.length > 0 && { openBatchIds }) };
    });
    const discarded = answer.absent.filter((id) => this.session.data.discardedAt.has(id));
    return { ...answer, live, ...(discarded.length > 0 && { discarded }) };
  }

  progressOfBatches(ids: readonly string[]): Promise<readonly BatchProgress[]> {
    return this.session.run(() => ids.flatMap((id) => this.session.data.batches.progress(id) ?? []));
  }

  cancel(id: string): Promise<Canceled> {
    return this.session.run((now): Canceled => {
      const job = this.#jobs.get(id);
      if (!job) return { outcome: 'not_found' };
      const { node } = job.state;
      const changed = actOn(this.session.data, job, { kind: 'cancel' }, now);
      if (!changed) return { outcome: 'ended', status: job.statusAt(now) };
      return canceledOf(changed, node);
    });
  }

  redrive(id: string): Promise<Redriven> {
    return this.session.run((now): Redriven => {
      const job = this.#jobs.get(id);
      if (!job) return { outcome: 'not_found' };
      if (job.state.status !== 'failed') return { outcome: 'not_failed', status: job.statusAt(now) };
      const { businessKey = '' } = job.job;
      return actOn(this.session.data, job, { kind: 'redrive' }, now)
        ? {
            outcome: 'redriven',
            lane: job.state.lane,
            priority: job.priority,
            ...(job.state.limits && { limited: true }),
          }
        : { outcome: 'held', holder: this.#jobs.holderOf(businessKey, job)?.id, businessKey };
    });
  }

  control(action: ControlAction, query: JobQuery, cursor?: ControlCursor): Promise<ControlStep> {
    return this.session.run((now) => {
      // A redrive handles all jobs in one call, so that no parent can run again before its failed children are
      // redriven.
      const { matched, next } =
        query.ids || action.kind === 'redrive'
          ? { matched: this.#controllable(action.kind, query, now), next: undefined }
          : this.#nextChunk(action.kind, query, cursor, now);
      const taken = matched.filter((job) => action.kind !== 'redrive' || !isLeftOut(this.session.data, job));
      const superseded =
        matched.length - taken.length && matched.filter((job) => isSuperseded(this.session.data, job)).length;
      const changed = taken.flatMap((job) => actOn(this.session.data, job, action, now) ?? []);
      const leftOut = matched.length - (action.kind === 'reschedule' ? changed : taken).length;
      return {
        matched: matched.length,
        changed,
        next,
        ...(leftOut > 0 && { leftOut }),
        ...(superseded > 0 && { superseded }),
      };
    });
  }

  discard(query: JobQuery): Promise<DiscardStep> {
    return this.session.run((now) => discardJobs(this.session.data, query, now));
  }

  addTags(added: readonly AddedTags[]): Promise<void> {
    return this.session.run(() => {
      for (const { id, tags } of added) {
        const job = this.#jobs.get(id)?.job;
        if (job)
          Object.assign(job, {
            tags: combineTags(job.tags, tags).tags,
            metadata: withInheritedTags(job.metadata, tags),
          });
      }
    });
  }

  pinPayloads(pinned: readonly ClaimPins[]): Promise<readonly ClaimPins[]> {
    return this.session.run(() =>
      pinned.filter((claim) => {
        const job = this.#jobs.held(claim)?.job;
        return job && Object.assign(job, { metadata: withPins(job.metadata, claim.pins) });
      }),
    );
  }

  declareScopes(scopes: readonly DeclaredScope[]): Promise<void> {
    return this.session.run(() => scopes.forEach((scope) => this.#jobs.scopes.set(scope.name, { ...scope })));
  }

  removeTenant(tenant: string): Promise<number> {
    const keys = this.#jobs.idempotencyKeys;
    this.#jobs.tenants.delete(tenant);
    return this.session.run(
      () => [...keys].filter(([key, row]) => row.tenant === tenant && keys.delete(key)).length,
    );
  }

  countControllable(action: ControlAction['kind'], query: JobQuery): Promise<number> {
    return this.session.run((now) => this.#controllable(action, query, now).length);
  }

  countWorkflows(action: WorkflowAction, query: JobQuery): Promise<WorkflowCounts> {
    return this.session.run((now) =>
      countWorkflows(this.session.data, action, this.#controllable(action, query, now), now),
    );
  }

  leftOutAmong(action: 'redrive' | 'discard', ids: readonly string[]): Promise<readonly string[]> {
    const { data } = this.session;
    return this.session.run((now) =>
      action === 'discard'
        ? keptByDiscard(data, ids)
        : this.#controllable(action, { ids }, now).flatMap((job) => (isLeftOut(data, job) ? job.id : [])),
    );
  }

  failedWorkflows(query: JobQuery, page: WorkflowPage): Promise<FailedWorkflows> {
    return this.session.run((now) =>
      failedWorkflows(this.session.data, this.#controllable('redrive', query, now), page),
    );
  }

  failedInBatches(
    batchIds: readonly string[],
    maxIds: number,
    tenant?: string,
  ): Promise<readonly FailedInBatch[]> {
    return this.session.run((now) =>
      batchIds.flatMap((batchId) => {
        const ids = this.#controllable('redrive', { batchId, tenant }, now).map(({ id }) => id);
        return ids.length > 0 ? { batchId, count: ids.length, ...(ids.length <= maxIds && { ids }) } : [];
      }),
    );
  }

  appendLogs(lines: readonly StoredLogLine[], limits: LogLimits): Promise<void> {
    return this.session.run(() => {
      for (const line of lines) this.#jobs.get(line.jobId)?.addLogLine(line, limits);
    });
  }

  logs(id: string): Promise<readonly StoredLogLine[]> {
    return this.session.run(
      () => this.#jobs.get(id)?.log?.lines.map((line) => ({ ...line, at: new Date(line.at) })) ?? [],
    );
  }

  deleteLogs(ids: readonly string[]): Promise<void> {
    return this.session.run(() => {
      for (const job of ids.flatMap((id) => this.#jobs.get(id) ?? [])) job.log = undefined;
    });
  }

  /** Does nothing, because this store deletes step records together with their job. */
  deleteSteps(): Promise<void> {
    return Promise.resolve();
  }

  retain(request: RetentionRequest): Promise<RetentionResult> {
    return this.session.run((now) => retain(this.session.data, request, now));
  }

  now(): Promise<Date> {
    return this.session.run((now) => now);
  }

  travel(offsetMs: number): void {
    if (isProduction()) throw ratchetError('TRAVEL_REFUSED');
    this.session.offsetMs = offsetMs;
  }

  /**
   * Returns the next chunk of jobs for a bulk action, with the cursor for the following chunk. `asOf` is the highest
   * job id at the start of the action. Newer jobs are skipped, so that the action finishes even while jobs keep
   * arriving.
   */
  #nextChunk(action: ControlAction['kind'], query: JobQuery, cursor: ControlCursor | undefined, now: Date) {
    const { live } = this.#jobs;
    const { batchId } = query;
    const { after, asOf } = cursor ?? {
      after: batchId ?? '',
      asOf: batchId ? childId(batchId, MAX_BATCH_JOBS - 1) : (live.last?.id ?? ''),
    };
    const matched: MemoryJob[] = [];
    for (const job of live.from(({ id }) => id > after)) {
      if (job.id > asOf) break;
      if (isControllable(job.state, action) && matches(job, query, now)) matched.push(job);
      if (matched.length === MAX_CHUNK_JOBS) return { matched, next: { after: job.id, asOf } };
    }
    return { matched, next: undefined };
  }

  /**
   * Returns the matching jobs that the action can change, oldest first. If two failed jobs have the same business key,
   * this order makes sure that the older job is redriven.
   */
  #controllable(action: ControlAction['kind'], query: JobQuery, now: Date): MemoryJob[] {
    const found = matchingJobs(this.#jobs, { ...query, statuses: query.statuses ?? ACTS_ON[action] }, now);
    return [...found].filter(({ state }) => isControllable(state, action)).reverse();
  }
}
