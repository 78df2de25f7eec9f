/**
 * Claims jobs and records their outcomes for `RatchetTester`, one job at a time. It sends the same store requests as a
 * worker: `exchange` in general, and `admit` to claim jobs with limits.
 *
 * On its first claim, this class registers as a node, and rescues the jobs that an earlier process with the same node
 * id left running. It opens a bucket for each lane that it searches.
 */
import { unqueuedNames } from '../jobs/rules/permits.js';
import { hostname } from 'node:os';
import type { EngineEvents } from '../events/engine-events.js';
import type { HandlerRegistry } from '../jobs/handler-registry.js';
import { featuresOf } from '../jobs/rules/features.js';
import { failureHandlersOf } from '../jobs/definition/job-failure.js';
import { PACKAGE_VERSION } from '../support/package-version.js';
import { ScheduleRegistration } from '../schedules/schedule-registration.js';
import { RuleCache } from '../schedules/time/recurrence-rule.js';
import { lanesOfNode } from '../settings/lanes.js';
import type { WorkerSettings } from '../settings/worker-settings.js';
import type {
  ClaimedJob,
  ExchangeAnswer,
  ExchangeRequest,
  HandlerFilter,
  ProgressReport,
  Settlement,
} from '../store/queue/exchange.js';
import type { JobQuery, JobView } from '../store/jobs/job-control.js';
import { type AdmissionAnswer, type DeclaredLimit, declaredLimits } from '../store/limits/limit-store.js';
import type { NodeRef, NodeRegistration } from '../store/nodes/membership.js';
import type { ScheduleStore } from '../store/schedules/schedule-store.js';
import type { StoreConnection } from '../store/store.js';
import { OwnedBucket } from '../worker/buckets/owned-bucket.js';
import type { SharedStore } from './shared-store.js';
import type { Services } from '../nest/services.js';
import { declaredScopes } from '../store/rules/keys.js';
import { EngineLogger } from '../support/logging/engine-logger.js';
import { iteratePages } from '../client/job-reading.js';

/** The maximum number of running jobs to read when searching for jobs that an earlier process left running. */
const MAX_RUNNING = 1_000;
/** The number of jobs to read in one query. */
const PAGE_SIZE = 500;
/**
 * A logger that discards everything. Otherwise every test's application would log its schedules and clutter the output.
 */
const SILENT = new EngineLogger(undefined, {});

export interface JobSourceParts extends Services<['schedules', 'events', 'handlers', 'nodeId']> {
  readonly store: Pick<StoreConnection, 'jobs' | 'steps' | 'queue' | 'nodes' | 'limits' | 'testing'>;
  /**
   * Set if other applications may use the same store. Undefined if the app has its own memory store, whose clock only
   * moves when the test moves it.
   */
  readonly shared: SharedStore | undefined;
  readonly settings: WorkerSettings;
}

export interface ClaimAnswer {
  readonly job: ClaimedJob | undefined;
  /**
   * Set if no job was claimed: the milliseconds until a job is due, or until a rate limit or a hold lets a job start.
   */
  readonly nextDueInMs: number | undefined;
}

/**
 * The result of recording a job's outcome. `undoing` means that the job failed, but stays live so that its
 * compensations can run. `lost` means that the claim was no longer held, so the outcome was discarded.
 */
export type Settled = 'recorded' | 'undoing' | 'lost';

export class JobSource {
  readonly store: JobSourceParts['store'];
  readonly shared: SharedStore | undefined;
  readonly #buckets = new Map<string, OwnedBucket>();
  /** The bucket of each claimed job, by job id. */
  readonly #claims = new Map<string, OwnedBucket>();
  #registering: Promise<void> | undefined;
  #node: NodeRef | undefined;
  #declared: readonly DeclaredLimit[] = [];
  /** Counts the changes of the handlers. The store knows the handlers if `#declaredRevision` has the same value. */
  #revision = 0;
  #declaredRevision: number | undefined;
  /** True if the application has jobs with limits. Each claim then looks for such a job first. */
  #usesLimits = false;

  constructor(private readonly parts: JobSourceParts) {
    this.store = parts.store;
    this.shared = parts.shared;
  }

