/**
 * Handles cluster-wide limits for one node. The database decides which jobs get permits, in a request called an
 * admission. The claimer sends admissions through this class, and finished jobs report their free permits here.
 * Whenever a permit becomes free for a waiting job, some node must be woken to use it. A node that has no jobs with limits
 * sends no admissions.
 *
 * Normally, one node at a time admits jobs. A doc comment in jobs/definition/limits.ts lists when several nodes do so at once.
 *
 * Admissions get slower with more running jobs under limits, with more lanes and sets of handlers that share a limit, and with
 * more keys that a second limit blocks. It does not matter how many jobs wait under one key, or how many keys have their own
 * values.
 */
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { rankOf } from '../../jobs/definition/priority.js';
import { orderLaneOf, type Permit, shownKey, unqueuedNames } from '../../jobs/rules/permits.js';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import type { ClaimedJob, ClaimRef, ExchangeAnswer, ExchangeRequest } from '../../store/queue/exchange.js';
import {
  type AdmissionAnswer,
  type AdmissionRequest,
  type DeclaredLimit,
  declaredLimits,
  LIMITS_LANE,
  type LimitStore,
} from '../../store/limits/limit-store.js';
import type { ClaimSource } from '../../store/wrappers/claimed-jobs.js';
import type { NodeRegistry } from '../../store/nodes/node-registry.js';
import { inOwnContext } from '../../support/timing/clock.js';
import { PeriodicTask } from '../../support/timing/periodic-task.js';
import { faultDelayMs, retry } from '../../support/timing/retry.js';
import { Breakers } from './breakers.js';
import { CostCorrections } from './cost-corrections.js';
import { CostlessNodes, type CostlessNodesParts } from './costless-nodes.js';
import { DifferingNumbers } from './differing-numbers.js';
import { FreedPermits } from './freed-permits.js';
import { HeldBacklog } from './held-backlog.js';
import { IgnoredLimits } from './ignored-limits.js';
import type { NodeBasics } from '../basics/node-basics.js';
import { ReservedJobs } from './reserved-jobs.js';
import { refundsOf } from '../../store/rules/budgets.js';
import { declaredScopes } from '../../store/rules/keys.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import { TwinQueues } from './twin-queues.js';

/**
 * At this interval, the node declares its limits to the store. It also checks for jobs that were enqueued with limits,
 * although their handler on this node has none.
 */
const CHECK_INTERVAL_MS = 30_000;
/**
 * Claiming jobs with limits needs a database lock. A warning is logged when this many claims in a row could not get
 * that lock.
 */
const BUSY_ADMISSIONS_BEFORE_WARNING = 3;

const RELEASE = 'release of kept permits';

const NO_OUTCOMES = { recorded: [], skipped: [], lost: [], gone: [], spawned: [] } as const;

export interface NodeLimitsParts extends Pick<
  NodeBasics,
  'clock' | 'events' | 'logger' | 'faults' | 'messages'
> {
  readonly store: LimitStore;
  readonly jobs: Pick<JobRecords, 'declareScopes'>;
  readonly nodes: Pick<NodeRegistry, 'reservations' | 'nodes'>;
  readonly examination: CostlessNodesParts['examination'];
  readonly source: Pick<ClaimSource, 'limits'>;
  readonly settings: Pick<WorkerSettings, 'context' | 'overriddenLimits'>;
  /** Wakes all buckets of the node, so that they claim again. */
  readonly wake: () => void;
}

export class NodeLimits {
  /** True if each claim of this node also looks for jobs with limits, or for reserved jobs. */
  isActive = false;
  readonly reserved: ReservedJobs;
  readonly ignored: IgnoredLimits;
  readonly held: HeldBacklog;
  readonly costs: CostCorrections;
  /** Undefined until a limit has a circuit breaker. */
  breakers: Breakers | undefined;
  /** Undefined without the module option `context.tenant`. */
  readonly twins: TwinQueues | undefined;
  readonly #task: PeriodicTask;
  #handlers: readonly RegisteredHandler[] = [];
  #declared: readonly DeclaredLimit[] = [];
  readonly #limited = new Map<string, JobDefinition>();
  readonly #freed: FreedPermits;
  /**
   * The claims that have ended, but whose permits must still be released in the database. A request to release the
   * first entries may already be in flight.
   */
  readonly #toRelease: ClaimRef[] = [];
  readonly #stop = new AbortController();
  /** The job names whose handlers on this node have no limits. */
  #unlimitedNames: readonly string[] = [];
  /** True once this node has a handler with limits, or has found jobs with limits. */
  #hasLimits = false;
  #isChecking = false;
  #holdsInFlight = 0;
  #busy = 0;

