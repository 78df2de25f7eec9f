import { createHash } from 'node:crypto';
import { performance } from 'node:perf_hooks';
import { type Accepted, accepted } from '../../client/intake/gathering.js';
import { announce } from '../../client/intake/intake.js';
import { type Buffered } from '../../client/intake/save-buffer.js';
import { batchIdOf } from '../../jobs/batches.js';
import { ERROR_GROUP } from '../../jobs/error-group.js';
import { type HandlerRegistry } from '../../jobs/handler-registry.js';
import { type WorkflowCounts } from '../../jobs/job-filter.js';
import { ACTS_ON } from '../../jobs/job-status.js';
import { type EngineEvents } from '../../events/engine-events.js';
import { signalsFromMs } from '../../stores/postgres/insert/insert-jobs.js';
import {
  type Canceled,
  type ControlAction,
  type ControlledJob,
  type ControlStep,
  type EndedAnswer,
  type EndedJob,
  type ExecutionView,
  type FoundJobs,
  type Inserted,
  type JobQuery,
  type JobView,
  type LogLimits,
  type NewJob,
  type PageRequest,
  type Redriven,
  type StoredLogLine,
  type TimeRange,
} from '../../store/job-store.js';
import { waitingAtStep } from '../../store/waiting-for.js';
import { type WatchedAnswer, type WatchMarks, withFoundStates } from '../../store/watched-jobs.js';
import { type Clock } from '../../support/timing/clock.js';
import { LimitList } from './limit-list.js';
import { type LimitStanding } from './limit-standing.js';
import { ListedJob } from './listed-job.js';
import { StepList } from './step-list.js';
import { WorkflowList } from './workflow-list.js';

/**
 * The jobs of an application under test without a database: it stands in for the scheduler's intake and store. It keeps
 * the engine's guarantees as far as one process can see them; `test/testing/` runs one table of
 * behaviour against this list and against PostgreSQL.
 *
 * It implements no port: nothing else of the engine runs on it.
 */
export class JobList {
  readonly features = { errorGroups: true, limits: true, steps: true };
  readonly limits: LimitList;
  readonly steps: StepList = new StepList(this);
  readonly #workflows: WorkflowList = new WorkflowList(this);
  /** The monotonic time of each signal. The virtual clock stands still, so it cannot say what came first. */
  readonly #signalTimesMs: number[] = [];
  readonly #jobs = new Map<string, ListedJob>();
  readonly #keys = new Map<string, { readonly id: string; readonly expiresAtMs: number }>();

  constructor(
    private readonly clock: Clock,
    private readonly events: EngineEvents,
    handlers: HandlerRegistry,
  ) {
    this.limits = new LimitList(this, handlers);
  }

  get now(): Date {
    return this.clock.now();
  }

