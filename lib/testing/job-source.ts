/**
 * Claims and settles jobs for the tester, one at a time, with the requests that a worker sends. It registers as a node with the first
 * claim, takes back what earlier starts of that node id left, and has a bucket for each lane that it has looked into.
 */
import { hostname } from 'node:os';
import { LimitsUnsupportedError } from '../errors/limit-errors.js';
import type { EngineEvents } from '../events/engine-events.js';
import type { HandlerRegistry } from '../jobs/handler-registry.js';
import { failureHandlersOf } from '../jobs/job-failure.js';
import { PACKAGE_VERSION } from '../nest/boot-checks.js';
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
} from '../store/exchange.js';
import type { JobQuery, JobView } from '../store/job-control.js';
import { type AdmissionAnswer, type DeclaredLimit, declaredLimits } from '../store/limit-store.js';
import type { NodeRef } from '../store/membership.js';
import type { ScheduleStore } from '../store/schedule-store.js';
import type { StoreConnection } from '../store/store.js';
import { Bucket } from '../worker/buckets/owned-bucket.js';
import type { SharedStore } from './shared-store.js';
import type { Services } from '../nest/services.js';

/** Running jobs among which those of an earlier start are looked for. */
const MAX_RUNNING = 1_000;
/** Jobs of one read. */
const PAGE = 500;
/** A line for each application of each test would hide the lines of the tests. */
const SILENT = { log: () => {}, warn: () => {}, error: () => {} };

export interface JobSourceParts extends Services<['schedules', 'events', 'handlers', 'nodeId']> {
  readonly store: Pick<StoreConnection, 'jobs' | 'queue' | 'nodes' | 'limits' | 'testing'>;
  /** Undefined: the app has the store to itself, and the store reads the tester's clock, which stands still. */
  readonly shared: SharedStore | undefined;
  readonly settings: WorkerSettings;
}

export interface ClaimAnswer {
  readonly job: ClaimedJob | undefined;
  /** If nothing was claimed: the milliseconds until a job is due, or until a rate or a hold lets a job start. */
  readonly nextDueInMs: number | undefined;
}

/** `undoing`: a failure that leaves the job live, for its undo. `lost`: the claim no longer stands, and the outcome was discarded. */
export type Settled = 'recorded' | 'undoing' | 'lost';

export class JobSource {
  readonly store: JobSourceParts['store'];
  readonly shared: SharedStore | undefined;
  readonly #buckets = new Map<string, Bucket>();
  /** The bucket of each job that was claimed. */
  readonly #claims = new Map<string, Bucket>();
  #registering: Promise<void> | undefined;
  #node: NodeRef | undefined;
  #declared: readonly DeclaredLimit[] | undefined;
  /** Claims begin with an admission. */
  #usesLimits = false;

  constructor(private readonly parts: JobSourceParts) {
    this.store = parts.store;
    this.shared = parts.shared;
  }

  /** The lanes in the order in which they are searched for a job. */
  get lanes(): string[] {
    const { handlers, settings } = this.parts;
    // Schedules of scope `node` have no lane to be served in, and here their runs are jobs as well.
    const ofNode = handlers.schedules().map(({ spec }) => spec.template.lane);
    return lanesOfNode(settings, [...handlers.lanes(), ...ofNode]).map(({ lane }) => lane);
  }

