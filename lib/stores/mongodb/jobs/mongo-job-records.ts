/**
 * Implements `JobRecords` for MongoDB. The client calls this class to insert and read jobs, and to apply actions such as
 * cancel or redrive. Workers call the methods for job logs and retention.
 */
import { TravelRefusedError } from '../../../errors/store-errors.js';
import type { BatchProgress } from '../../../jobs/batches.js';
import type { WorkflowCounts } from '../../../jobs/job-filter.js';
import type {
  Canceled,
  ControlAction,
  ControlCursor,
  ControlStep,
  DiscardStep,
  EndedAnswer,
  ExecutionView,
  FailedWorkflows,
  FoundJobs,
  JobQuery,
  JobView,
  PageRequest,
  Redriven,
  WorkflowPage,
} from '../../../store/jobs/job-control.js';
import type { LogLimits, StoredLogLine } from '../../../store/jobs/job-logs.js';
import type {
  AddedTags,
  JobRecords,
  DeclaredScope,
  KeyedJob,
  TagsPurpose,
} from '../../../store/jobs/job-records.js';
import { hasStatedKey, type Inserted, type NewJob } from '../../../store/jobs/new-job.js';
import type { SpooledJob } from '../../../store/jobs/spooled-job.js';
import type { RetentionRequest, RetentionResult } from '../../../store/upkeep/upkeep.js';
import type { WatchedAnswer, WatchMarks } from '../../../store/jobs/watched-jobs.js';
import type { Database, MongoTransaction } from '../database.js';
import { appendLogs, deleteLogs, readLogs } from '../history/job-logs.js';
import { Retention } from '../history/retention.js';
import { insertJobs } from '../insert/insert-jobs.js';
import { restoredIds, restoreJobs } from '../insert/restore-jobs.js';
import { withQueues } from '../limits/queue-rules.js';
import { progressOfBatches } from '../steps/batches.js';
import { countWorkflows, failedWorkflows } from '../steps/workflows.js';
import { addTags } from './add-tags.js';
import { deleteDetails, deleteLeftovers, deleteOfTenant } from './delete-jobs.js';
import { discardedAmong, discardStep } from './discard.js';
import { cancelJob, cancelWithin, controlStep, redriveJob } from './job-actions.js';
import { VIEW } from './job-document.js';
import { allOf, controllableFilterOf, filterOf } from './job-filter.js';
import { readBounded, readExecutions, readWatched, viewsOf } from './job-views.js';
import { findIds, inSnapshot } from './scan-jobs.js';
import { declareScopes, withScopes } from '../insert/job-scopes.js';

export class MongoJobRecords implements Required<Omit<JobRecords<MongoTransaction>, 'holderOf'>> {
  readonly features = {
    errorGroups: true,
    limits: true,
    steps: true,
    started: true,
    tenants: true,
    move: true,
  };

  constructor(private readonly database: Database) {}

  insert(jobs: readonly NewJob[], transaction?: MongoTransaction): Promise<readonly Inserted[]> {
    const { database } = this;
    return database.request('app', async () => {
      // A worker cannot wait until the other shards have committed. Only a read of the written documents waits, and
      // Ratchet knows neither those documents nor their shards. So this warning is the only sign that a read may miss them.
      if (transaction && database.isSharded && jobs[0])
        database.logger.warn('SHARDS_COMMIT_LATE', { jobName: jobs[0].name });
      const scoped = jobs.some((job) => job.isScopeUnknown) ? await withScopes(database, jobs) : jobs;
      const placed = jobs.some(hasStatedKey) ? await withQueues(database, scoped) : scoped;
      return await insertJobs(database, placed, transaction?.session);
    });
  }

  restore(jobs: readonly SpooledJob[]): Promise<readonly Inserted[]> {
    const { database } = this;
    return database.request('app', async () =>
      restoreJobs(database, await withQueues(database, await withScopes(database, jobs))),
    );
  }

  restoredIds(ids: readonly string[]): Promise<ReadonlyMap<string, string>> {
    return this.database.request('app', () => restoredIds(this.database, ids));
  }

  get(id: string): Promise<JobView | undefined> {
    const { database } = this;
    return database.request('app', async () => {
      const job = await database.jobs.findOne({ _id: id.toLowerCase() }, { projection: VIEW });
      return job ? (await viewsOf(database, [job], database.now))[0] : undefined;
    });
  }

  executions(id: string, last?: number): Promise<readonly ExecutionView[]> {
    return this.database.request('app', () => readExecutions(this.database, id.toLowerCase(), last));
  }

  find(query: JobQuery, { limit, before }: PageRequest): Promise<FoundJobs> {
    const { database } = this;
    const findPage = async (cursor: string | undefined): Promise<FoundJobs> => {
      const { now } = database;
      const filter = filterOf(query, now);
      const { ids, next } = await findIds(database, { query, filter, order: -1, cursor, limit });
      if (ids.length === 0) return { jobs: [], more: false };
      const { jobs, isCut } = await readBounded(
        database.jobs.find(allOf({ _id: { $in: ids } }, filter), {
          projection: VIEW,
          sort: { _id: -1 },
          hint: '_id_',
          batchSize: limit + 1,
        }),
      );
      // All jobs of the page may have changed between the two reads.
      if (jobs.length === 0 && next !== undefined) return findPage(next);
      return { jobs: await viewsOf(database, jobs, now), more: isCut || next !== undefined };
    };
    return database.request('app', () => findPage(before));
  }