  /** In the order of the calls. */
  all(): ListedJob[] {
    return [...this.#jobs.values()].sort((one, other) => (one.id < other.id ? -1 : 1));
  }

  job(id: string): ListedJob | undefined {
    return this.#jobs.get(id);
  }

  /** Each with what it waits for. */
  views(jobs: readonly ListedJob[]): JobView[] {
    const { now } = this;
    let standing: LimitStanding | undefined;
    return jobs.map((job) => {
      if (job.statusAt(now) !== 'waiting') return job.view(now);
      if (job.sleepsAt(now)) return job.view(now, waitingAtStep(job.steps.branches));
      return job.view(now, (standing ??= this.limits.standing()).waitingFor(job));
    });
  }

  /** `history: 'drop'`: as if it had never been. */
  remove(id: string): void {
    this.#jobs.delete(id);
  }

  clear(): void {
    this.#jobs.clear();
    this.#keys.clear();
    this.limits.forget();
    this.steps.clear();
    this.#workflows.clear();
    this.#signalTimesMs.length = 0;
  }

  /** Asks no keys: for a job that nobody enqueued, or one that was judged. */
  spawn(job: NewJob): void {
    const fromMs = signalsFromMs(job) ?? Infinity;
    const times = this.#signalTimesMs;
    const sinceCall = times.length - 1 - times.findLastIndex((atMs) => atMs <= fromMs);
    this.#jobs.set(job.id, new ListedJob(job, this.now, this.steps.signalsSent - sinceCall));
  }

  async submit(making: Promise<NewJob>): Promise<Accepted> {
    const jobs = making.then((job) => [job]);
    const [inserted] = await this.submitMany(jobs);
    if (!inserted) throw new TypeError('One job gives one answer');
    return inserted;
  }

  /** Recorded at once, whatever transaction the call names: in a unit test that is a stand-in. */
  async submitMany(making: Promise<readonly NewJob[]>): Promise<readonly Accepted[]> {
    const jobs = await making;
    const inserted = this.#insert(jobs);
    announce(this.events, jobs, inserted, this.now.getTime());
    return accepted(jobs, inserted);
  }

  /** Saved at once: there is nothing to wait for. */
  async submitBuffered(making: Promise<readonly NewJob[]>): Promise<Buffered> {
    await this.submitMany(making);
    return { saved: Promise.resolve() };
  }

  /** For signals and batches: at once too, whatever transaction the call names. */
  within<T>(
    _transaction: unknown,
    work: (inside: undefined) => Promise<T>,
    afterCommit?: () => void,
  ): Promise<T> {
    return work(undefined).finally(() => {
      while (this.#signalTimesMs.length < this.steps.signalsSent) this.#signalTimesMs.push(performance.now());
      afterCommit?.();
    });
  }

  /** The `transaction` option of the module is refused. */
  inTransaction(): boolean {
    return false;
  }

  get(id: string): Promise<JobView | undefined> {
    const job = this.#jobs.get(normal(id));
    return Promise.resolve(job && this.views([job])[0]);
  }

  ended(ids: readonly string[]): Promise<EndedAnswer> {
    const jobs = ids.map((id) => this.#jobs.get(id));
    return Promise.resolve({
      ended: jobs.flatMap((job) => (job && !job.isLive ? [endedJob(job.view(this.now))] : [])),
      absent: ids.filter((id) => !this.#jobs.has(id)),
      postponed: [],
    });
  }

  async watched(ids: readonly string[], _everywhere: boolean, marks: WatchMarks): Promise<WatchedAnswer> {
    return withFoundStates(this, await this.ended(ids), marks);
  }

  executions(id: string): Promise<readonly ExecutionView[]> {
    return Promise.resolve(this.#jobs.get(normal(id))?.allExecutions() ?? []);
  }

  appendLogs(lines: readonly StoredLogLine[], { logLines, logBytes }: LogLimits): Promise<void> {
    for (const line of lines) this.#jobs.get(line.jobId)?.log.add(line, logLines, logBytes);
    return Promise.resolve();
  }

  logs(id: string): Promise<readonly StoredLogLine[]> {
    return Promise.resolve(this.#jobs.get(id)?.log.lines ?? []);
  }

  /** They went with their jobs. */
  deleteLogs(): Promise<void> {
    return Promise.resolve();
  }

  /** Likewise. */
  deleteSteps(): Promise<void> {
    return Promise.resolve();
  }

  cancel(id: string): Promise<Canceled> {
    const job = this.#jobs.get(normal(id));
    if (!job) return Promise.resolve({ outcome: 'not_found' });
    if (!job.isLive) return Promise.resolve({ outcome: 'ended', status: job.status });
    if (job.steps.undo === 'begun') return Promise.resolve({ outcome: 'ended', status: job.status });
    const { lane, name } = job.job;
    const canceled = { lane, name, ...(job.steps.undo && { undoing: true as const }) };
    if (job.status !== 'running') {
      this.#cancel(job);
      return Promise.resolve({ outcome: 'canceled', ...canceled });
    }
    const claimSeq = String(job.claimSeq);
    job.close('canceled', undefined, this.now);
    job.claimSeq += 1;
    this.#cancel(job);
    return Promise.resolve({ outcome: 'canceled_running', ...canceled, claimSeq, node: undefined });
  }

  redrive(id: string): Promise<Redriven> {
    const job = this.#jobs.get(normal(id));
    if (!job) return Promise.resolve({ outcome: 'not_found' });
    if (job.status !== 'failed')
      return Promise.resolve({ outcome: 'not_failed', status: job.statusAt(this.now) });
    const { businessKey, lane, priority } = job.job;
    const holder = businessKey === undefined ? undefined : this.keyHolder(businessKey);
    if (businessKey !== undefined && holder) {
      return Promise.resolve({ outcome: 'held', holder: holder.id, businessKey });
    }
    job.status = 'pending';
    job.scheduledAt = this.now;
    job.claimSeq += 1;
    job.failures = 0;
    job.begunAt = undefined;
    job.endedAt = undefined;
    this.#workflows.noteRedrive(job);
    job.steps.redriven(this.now);
    if (job.job.batch) this.steps.batches.reopen(job.job.batch.id);
    return Promise.resolve({ outcome: 'redriven', lane, priority });
  }

  /** There is one process, and nothing is ever locked. */
  holderOf(): Promise<undefined> {
    return Promise.resolve(undefined);
  }

  find(query: JobQuery, { limit, before }: PageRequest): Promise<FoundJobs> {
    const found = this.#matching(query)
      .filter(({ id }) => before === undefined || id < before)
      .reverse();
    const jobs = this.views(found.slice(0, limit));
    return Promise.resolve({ jobs, more: found.length > jobs.length });
  }

  count(query: JobQuery): Promise<number> {
    return Promise.resolve(this.#matching(query).length);
  }

  countControllable(action: ControlAction['kind'], query: JobQuery): Promise<number> {
    return Promise.resolve(this.#matching(query).filter((job) => isControllable(job, action)).length);
  }

  countWorkflows(action: 'cancel' | 'redrive', query: JobQuery): Promise<WorkflowCounts> {
    const matched = this.#matching(query).filter((job) => isControllable(job, action));
    return Promise.resolve(this.#workflows.count(action, matched));
  }

  /** All in one step: nothing else happens meanwhile. */
  async control(action: ControlAction, query: JobQuery): Promise<ControlStep> {
    const matched = this.#matching(query).filter((job) => isControllable(job, action.kind));
    const changed: ControlledJob[] = [];
    const taken = matched.filter((job) => action.kind !== 'redrive' || !this.#workflows.isLeftOut(job));
    const leftOut = matched.length - taken.length;
    for (const job of taken) {
      const ran = job.status === 'running' ? String(job.claimSeq) : undefined;
      if (!(await this.#change(job, action))) continue;
      const { name, lane, priority } = job.job;
      changed.push({
        id: job.id,
        name,
        lane,
        priority,
        claimSeq: ran,
        ...(action.kind === 'cancel' && job.isLive && { undoing: true }),
      });
    }
    return { matched: matched.length, changed, next: undefined, ...(leftOut > 0 && { leftOut }) };
  }

  #matching(query: JobQuery): ListedJob[] {
    return this.all().filter((job) => matches(job.view(this.now), query) && isUnder(job, query));
  }

  async #change(job: ListedJob, action: ControlAction): Promise<boolean> {
    switch (action.kind) {
      case 'cancel':
        if (action.abandon) job.steps.undo = undefined;
        return (await this.cancel(job.id)).outcome !== 'ended';
      case 'redrive':
        return (await this.redrive(job.id)).outcome === 'redriven';
      case 'pause':
        if (job.status === 'running') job.pauseRequested = true;
        else job.status = 'paused';
        return true;
      case 'resume':
        if (job.status === 'running') job.pauseRequested = false;
        else job.status = 'pending';
        return true;
      case 'reschedule':
        job.scheduledAt = action.runAt ?? new Date(this.now.getTime() + action.delayMs);
        job.steps.moveRetries(job.scheduledAt);
        return true;
    }
  }

  #insert(jobs: readonly NewJob[]): readonly Inserted[] {
    if (jobs.some((job) => job.parent && !this.#jobs.get(job.parent.id)?.isHeldBy(job.parent.claimSeq))) {
      return jobs.map(() => ({ outcome: 'fenced' }));
    }
    const batch = jobs[0]?.batch;
    if (batch && !this.steps.batches.takePlaces(batch.id, batch.index, jobs.length)) {
      return jobs.map(() => ({ outcome: 'fenced' }));
    }
    const nowMs = this.now.getTime();
    const verdicts = judge(jobs, {
      holderOf: (key) => this.keyHolder(key),
      ownerOf: (key) => {
        const entry = this.#keys.get(key);
        return entry && entry.expiresAtMs > nowMs ? entry.id : undefined;
      },
    });
    if (!verdicts.some(({ outcome }) => outcome === 'held')) {
      jobs.forEach((job, index) => this.#enter(job, verdicts[index]));
    }
    return verdicts;
  }

  #enter(job: NewJob, verdict: Inserted | undefined): void {
    if (!verdict || !('id' in verdict)) return;
    const { now } = this;
    const key = job.idempotencyKey;
    const known = key && this.#keys.get(key.key);
    if (key && !(known && known.expiresAtMs > now.getTime())) {
      this.#keys.set(key.key, { id: verdict.id, expiresAtMs: now.getTime() + key.expiresInMs });
    }
    if (verdict.outcome !== 'created') return;
    const replaced = verdict.replaced === undefined ? undefined : this.#jobs.get(verdict.replaced);
    if (replaced) {
      this.#cancel(replaced);
      replaced.error = `superseded by ${job.id}`;
    }
    this.spawn(job);
  }

  keyHolder(businessKey: string): KeyHolder | undefined {
    for (const job of this.#jobs.values()) {
      if (job.isLive && job.job.businessKey === businessKey) {
        // One that is owed an undo can no more be replaced than one that runs.
        return { id: job.id, running: job.status === 'running' || job.steps.undo !== undefined };
      }
    }
    return undefined;
  }

  #cancel(job: ListedJob): void {
    if (!job.steps.undo) return job.end('canceled', this.now);
    job.pauseRequested = false;
    job.beginUndo({ canceled: true }, this.now);
  }
}

/** PostgreSQL takes the digits of a UUID in either case. */
function normal(id: string): string {
  return id.toLowerCase();
}

function endedJob(job: JobView): EndedJob {
  const { id, name, status, result, error, executions, failures, crashes } = job;
  return { id, name, status: status as EndedJob['status'], result, error, executions, failures, crashes };
}

/** The live job that holds a business key. */
interface KeyHolder {
  readonly id: string;
  readonly running: boolean;
}

/** What an insert asks of the jobs that are there. */
interface KeyBook {
  holderOf(businessKey: string): KeyHolder | undefined;
  /** The first job of an idempotency key that has not expired. */
  ownerOf(key: string): string | undefined;
}

/**
 * What becomes of the jobs of one call, by their keys: all of them enter, or, when one is `held`, none. Earlier jobs of the
 * call count as there.
 */
function judge(jobs: readonly NewJob[], book: KeyBook): readonly Inserted[] {
  const holders = new Map<string, string>();
  const owners = new Map<string, string>();
  return jobs.map((job) => {
    const key = job.idempotencyKey?.key;
    const owner = key === undefined ? undefined : (owners.get(key) ?? book.ownerOf(key));
    if (owner !== undefined) return { outcome: 'existing', id: owner };
    const inserted = byBusinessKey(job, holders, book);
    if (key !== undefined && 'id' in inserted) owners.set(key, inserted.id);
    return inserted;
  });
}

function byBusinessKey(job: NewJob, holders: Map<string, string>, book: KeyBook): Inserted {
  const { id, businessKey, onConflict } = job;
  if (businessKey === undefined) return { outcome: 'created', id };
  const ofThisCall = holders.get(businessKey);
  const holder = ofThisCall === undefined ? book.holderOf(businessKey) : { id: ofThisCall, running: false };
  if (!holder) {
    holders.set(businessKey, id);
    return { outcome: 'created', id };
  }
  if (onConflict === 'return') return { outcome: 'existing', id: holder.id };
  if (onConflict === 'replace' && !holder.running && ofThisCall === undefined) {
    holders.set(businessKey, id);
    return { outcome: 'created', id, replaced: holder.id };
  }
  return { outcome: 'held', holder: holder.id, running: holder.running };
}

/** Whether a query means a job. */
function matches(job: JobView, query: JobQuery): boolean {
  const { ids, statuses, names, lanes, priorities, tags, businessKeys, parentId, batchId } = query;
  return (
    isOneOf(job.id, ids) &&
    isOneOf(job.status, statuses) &&
    isOneOf(job.name, names) &&
    isOneOf(job.lane, lanes) &&
    isOneOf(job.priority, priorities) &&
    isOneOf(job.businessKey, businessKeys) &&
    (tags ?? []).every((tag) => job.tags.includes(tag)) &&
    (parentId === undefined || job.parentId === parentId) &&
    (batchId === undefined || batchIdOf(job.id) === batchId) &&
    (!query.errorGroups || (job.status === 'failed' && query.errorGroups.includes(errorGroupOf(job)))) &&
    isWithin(job.createdAt, query.created) &&
    isWithin(job.scheduledAt, query.scheduled) &&
    isWithin(job.endedAt, query.ended)
  );
}

function isUnder({ limits }: ListedJob, { limit, limitKey }: JobQuery): boolean {
  if (limit === undefined) return true;
  const turn = limits?.turns.find((one) => one.limit === limit);
  return turn !== undefined && (limitKey === undefined || [turn.key, turn.rateKey].includes(limitKey));
}

export function firstLine(error = ''): string {
  return error.split('\n', 1).join();
}

/** The same groups as in the database, under other hashes. */
export function errorGroupOf({ name, error }: JobView): string {
  const { readLength, varying, comparedLength, hashLength } = ERROR_GROUP;
  const line = firstLine(error).slice(0, readLength).replace(new RegExp(varying, 'g'), '#');
  return createHash('sha256')
    .update(`${name}\n${line.slice(0, comparedLength)}`)
    .digest('hex')
    .slice(0, hashLength);
}

/** Whether an action would change a job. A running job can be marked for a pause once, and only then resumed. */
function isControllable(job: ListedJob, action: ControlAction['kind']): boolean {
  if (!ACTS_ON[action].includes(job.status)) return false;
  if (job.status !== 'running') return true;
  return action === 'pause' ? !job.pauseRequested : action !== 'resume' || job.pauseRequested;
}

function isOneOf<T>(value: T | undefined, allowed: readonly T[] | undefined): boolean {
  return allowed === undefined || (value !== undefined && allowed.includes(value));
}

function isWithin(time: Date | undefined, range: TimeRange | undefined): boolean {
  if (!range) return true;
  if (!time) return false;
  return (!range.from || time >= range.from) && (!range.until || time < range.until);
}