  /** The lanes, in the order in which they are searched for a job. */
  get lanes(): string[] {
    const { handlers, settings } = this.parts;
    // A real node runs schedules with `scope: 'node'` in memory, so they need no lane there. The tester runs them as
    // stored jobs, so it must search their lanes too.
    const ofNode = handlers.schedules().map(({ spec }) => spec.template.lane);
    return lanesOfNode(settings, [...handlers.lanes(), ...ofNode]).map(({ lane }) => lane);
  }

  /**
   * Writes the limits and the `@Recurring` schedules to the store, as a starting node does. Later calls do nothing new.
   */
  register(): Promise<void> {
    return (this.#registering ??= this.#register());
  }

  /** Notes that a handler was added or removed. Returns false if the store is not in use yet, and may not be open. */
  noteHandlerChange(): boolean {
    this.#revision += 1;
    return this.#registering !== undefined || this.#declaredRevision !== undefined;
  }

  async holdSchedules(): Promise<void> {
    await this.shared?.schedules.hold(() => this.#registeredNode());
  }

  /**
   * Claims the next job. If the job was enqueued with limits, the claim also takes a permit from each of them.
   *
   * @param name - If set, only a job with this name is claimed.
   * @param ids - If set, only one of these jobs, or one of their children, is claimed.
   */
  async claim(name?: string, ids?: readonly string[]): Promise<ClaimAnswer> {
    await this.declareHandlers();
    const handlers = this.#handlers().filter((handler) => name === undefined || handler.name === name);
    const first = await this.#claim(handlers, ids);
    if (first.job) return first;
    const { nextInMs, mayStart } = await this.#nextLimitedStart(handlers);
    // Real time has passed since the first attempt, so a limit may allow a job by now. In that case, claim again.
    const { job, nextDueInMs = Infinity } = mayStart ? await this.#claim(handlers, ids) : first;
    return { job, nextDueInMs: job ? undefined : Math.min(nextDueInMs, nextInMs) };
  }

  async settle(settlement: Settlement): Promise<Settled> {
    const bucket = this.#claims.get(settlement.id);
    if (!bucket) return 'lost';
    const { recorded, undoing = [] } = await this.#exchange(bucket, { settle: [settlement], wait: true });
    if (recorded.length === 0) return 'lost';
    return undoing.length > 0 ? 'undoing' : 'recorded';
  }

  async report(progress: ProgressReport): Promise<void> {
    const bucket = this.#claims.get(progress.id);
    if (bucket) await this.#exchange(bucket, { progress: [progress] });
  }

  /**
   * Makes a job keep counting against its limits while its handler runs on after a timeout or cancel. A real node does
   * this in the request that records the outcome. The tester can use a separate request, because it claims nothing in
   * between.
   */
  async keepPermits(job: ClaimedJob, forMs: number): Promise<void> {
    const bucket = this.#claims.get(job.id);
    if (bucket) await this.store.testing.keepPermits(job, bucket.ref.id, forMs);
  }

  /** Returns the jobs that this application enqueued, in the order in which they were enqueued. */
  async jobs(): Promise<readonly JobView[]> {
    return this.shared ? this.shared.jobs() : (await this.#find({})).reverse();
  }

  /**
   * Deletes this application's jobs, keys, signals, batches, rate counts and holds. With `all`, it also deletes the
   * data of other applications.
   */
  async clear(all: boolean): Promise<void> {
    await (this.shared ? this.shared.clear(all) : this.store.testing.erase('all'));
  }

  /**
   * Returns the milliseconds until `date`, or a negative number if the date has passed. The result is rounded up, so
   * that a job scheduled for that date is due after this time.
   */
  async until(date: Date): Promise<number> {
    const ms = date.getTime() - (await this.store.jobs.now()).getTime();
    return ms < 0 ? ms : ms + this.#roundingMs;
  }

  /**
   * Cleans up if other applications share the store. The app's own memory store is left unchanged, so that a test can
   * still read it.
   */
  async close(): Promise<void> {
    if (!this.shared) return;
    await this.shared.close();
    let clean = true;
    for (const bucket of this.#buckets.values()) clean = (await bucket.remove()) && clean;
    if (clean && this.#node) await this.store.nodes.removeNode(this.#node);
  }

  /** The margin to add to a due time. A database may store microseconds, which are lost in a `Date`. */
  get #roundingMs(): number {
    return this.shared ? 1 : 0;
  }

  async #register(): Promise<void> {
    const { schedules, handlers, events } = this.parts;
    const startedAt = await this.store.jobs.now();
    await this.declareHandlers();
    const register = (): Promise<void> => registerSchedules(schedules, handlers, events);
    await (this.shared?.begin(startedAt, () => this.#registeredNode(), register) ?? register());
  }

  #handlers(): HandlerFilter[] {
    const { handlers } = this.parts;
    const ofNode = handlers.schedules().flatMap(({ jobName }) => handlers.find(jobName) ?? []);
    const byName = new Map(
      [...handlers.all(), ...ofNode].map(({ definition }) => [definition.name, definition]),
    );
    return [...byName.values()].map(({ name, version }) => ({ name, version }));
  }

  /**
   * Tries to claim a job with limits first, and then a job without limits, as a real node does. The first attempt
   * claims nothing if a job without limits should run earlier.
   */
  async #claim(handlers: readonly HandlerFilter[], ids: readonly string[] | undefined): Promise<ClaimAnswer> {
    let nextDueInMs: number | undefined;
    for (const lane of this.lanes) {
      const bucket = await this.#bucketOf(lane);
      // `shared.only` lists the jobs that this application may claim. Read it after opening the bucket, because opening
      // the first bucket adds the jobs that an earlier process left running.
      const asked = { want: 1, handlers, only: ids ?? this.shared?.only };
      for (let alone = false; ; alone = true) {
        const admission = await this.#admit(this.#request(bucket, asked), alone);
        const answer = admission?.claimed.length ? admission : await this.#exchange(bucket, asked);
        const [job] = answer.claimed;
        if (job) {
          // Remember that this job belongs to this application. That normally happens at enqueue, but the store creates
          // the jobs of `@OnJobFailure` handlers itself.
          this.shared?.traces.noteJob(job.id);
          this.#claims.set(job.id, bucket);
          return { job, nextDueInMs: undefined };
        }
        nextDueInMs = Math.min(nextDueInMs ?? Infinity, answer.nextDueInMs ?? Infinity);
        // A `nextDueInMs` of 0 from `admit` means "try again now". This happens if `admit` kept the slot free for a job
        // without limits, but no such job was claimed. It also happens if `admit` checked only some keys of a limit,
        // and found no job to start.
        if (admission?.nextDueInMs !== 0) break;
      }
    }
    return { job: undefined, nextDueInMs };
  }

  /**
   * Writes the handlers, and their limits and scopes, to the store, unless the store knows them already.
   *
   * @throws `DUPLICATE_LIMIT`
   */
  async declareHandlers(): Promise<void> {
    const revision = this.#revision;
    if (this.#declaredRevision === revision) return;
    if (this.#node) await this.store.nodes.updateNode(this.#node, this.#registration());
    const handlers = this.parts.handlers.all();
    const declared = declaredLimits(handlers);
    if (handlers.some(({ definition }) => definition.limits)) {
      await this.store.limits.declare(declared);
      this.#usesLimits = true;
    }
    this.#usesLimits ||= handlers.some(({ definition }) => definition.atMostOnce);
    await this.store.limits.forgetQueues(unqueuedNames(handlers));
    const field = this.parts.settings.context?.tenant;
    if (field) await this.store.jobs.declareScopes(declaredScopes(handlers, field));
    this.#declared = declared;
    this.#declaredRevision = revision;
    // A handler may have been added meanwhile, and must not get a job before its limits are declared.
    await this.declareHandlers();
  }

  /** Tries to claim a job with limits (an admission). Returns `undefined` if the application uses no limits. */
  async #admit(exchange: ExchangeRequest, alone: boolean): Promise<AdmissionAnswer | undefined> {
    const { limits } = this.store;
    const request = { ...exchange, wantAhead: 0, alone, limits: this.#declared };
    if (!this.#usesLimits) return undefined;
    let answer = await limits.admit(request);
    // `busy` means that an `admit` call of a parallel test is still running. Each attempt waits for that call, so this
    // loop does not spin.
    while (answer.busy) answer = await limits.admit(request);
    if (!answer.counted) return answer;
    for (const { permits = [] } of answer.claimed)
      for (const { limit, rateKey } of permits) this.shared?.traces.noteLimitKey(limit, rateKey);
    // A second `admit` call, which claims nothing, confirms that the job has started. Without it, the job would count
    // against the rate limit for a few extra seconds.
    await limits.admit({ ...request, want: 0 });
    return answer;
  }

  /**
   * Returns the time until a job with limits can start, and whether such a job can start now. `LimitStore.admit` cannot
   * tell this. Its reply only says when to poll again, which is every second while any job waits.
   */
  async #nextLimitedStart(
    handlers: readonly HandlerFilter[],
  ): Promise<{ nextInMs: number; mayStart: boolean }> {
    const names = handlers.map(({ name }) => name);
    // A job may have been enqueued with limits that its handler's definition does not have.
    let [nextInMs, mayStart] = [Infinity, !this.#usesLimits];
    this.#usesLimits ||= (await this.store.limits.waitingNames(names)).length > 0;
    if (!this.#usesLimits) return { nextInMs, mayStart: false };
    const nowMs = (await this.store.jobs.now()).getTime();
    const isAhead = (time: Date): boolean => time.getTime() > nowMs - this.#roundingMs;
    const query = { ids: this.shared?.only, names, lanes: this.lanes };
    for (const job of await this.#find({ ...query, statuses: ['pending', 'waiting'] })) {
      const time = isAhead(job.scheduledAt) ? job.scheduledAt : job.waitingFor?.until;
      if (time && isAhead(time)) nextInMs = Math.min(nextInMs, Math.max(1, time.getTime() - nowMs));
      mayStart ||= job.waitingFor?.cause === 'claim';
    }
    return { nextInMs, mayStart };
  }

  /** Returns the matching jobs from all pages, newest first. */
  async #find(query: JobQuery): Promise<JobView[]> {
    const found: JobView[] = [];
    for await (const page of iteratePages(this.store.jobs, query, PAGE_SIZE)) found.push(...page);
    return found;
  }

  async #bucketOf(lane: string): Promise<OwnedBucket> {
    const known = this.#buckets.get(lane);
    if (known) return known;
    const { nodes } = this.store;
    const ref = await nodes.openBucket(await this.#registeredNode(), lane);
    const bucket = new OwnedBucket(ref, nodes, this.parts.events);
    this.#buckets.set(lane, bucket);
    return bucket;
  }

  async #registeredNode(): Promise<NodeRef> {
    if (this.#node) return this.#node;
    const { store, nodeId, settings } = this.parts;
    await store.testing.prepare?.();
    const node = await store.nodes.registerNode(this.#registration());
    // Jobs that an earlier process with this node id left running belong to this application.
    const { jobs } = await store.jobs.find({ statuses: ['running'] }, { limit: MAX_RUNNING });
    for (const job of jobs) if (job.node === nodeId) this.shared?.traces.noteJob(job.id);
    await store.nodes.rescueOwn(node, settings.maxCrashRedeliveries);
    return (this.#node = node);
  }

  #registration(): NodeRegistration {
    const { nodeId, settings, handlers } = this.parts;
    return {
      id: nodeId,
      host: hostname(),
      pid: process.pid,
      version: PACKAGE_VERSION,
      lanes: this.lanes,
      handlers: this.#handlers().map(({ name }) => name),
      failureHandlers: failureHandlersOf(handlers.all()),
      features: featuresOf(settings),
    };
  }

  #exchange(bucket: OwnedBucket, request: Partial<ExchangeRequest>): Promise<ExchangeAnswer> {
    return this.store.queue.exchange(this.#request(bucket, request));
  }

  #request(bucket: OwnedBucket, request: Partial<ExchangeRequest>): ExchangeRequest {
    return {
      bucket: bucket.ref,
      settle: [],
      progress: [],
      want: 0,
      handlers: [],
      cursors: {},
      wait: false,
      suspect: true,
      priorityBoostMs: this.parts.settings.priorityBoostMs,
      ...request,
    };
  }
}

/** Writes the `@Recurring` schedules to the store, as a starting node does. */
export function registerSchedules(
  store: ScheduleStore,
  handlers: HandlerRegistry,
  events: EngineEvents,
): Promise<void> {
  const until = <T>(_: string, step: () => Promise<T>): Promise<T> => step();
  const parts = { store, rules: new RuleCache(), events, logger: SILENT, until };
  return new ScheduleRegistration(parts).register(handlers.schedules());
}