  /** Writes the limits and the annotated schedules once, as a node does when it starts. */
  register(): Promise<void> {
    return (this.#registering ??= this.#register());
  }

  async holdSchedules(): Promise<void> {
    await this.shared?.holdSchedules(() => this.#registeredNode());
  }

  /**
   * Claims the next job. A job with limits has all of its permits, unless it was enqueued without its limits.
   *
   * @param name - claims only a job of this name.
   */
  async claim(name?: string): Promise<ClaimAnswer> {
    const handlers = this.#handlers().filter((handler) => name === undefined || handler.name === name);
    const first = await this.#claim(handlers);
    if (first.job) return first;
    const { nextInMs, mayStart } = await this.#outlook(handlers);
    // Real time may have freed a job since the admission.
    const { job, nextDueInMs = Infinity } = mayStart ? await this.#claim(handlers) : first;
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

  /** A node keeps permits in the request that ends the claim. The tester claims nothing in between, so it can do so afterwards. */
  async keepPermits(job: ClaimedJob, forMs: number): Promise<void> {
    const bucket = this.#claims.get(job.id);
    if (bucket) await this.store.testing?.keepPermits?.(job, bucket.ref.id, forMs);
  }

  /** The jobs that this application enqueued, in the order of the calls. */
  async jobs(): Promise<readonly JobView[]> {
    return this.shared ? this.shared.jobs() : (await this.#find({})).reverse();
  }

  /** Leaves nothing of this application's jobs, keys, signals, batches, rates and holds. With `all`, it leaves nothing of anybody's. */
  async clear(all: boolean): Promise<void> {
    await (this.shared ? this.shared.clear(all) : this.store.testing?.erase?.('all'));
  }

  /** Milliseconds until a date, rounded so that what is due on it is due then; negative when it has passed. */
  async until(date: Date): Promise<number> {
    const ms = date.getTime() - (await this.store.jobs.now()).getTime();
    return ms < 0 ? ms : ms + this.#roundingMs;
  }

  /** A store that the app has to itself stays as it is, so that a test can still read it. */
  async close(): Promise<void> {
    if (!this.shared) return;
    await this.shared.close();
    let clean = true;
    for (const bucket of this.#buckets.values()) clean = (await bucket.remove()) && clean;
    if (clean && this.#node) await this.store.nodes.removeNode(this.#node);
  }

  /** Times in a database may have microseconds, and a Date has lost them. */
  get #roundingMs(): number {
    return this.shared ? 1 : 0;
  }

  async #register(): Promise<void> {
    const { schedules, handlers, events } = this.parts;
    const startedAt = await this.store.jobs.now();
    await this.#declareLimits();
    await registerSchedules(schedules, handlers, events);
    await this.shared?.begin(startedAt);
  }

  #handlers(): HandlerFilter[] {
    const { handlers } = this.parts;
    const ofNode = handlers.schedules().flatMap(({ jobName }) => handlers.find(jobName) ?? []);
    const byName = new Map(
      [...handlers.all(), ...ofNode].map(({ definition }) => [definition.name, definition]),
    );
    return [...byName.values()].map(({ name, version }) => ({ name, version }));
  }

  /** As on a node, an admission goes first. It takes nothing when a job without limits comes before, in claim order. */
  async #claim(handlers: readonly HandlerFilter[]): Promise<ClaimAnswer> {
    let nextDueInMs: number | undefined;
    for (const lane of this.lanes) {
      const bucket = await this.#bucketOf(lane);
      // `only` is read after the first bucket is open, because the jobs that an earlier start has left come with it.
      const asked = { want: 1, handlers, only: this.shared?.only };
      for (let alone = false; ; alone = true) {
        const admission = await this.#admit(this.#request(bucket, asked), alone);
        const answer = admission?.claimed.length ? admission : await this.#exchange(bucket, asked);
        const [job] = answer.claimed;
        if (job) {
          // The job of a failure handler was made by the store, so the intake has not seen it.
          this.shared?.traces.noteJob(job.id);
          this.#claims.set(job.id, bucket);
          return { job, nextDueInMs: undefined };
        }
        nextDueInMs = Math.min(nextDueInMs ?? Infinity, answer.nextDueInMs ?? Infinity);
        // 0: it has given way in vain, or only put lines to rest that had nothing for it.
        if (admission?.nextDueInMs !== 0) break;
      }
    }
    return { job: undefined, nextDueInMs };
  }

  /** @throws LimitsUnsupportedError, DuplicateLimitError */
  async #declareLimits(): Promise<readonly DeclaredLimit[]> {
    if (this.#declared) return this.#declared;
    const handlers = this.parts.handlers.all();
    const declared = declaredLimits(handlers);
    const limited = handlers.find(({ definition }) => definition.limits);
    if (limited) {
      if (!this.store.limits) throw new LimitsUnsupportedError(limited.owner);
      await this.store.limits.declare(declared);
      this.#usesLimits = true;
    }
    return (this.#declared = declared);
  }

  /** Returns `undefined` when the application has nothing to do with limits. */
  async #admit(exchange: ExchangeRequest, alone: boolean): Promise<AdmissionAnswer | undefined> {
    const { limits } = this.store;
    const request = { ...exchange, wantAhead: 0, alone, limits: await this.#declareLimits() };
    if (!limits || !this.#usesLimits) return undefined;
    let answer = await limits.admit(request);
    // The admission of a test beside this one is slow. Each try waits for it.
    while (answer.busy) answer = await limits.admit(request);
    if (!answer.counted) return answer;
    for (const { turns = [] } of answer.claimed)
      for (const { limit, rateKey } of turns) this.shared?.traces.noteLimitKey(limit, rateKey);
    // Otherwise the start would count for some seconds longer.
    await limits.admit({ ...request, want: 0 });
    return answer;
  }

  /**
   * How long until time lets one of the jobs with limits go, and whether one is free now. An admission cannot say: it tells when a
   * node should ask again, which is every second while anybody's job waits.
   */
  async #outlook(handlers: readonly HandlerFilter[]): Promise<{ nextInMs: number; mayStart: boolean }> {
    const names = handlers.map(({ name }) => name);
    // Jobs may have been enqueued with limits that their handlers do not have.
    this.#usesLimits ||= ((await this.store.limits?.waitingNames(names)) ?? []).length > 0;
    let [nextInMs, mayStart] = [Infinity, false];
    if (!this.#usesLimits) return { nextInMs, mayStart };
    const nowMs = (await this.store.jobs.now()).getTime() - this.#roundingMs;
    const query = { ids: this.shared?.only, names, lanes: this.lanes };
    for (const job of await this.#find({ ...query, statuses: ['pending', 'waiting'] })) {
      const time = job.scheduledAt.getTime() > nowMs ? job.scheduledAt : job.waitingFor?.until;
      if (time && time.getTime() > nowMs) nextInMs = Math.min(nextInMs, time.getTime() - nowMs);
      mayStart ||= job.waitingFor?.cause === 'claim';
    }
    return { nextInMs, mayStart };
  }

  /** Reads all pages, newest jobs first. */
  async #find(query: JobQuery): Promise<JobView[]> {
    const found: JobView[] = [];
    for (;;) {
      const { jobs, more } = await this.store.jobs.find(query, { limit: PAGE, before: found.at(-1)?.id });
      found.push(...jobs);
      if (!more) return found;
    }
  }

  async #bucketOf(lane: string): Promise<Bucket> {
    const known = this.#buckets.get(lane);
    if (known) return known;
    const { nodes } = this.store;
    const ref = await nodes.openBucket(await this.#registeredNode(), lane);
    const bucket = new Bucket(ref, nodes, this.parts.events);
    this.#buckets.set(lane, bucket);
    return bucket;
  }

  async #registeredNode(): Promise<NodeRef> {
    if (this.#node) return this.#node;
    const { store, nodeId, settings, handlers } = this.parts;
    await store.testing?.prepare?.();
    const node = await store.nodes.registerNode({
      id: nodeId,
      host: hostname(),
      pid: process.pid,
      version: PACKAGE_VERSION,
      lanes: this.lanes,
      handlers: this.#handlers().map(({ name }) => name),
      failureHandlers: failureHandlersOf(handlers.all()),
    });
    // Jobs that an earlier start of this node id left running belong to this application.
    const { jobs } = await store.jobs.find({ statuses: ['running'] }, { limit: MAX_RUNNING });
    for (const job of jobs) if (job.node === nodeId) this.shared?.traces.noteJob(job.id);
    await store.nodes.rescueOwn(node, settings.maxCrashRedeliveries);
    return (this.#node = node);
  }

  #exchange(bucket: Bucket, request: Partial<ExchangeRequest>): Promise<ExchangeAnswer> {
    return this.store.queue.exchange(this.#request(bucket, request));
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
      priorityBoostMs: this.parts.settings.priorityBoostMs,
      ...request,
    };
  }
}

/** Writes the annotated schedules, as a node does when it starts. */
export function registerSchedules(
  store: ScheduleStore,
  handlers: HandlerRegistry,
  events: EngineEvents,
): Promise<void> {
  const until = <T>(_: string, step: () => Promise<T>): Promise<T> => step();
  const parts = { store, rules: new RuleCache(), events, logger: SILENT, until };
  return new ScheduleRegistration(parts).register(handlers.schedules());
}
