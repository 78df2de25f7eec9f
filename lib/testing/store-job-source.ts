/** The tester's jobs on a real database, which other tests may share: it tracks which are its own, and resets their schedules. */

import { hostname } from 'node:os';
import { Bucket } from '../worker/buckets/owned-bucket.js';
import { showValue } from '../errors/wording.js';
import { Intake, type Submitted } from '../client/intake/intake.js';
import { type Buffered } from '../client/intake/save-buffer.js';
import { type HandlerRegistry } from '../jobs/handler-registry.js';
import { failureHandlersOf } from '../jobs/job-failure.js';
import { jsonText } from '../jobs/json-writer.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { Throttle } from '../support/logging/throttle.js';
import { type EngineEvents } from '../events/engine-events.js';
import { type WorkerSettings } from '../settings/worker-settings.js';
import { PostgresJobStore } from '../stores/postgres/postgres-job-store.js';
import { type PostgresSession } from '../stores/postgres/session.js';
import { eraseJobs, holdSchedules, rewindSchedules } from '../stores/postgres/postgres-test-support.js';
import { ScheduleRegistration } from '../schedules/schedule-registration.js';
import { RuleCache } from '../schedules/time/recurrence-rule.js';
import {
  type ClaimedJob,
  type ExchangeAnswer,
  type ExchangeRequest,
  type HandlerFilter,
  type JobStore,
  type JobView,
  type LateOutcome,
  type NewJob,
  type NodeRef,
  type ProgressReport,
  type Settlement,
} from '../store/job-store.js';
import { unlessMissing } from '../store/missing-part.js';
import { type ScheduleStore } from '../store/schedule-store.js';
import {
  type ClaimAnswer,
  type ClaimRequest,
  EVER,
  JobSource,
  type Others,
  type Settled,
} from './job-source.js';
import { type RecordingLimitStore, StoreLimits } from './store-limits.js';
import { type RecordingStepStore } from './store-steps.js';

export interface StoreJobSourceParts {
  readonly store: JobStore;
  readonly intake: RecordingIntake;
  readonly events: EngineEvents;
  readonly settings: WorkerSettings;
  readonly nodeId: string;
  readonly version: string;
  readonly handlers: HandlerRegistry;
  readonly schedules: ScheduleStore;
  /** Undefined: the store knows no limits. */
  readonly limitStore: RecordingLimitStore | undefined;
  /** Undefined: it knows no steps. */
  readonly stepStore: RecordingStepStore | undefined;
  /** False: also the jobs and schedules that others have left in the database. */
  readonly ownOnly: boolean;
}

/** The day of the settlements, and one more: a test may run over midnight. */
const PARTITION_DAYS = 1;
/** Running jobs among which those of an earlier start are looked for. */
const MOST_RUNNING = 1_000;
/** A line for each application of each test would hide the lines of the tests. */
const SILENT = { log: () => {}, warn: () => {}, error: () => {} };

/**
 * Jobs out of the application's real store, by the exchanges of the engine. It registers as a node with the first claim,
 * takes back what earlier starts of that node id left, and has a bucket for each lane that it looked into.
 */
export class StoreJobSource extends JobSource {
  readonly #parts: StoreJobSourceParts;
  readonly #buckets = new Map<string, Bucket>();
  /** Where each claim that still stands belongs. */
  readonly #claims = new Map<string, Bucket>();
  /** Those that the application has created, changed or triggered. */
  readonly #usedSchedules = new Set<string>();
  readonly #unsubscribes: readonly (() => void)[];
  readonly #limits: StoreLimits;
  #startedAt = EVER;
  #node: NodeRef | undefined;
  #shared: SharedSchedules | undefined;
  #offsetMs = 0;

  constructor(parts: StoreJobSourceParts) {
    super();
    this.#parts = parts;
    this.#limits = new StoreLimits(parts);
    this.#unsubscribes = [
      parts.events.on('schedule_used', ({ scheduleId }) => void this.#usedSchedules.add(scheduleId)),
      parts.events.on('schedule_fired', ({ scheduleId, jobId }) => {
        if (jobId !== undefined && this.firesFrom(scheduleId)) parts.intake.note(jobId);
      }),
    ];
  }

  override get outages(): boolean {
    return this.#parts.store.features?.outages === true;
  }