  count(query: JobQuery): Promise<number> {
    const { database } = this;
    return database.request('app', () =>
      database.jobs.countDocuments(filterOf(query, database.now), inSnapshot(database)),
    );
  }

  ended(ids: readonly string[]): Promise<EndedAnswer> {
    return this.database.request('app', async () => {
      const { ended, postponed, absent } = await readWatched(this.database, ids, new Map());
      return { ended, postponed, absent };
    });
  }

  watched(ids: readonly string[], everywhere: boolean, marks: WatchMarks): Promise<WatchedAnswer> {
    return this.database.request('app', async () => {
      const answer = await readWatched(this.database, ids, marks);
      const watched = everywhere ? answer.absent.filter((id) => marks.has(id)) : [];
      const discarded = await discardedAmong(this.database, watched);
      return { ...answer, ...(discarded.length > 0 && { discarded }) };
    });
  }

  progressOfBatches(ids: readonly string[]): Promise<readonly BatchProgress[]> {
    return this.database.request('app', () => progressOfBatches(this.database, ids));
  }

  cancel(id: string): Promise<Canceled> {
    return this.database.request('app', () => cancelJob(this.database, id.toLowerCase()));
  }

  cancelWithin(
    query: JobQuery,
    { session }: MongoTransaction,
  ): Promise<Pick<ControlStep, 'matched' | 'changed'>> {
    return this.database.request('app', () => cancelWithin(this.database, query, session));
  }

  holdersWithin(query: JobQuery, { session }: MongoTransaction): Promise<readonly KeyedJob[]> {
    const { database } = this;
    const options = { projection: { _id: 0, id: '$_id', businessKey: 1, tenant: 1, metadata: 1 }, session };
    return database.request('app', () =>
      database.jobs
        .find<KeyedJob & { metadata?: string }>(filterOf(query, database.now), options)
        .map((job): KeyedJob => (job.metadata ? { ...job, metadata: JSON.parse(job.metadata) } : job))
        .toArray(),
    );
  }

  declareScopes(scopes: readonly DeclaredScope[]): Promise<void> {
    return this.database.request('service', () => declareScopes(this.database, scopes));
  }

  removeTenant(tenant: string): Promise<number> {
    return deleteOfTenant(this.database, 'key', tenant);
  }

  redrive(id: string): Promise<Redriven> {
    return this.database.request('app', () => redriveJob(this.database, id.toLowerCase()));
  }

  control(action: ControlAction, query: JobQuery, cursor?: ControlCursor): Promise<ControlStep> {
    return this.database.request('app', () => controlStep(this.database, action, query, cursor));
  }

  countWorkflows(action: 'cancel' | 'redrive', query: JobQuery): Promise<WorkflowCounts> {
    const { database } = this;
    return database.request('app', () =>
      countWorkflows(database, action, controllableFilterOf(action, query, database.now)),
    );
  }

  failedWorkflows(query: JobQuery, page: WorkflowPage): Promise<FailedWorkflows> {
    return this.database.request('app', () => failedWorkflows(this.database, query, page));
  }

  countControllable(action: ControlAction['kind'], query: JobQuery): Promise<number> {
    const { database } = this;
    return database.request('app', () =>
      database.jobs.countDocuments(controllableFilterOf(action, query, database.now), inSnapshot(database)),
    );
  }

  async discard(query: JobQuery, cursor?: ControlCursor, signal?: AbortSignal): Promise<DiscardStep> {
    const step = await this.database.request('app', () => discardStep(this.database, query, cursor));
    if (step.next || step.failure || !query.tags?.length) return step;
    return deleteLeftovers(this.database, signal).then(
      () => step,
      (cause: unknown) => ({ ...step, failure: { cause } }),
    );
  }

  addTags(jobs: readonly AddedTags[], purpose: TagsPurpose): Promise<void> {
    return this.database.request(purpose === 'claim' ? 'service' : 'app', () =>
      addTags(this.database, jobs, purpose),
    );
  }

  appendLogs(lines: readonly StoredLogLine[], limits: LogLimits): Promise<void> {
    return this.database.request('service', () => appendLogs(this.database, lines, limits));
  }

  logs(id: string): Promise<readonly StoredLogLine[]> {
    return this.database.request('app', () => readLogs(this.database, id.toLowerCase()));
  }

  deleteLogs(ids: readonly string[]): Promise<void> {
    return this.database.request('service', () => deleteLogs(this.database, ids));
  }

  deleteSteps(ids: readonly string[]): Promise<void> {
    return this.database.request('service', () => deleteDetails(this.database, ids));
  }

  retain(request: RetentionRequest, signal?: AbortSignal): Promise<RetentionResult> {
    return new Retention(this.database, request, signal).run();
  }

  now(): Promise<Date> {
    const { database } = this;
    return database.request('app', async () => {
      await database.readClock();
      return database.now;
    });
  }

  travel(offsetMs: number): void {
    if (process.env['NODE_ENV'] === 'production') throw new TravelRefusedError();
    this.database.clock.offsetMs = offsetMs;
  }
}