  constructor(private readonly parts: NodeLimitsParts) {
    const { store, nodes, clock, faults, messages } = parts;
    this.reserved = new ReservedJobs({
      clock,
      faults,
      messages,
      nodes,
      names: () => this.#unlimitedNames,
      hasContext: parts.settings.context !== undefined,
      onChange: () => this.#updateIsActive(),
    });
    const field = parts.settings.context?.tenant;
    if (field !== undefined) this.twins = new TwinQueues(store, this.#limited, field);
    this.ignored = new IgnoredLimits(parts);
    this.held = new HeldBacklog(this.#limited);
    this.costs = new CostCorrections(parts);
    this.#freed = new FreedPermits(parts);
    const { overriddenLimits } = parts.settings;
    const differing = overriddenLimits && new DifferingNumbers(overriddenLimits, store, parts.logger);
    const costless = new CostlessNodes(parts);
    this.#task = new PeriodicTask({
      clock,
      everyMs: CHECK_INTERVAL_MS,
      run: async () => {
        if (differing) await differing.check(this.#declared);
        await this.declare();
        await this.#checkForUnknownLimits();
        await costless.check(this.#declared);
      },
      onError: (error) => void faults.failed('check of limits', error),
    });
  }

  /**
   * Sets the handlers that this node runs.
   *
   * @throws `DUPLICATE_LIMIT` if two different limits have the same name.
   */
  setHandlers(handlers: readonly RegisteredHandler[]): void {
    const { store, events, messages, wake } = this.parts;
    this.#declared = declaredLimits(handlers);
    this.ignored.noteDeclared(this.#declared);
    this.#handlers = handlers;
    this.#limited.clear();
    for (const { definition } of handlers)
      if (definition.limits) this.#limited.set(definition.name, definition);
    this.#unlimitedNames = handlers.flatMap(({ definition }) => (definition.limits ? [] : definition.name));
    // A job with `atMostOnce` is reserved, and so waits like a job with limits.
    this.#hasLimits ||= this.#declared.length > 0 || handlers.some(({ definition }) => definition.atMostOnce);
    this.isActive ||= this.#hasLimits;
    if (!this.#declared.some(({ breaker }) => breaker)) return;
    this.breakers ??= new Breakers({
      store,
      events,
      onSent: (changes) => {
        // `behind` makes nodes release their unstarted jobs. After a freed trial, that could release the next trial.
        const behind = changes.some((change) => change !== 'freed');
        if (changes.length > 0) messages.newWork(LIMITS_LANE, rankOf('normal'), { behind });
        wake();
      },
    });
  }

  /**
   * Looks for jobs that wait for permits, because a node without limits would not claim those jobs. This is needed when the
   * node has a new handler, or may have missed a wakeup.
   */
  checkNow(): void {
    if (!this.#isChecking || this.#hasLimits) return;
    void Promise.all([this.reserved.check(), this.#checkForUnknownLimits()]).catch(
      (error: unknown) => this.#isChecking && this.parts.faults.failed('check of limits', error),
    );
  }

  startChecks(): void {
    this.#isChecking = true;
    // A node with limits finds reserved jobs anyway.
    if (!this.#hasLimits) this.reserved.start();
    this.#task.startNow();
  }

  async stopChecks(): Promise<void> {
    this.#isChecking = false;
    await Promise.all([this.reserved.stop(), this.#task.stop()]);
  }

  /** Declares the limits and scopes of the given handlers. */
  async declare(handlers = this.#handlers, declared = this.#declared): Promise<void> {
    const { store, jobs, settings } = this.parts;
    const names = new Set(handlers.map(({ definition }) => definition.name));
    const limits = declared.filter((limit) => limit.jobs.some(({ name }) => names.has(name)));
    if (settings.context?.tenant) await jobs.declareScopes(declaredScopes(handlers, settings.context.tenant));
    if (limits.length > 0) await store.declare(limits);
    const unscopedNames = settings.context?.tenant ? [] : [...names];
    await store.forgetQueues(unqueuedNames(handlers), unscopedNames);
  }

  /** A job with an `orderKey` waits like a job with limits, so a node without limits must start to look for such jobs. */
  noteWakeup(lane: string): void {
    if (this.#hasLimits || !lane.startsWith('#')) return;
    this.#hasLimits = this.#unlimitedNames.some((name) => orderLaneOf(name) === lane);
    if (this.#hasLimits) this.#updateIsActive();
  }

  /**
   * False while a handler's call of `ctx.limit().hold()` or a report to a circuit breaker is being written. A request
   * for jobs with limits could overtake that write, and start a job that the hold is meant to stop.
   */
  get mayAdmit(): boolean {
    return this.#holdsInFlight === 0 && !this.breakers?.sending;
  }

  /**
   * Claims jobs with limits. A job is claimed only if it can get all of its permits.
   */
  async admit(
    request: ExchangeRequest,
    options: Pick<AdmissionRequest, 'alone' | 'uncalledIds'>,
  ): Promise<AdmissionAnswer & ExchangeAnswer> {
    const { source, logger } = this.parts;
    const { limits: store } = source;
    const admission = { ...request, wantAhead: request.wantAhead ?? 0, limits: this.#declared, ...options };
    const answer = await this.#freed.reuseIn(() => this.held.admit(admission, (one) => store.admit(one)));
    this.#busy = answer.busy ? this.#busy + 1 : 0;
    if (this.#busy === BUSY_ADMISSIONS_BEFORE_WARNING) logger.warn('LIMIT_LOCK_BUSY');
    if (this.twins) await this.twins.check(answer.claimed);
    return { ...answer, ...NO_OUTCOMES };
  }

  /** Notes that a claim with these permits has ended. */
  freed(permits: readonly Permit[]): void {
    this.#freed.add(permits);
  }

  /** Notes that a claimed job will not start, and so costs nothing. If the job is the trial of a breaker, the next trial may start at once. */
  notStarted(job: ClaimedJob): void {
    for (const refund of refundsOf(job)) void this.costs.add(refund);
    const definition = job.isTrial && this.#limited.get(job.name);
    if (definition) this.breakers?.watch(job, definition)?.ended();
  }

  /**
   * Frees the permits of a canceled or timed-out job, once its handler is no longer running. The call is harmless if
   * the permits are already free.
   */
  releaseKept({ id, claimSeq }: ClaimRef): void {
    if (!this.isActive || this.#stop.signal.aborted) return;
    if (this.#toRelease.push({ id, claimSeq }) === 1) void inOwnContext(() => this.#sendReleases());
  }

  /**
   * Stops releasing the permits of canceled or timed-out jobs. The remaining permits become free when the node's
   * buckets are removed.
   */
  stop(): void {
    this.#stop.abort();
    this.costs.stop();
  }

  /** Implements `ctx.limit().hold()`: no job with this key starts under the limit for `forMs` milliseconds. */
  async hold(name: string, key: string, forMs: number): Promise<void> {
    const { store, messages, events, wake } = this.parts;
    this.#holdsInFlight += 1;
    try {
      await store.hold(name, key, forMs);
      messages.newWork(LIMITS_LANE, rankOf('normal'), { behind: true });
      const { perTenant } = this.#declared.find((limit) => limit.name === name) ?? {};
      events.emit('limit_held', { limit: name, ...shownKey(key, perTenant), forMs });
    } finally {
      this.#holdsInFlight -= 1;
      wake();
    }
  }

  /**
   * Checks for jobs that were enqueued with limits, although their handler on this node has none. If there are any, the
   * node starts to claim jobs with limits too. Otherwise those jobs would wait forever.
   */
  async #checkForUnknownLimits(): Promise<void> {
    const { store, wake } = this.parts;
    if (this.#unlimitedNames.length === 0) return;
    const names = await store.waitingNames(this.#unlimitedNames);
    if (names.length === 0) return;
    await this.reserved.check();
    // The waiting jobs may only be reserved, and then the node need not look for jobs with limits for ever.
    if (this.reserved.areExpected) return wake();
    this.#hasLimits = true;
    this.#updateIsActive();
  }

  #updateIsActive(): void {
    this.isActive = this.#hasLimits || this.reserved.areExpected;
    if (this.isActive) this.parts.wake();
  }

  /** Releases the permits of all claims in `#toRelease`, and retries after errors. Never rejects. */
  async #sendReleases(): Promise<void> {
    const { store, clock, faults, messages } = this.parts;
    const { signal } = this.#stop;
    const send = async (): Promise<void> => {
      while (this.#toRelease.length > 0 && !signal.aborted) {
        const claims = [...this.#toRelease];
        const hadPermits = await store.releasePermits(claims);
        faults.worked(RELEASE);
        if (hadPermits) messages.newWork(LIMITS_LANE, rankOf('normal'));
        this.#toRelease.splice(0, claims.length);
      }
    };
    const delayMs = (error: unknown, failures: number): number | undefined => {
      if (signal.aborted) return undefined;
      const ms = faultDelayMs(failures);
      faults.failed(RELEASE, error, ms);
      return ms;
    };
    // The retries end only when the node stops.
    await retry(send, { clock, delayMs, signal }).catch(() => undefined);
  }
}