  override get schedules(): ScheduleStore | undefined {
    const { schedules } = this.#parts;
    return unlessMissing(schedules);
  }

  override firesFrom(scheduleId: string): Date | undefined {
    const { ownOnly, handlers } = this.#parts;
    if (!ownOnly) return EVER;
    const isOwn =
      this.#usedSchedules.has(scheduleId) || handlers.schedules().some(({ spec }) => spec.id === scheduleId);
    return isOwn ? this.#startedAt : undefined;
  }

  override async register(): Promise<void> {
    this.#startedAt = await this.now();
    await this.#limits.declare();
    const { schedules: store, handlers, events } = this.#parts;
    const rules = new RuleCache();
    const until = <T>(_: string, step: () => Promise<T>): Promise<T> => step();
    await new ScheduleRegistration({ store, rules, events, logger: SILENT, until }).register(
      handlers.schedules(),
    );
    this.#shared = SharedSchedules.of(this.#parts);
    await this.#shared?.begin();
  }

  override async holdSchedules({ lanes, handlers }: ClaimRequest): Promise<void> {
    if (!this.#shared) return;
    this.#node ??= await this.#register(lanes, handlers);
    await this.#shared.hold(this.#node);
  }

  override async enqueue(job: NewJob): Promise<void> {
    await this.#parts.intake.submit(Promise.resolve(job));
  }

  override async claim(request: ClaimRequest): Promise<ClaimAnswer> {
    const first = await this.#claim(request);
    if (first.job) return first;
    const { nextInMs, mayStart } = await this.#limits.outlook(request, this.#only);
    // Time passes here: one may have come free since the admission.
    const { job, nextDueInMs = Infinity } = mayStart ? await this.#claim(request) : first;
    return { job, nextDueInMs: job ? undefined : Math.min(nextDueInMs, nextInMs) };
  }

  override async keepPermits(job: ClaimedJob, forMs: number): Promise<void> {
    const bucket = this.#claims.get(job.id);
    if (bucket) await this.#parts.limitStore?.keepPermits(job, bucket.ref.id, forMs);
  }

  override async releasePermits(job: ClaimedJob): Promise<void> {
    await this.#parts.limitStore?.releasePermits([job]);
  }

  override async holdLimit(name: string, key: string, forMs: number): Promise<void> {
    await this.#parts.limitStore?.hold(name, key, forMs);
  }

  override async settle(settlement: Settlement): Promise<Settled> {
    const bucket = this.#claims.get(settlement.id);
    if (!bucket) return 'lost';
    const { recorded, undoing = [] } = await this.#exchange(bucket, { settle: [settlement], wait: true });
    if (recorded.length === 0) return 'lost';
    return undoing.length > 0 ? 'undoing' : 'recorded';
  }

  override async report(progress: ProgressReport): Promise<void> {
    const bucket = this.#claims.get(progress.id);
    if (bucket) await this.#exchange(bucket, { progress: [progress] });
  }

  override async late(outcome: LateOutcome): Promise<void> {
    await this.#parts.store.recordLate(outcome);
  }

  override async jobs(): Promise<readonly JobView[]> {
    const { store, intake } = this.#parts;
    const jobs: JobView[] = [];
    for (const id of intake.ids) {
      const job = await store.get(id);
      if (job) jobs.push(job);
    }
    return jobs;
  }

  override async others(jobs: readonly JobView[]): Promise<Others> {
    const { store, intake, nodeId } = this.#parts;
    const takers = new Map<string, string>();
    const found = jobs.filter(({ id, status }) => intake.wasFound(id) && status !== 'running');
    for (const job of jobs) {
      if (found.includes(job)) continue;
      // One that waits for its retry has no node any more.
      const node =
        job.node ?? (job.executions > 0 ? (await store.executions(job.id)).at(-1)?.node : undefined);
      if (node !== undefined && node !== nodeId) takers.set(job.id, node);
    }
    return { takers, found };
  }

  override async clear(all: boolean): Promise<void> {
    const { store, intake } = this.#parts;
    const { ids } = intake;
    if (store instanceof PostgresJobStore) await store.session.app(eraseJobs, [all ? null : ids]);
    // The port cannot delete.
    else for (const id of ids) await store.cancel(id);
    intake.forget(ids);
    await this.#parts.limitStore?.forget(all);
    await this.#parts.stepStore?.forget(all);
  }

  override now(): Promise<Date> {
    return this.#parts.store.now();
  }

  /** A millisecond more: due times in the database have microseconds, and a Date has lost them. */
  override async until(date: Date): Promise<number> {
    const ms = date.getTime() - (await this.now()).getTime();
    return ms < 0 ? ms : ms + 1;
  }

  override async travel(ms: number): Promise<void> {
    const { store } = this.#parts;
    this.#offsetMs += ms;
    store.travel(this.#offsetMs);
    await store.ensurePartitions(PARTITION_DAYS);
  }

  override async close(): Promise<void> {
    for (const off of this.#unsubscribes) off();
    if (this.#node) await this.#shared?.end(this.#node, this.#parts.intake.ids);
    await this.#parts.limitStore?.forget(false);
    await this.#parts.stepStore?.rewind();
    let clean = true;
    for (const bucket of this.#buckets.values()) clean = (await bucket.remove()) && clean;
    if (clean && this.#node) await this.#parts.store.removeNode(this.#node);
  }

  get #only(): readonly string[] | undefined {
    return this.#parts.ownOnly ? this.#parts.intake.ids : undefined;
  }

  /** As on a node, an admission goes first. It takes nothing when a job without limits comes before, in claim order. */
  async #claim({ lanes, handlers }: ClaimRequest): Promise<ClaimAnswer> {
    let nextDueInMs: number | undefined;
    for (const lane of lanes) {
      const bucket = await this.#bucketOf(lane, lanes, handlers);
      // After the first bucket: with it come the jobs that an earlier start has left.
      const asked = { want: 1, handlers, only: this.#only };
      for (let alone = false; ; alone = true) {
        const admission = await this.#limits.admit(this.#request(bucket, asked), alone);
        const answer = admission?.claimed.length ? admission : await this.#exchange(bucket, asked);
        const [job] = answer.claimed;
        if (job) return { job: this.#own(job, bucket), nextDueInMs: undefined };
        nextDueInMs = Math.min(nextDueInMs ?? Infinity, answer.nextDueInMs ?? Infinity);
        // 0: it has given way in vain, or only put lines to rest that had nothing for it.
        if (admission?.nextDueInMs !== 0) break;
      }
    }
    return { job: undefined, nextDueInMs };
  }

  #own(job: ClaimedJob, bucket: Bucket): ClaimedJob {
    // That of a failure handler was made by the database.
    this.#parts.intake.note(job.id);
    this.#claims.set(job.id, bucket);
    return job;
  }

  async #bucketOf(
    lane: string,
    lanes: readonly string[],
    handlers: readonly HandlerFilter[],
  ): Promise<Bucket> {
    const { store, events } = this.#parts;
    const known = this.#buckets.get(lane);
    if (known) return known;
    this.#node ??= await this.#register(lanes, handlers);
    const bucket = new Bucket(await store.openBucket(this.#node, lane), store, events);
    this.#buckets.set(lane, bucket);
    return bucket;
  }

  async #register(lanes: readonly string[], handlers: readonly HandlerFilter[]): Promise<NodeRef> {
    const { store, intake, nodeId, version, settings, handlers: all } = this.#parts;
    await store.ensurePartitions(PARTITION_DAYS);
    const node = await store.registerNode({
      id: nodeId,
      host: hostname(),
      pid: process.pid,
      version,
      lanes,
      handlers: handlers.map(({ name }) => name),
      failureHandlers: failureHandlersOf(all.all()),
    });
    // What an earlier start of this node id left running is this application's.
    const { jobs } = await store.find({ statuses: ['running'] }, { limit: MOST_RUNNING });
    for (const job of jobs) if (job.node === nodeId) intake.note(job.id);
    await store.rescueOwn(node, settings.maxCrashRedeliveries);
    return node;
  }

  #exchange(bucket: Bucket, request: Partial<ExchangeRequest>): Promise<ExchangeAnswer> {
    return this.#parts.store.exchange(this.#request(bucket, request));
  }

  #request(bucket: Bucket, request: Partial<ExchangeRequest>): ExchangeRequest {
    return {
      bucket: bucket.ref,
      settle: [],
      progress: [],
      want: 0,
      handlers: [],
      floors: {},
      wait: false,
      suspect: true,
      priorityBoostMs: this.#parts.settings.priorityBoostMs,
      ...request,
    };
  }
}

/** Remembers the ids of what came in, so that the tester can ask the store what became of it. */
export class RecordingIntake extends Intake {
  readonly #ids = new Set<string>();
  readonly #found = new Set<string>();

  /** In the order of the calls. Some may never have been committed. */
  get ids(): readonly string[] {
    return [...this.#ids].sort();
  }

  /** Whether a job was there before, and only a key has led to it. */
  wasFound(id: string): boolean {
    return this.#found.has(id);
  }

  override async submit(making: Promise<NewJob>, transaction?: unknown): Promise<Submitted> {
    const inserted = await super.submit(making, transaction);
    this.#record([inserted]);
    return inserted;
  }

  override async submitMany(
    making: Promise<readonly NewJob[]>,
    transaction?: unknown,
  ): Promise<readonly Submitted[]> {
    const inserted = await super.submitMany(making, transaction);
    this.#record(inserted);
    return inserted;
  }

  /** Saved at once, so that a test need not wait for what it is about to run; what is wrong with a job it hears by `saved`. */
  override async submitBuffered(making: Promise<readonly NewJob[]>): Promise<Buffered> {
    const buffered = await super.submitBuffered(making);
    await buffered.saved.then(
      async () => this.#record((await making).map(({ id }) => ({ outcome: 'created', id }))),
      () => undefined,
    );
    return buffered;
  }

  /** One that came in another way. */
  note(id: string): void {
    this.#ids.add(id);
    this.#found.delete(id);
  }

  forget(ids: readonly string[]): void {
    for (const id of ids) this.#ids.delete(id);
  }

  #record(all: readonly Submitted[]): void {
    for (const inserted of all) {
      if (!('id' in inserted) || this.#ids.has(inserted.id)) continue;
      this.#ids.add(inserted.id);
      if (inserted.outcome === 'existing') this.#found.add(inserted.id);
    }
  }
}

/** The rows of an application's annotated schedules outlive a test: it neither finds nor leaves them in the future. */
class SharedSchedules {
  readonly #rules = new RuleCache();
  #isHeld = false;
  readonly #once = new Throttle();

  private constructor(
    private readonly parts: StoreJobSourceParts,
    private readonly session: PostgresSession,
    private readonly ids: readonly string[],
  ) {}

  /** Undefined: there are none, or they are not a test's to set back. */
  static of(parts: StoreJobSourceParts): SharedSchedules | undefined {
    const { store, handlers } = parts;
    const ids = handlers.schedules().map(({ spec }) => spec.id);
    if (ids.length === 0 || process.env['NODE_ENV'] === 'production') return undefined;
    return store instanceof PostgresJobStore ? new SharedSchedules(parts, store.session, ids) : undefined;
  }

  /** A test that was killed has not set them back. */
  begin(): Promise<void> {
    return this.#rewind([]);
  }

  async hold(node: NodeRef): Promise<void> {
    this.#isHeld = true;
    const [other] = await this.session.app(holdSchedules, [this.#graceMs, node.id, this.ids]);
    if (!other || !this.#once.allows()) return;
    loggerOf('RatchetTester').warn(
      `node ${showValue(other['node'])} uses schedule ${showValue(other['schedule'])} too, so this test may miss occurrences: ` +
        'close that application, or give the test a schema of its own',
    );
  }

  async end(node: NodeRef, ownJobs: readonly string[]): Promise<void> {
    if (!this.#isHeld) return;
    // First, so that of two tests that end at once one sees no other.
    await this.session.app(holdSchedules, [this.#graceMs, node.id, []]);
    await this.#rewind(ownJobs);
  }

  get #graceMs(): number {
    return this.parts.settings.heartbeat.graceMs;
  }

  async #rewind(ownJobs: readonly string[]): Promise<void> {
    const { now: travelled, schedules } = await this.parts.schedules.byIds(this.ids);
    const now = new Date(travelled.getTime() - this.session.offsetMs);
    const plans = schedules.map((row) => {
      const rule = row.enabled && row.scope === 'cluster' && !row.fault ? this.#rules.of(row) : undefined;
      return { id: row.id, next_at: rule?.next(now, row.anchor) };
    });
    const left = await this.session.app(rewindSchedules, [this.#graceMs, jsonText(plans), ownJobs]);
    if (left.length > 0) await this.session.app(eraseJobs, [left.map((job) => job['id'])]);
  }
}
