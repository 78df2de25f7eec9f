/**
 * Lets a running node follow the handlers that the app registers and unregisters. The registry calls this. After a
 * change, the node must be like a node that has started with the same handlers.
 *
 * A removal stops claims at once. An addition is first declared to the store, because a job that fails before the store
 * knows its failure handler never gets that handler's call.
 *
 * A declaration lists all handlers, so its cost grows with their number. A node with many handlers therefore pauses after
 * each declaration. During the pause, a call waits only until the store knows its own limits or failure handler, and the rest
 * follows afterwards.
 *
 * Hung handlers stop the claims of their name in the same way. That is not declared, because the node still has the handler.
 */
import { setImmediate } from 'node:timers';
import { counted } from '../../errors/wording.js';
import { currentJob } from '../../jobs/current-job.js';
import { FAILURE_SUFFIX } from '../../jobs/definition/define-job.js';
import { failureHandlersOf } from '../../jobs/definition/job-failure.js';
import type { HandlerRegistry, HandlerWatcher, RegisteredHandler } from '../../jobs/handler-registry.js';
import { declaredLimits } from '../../store/limits/limit-store.js';
import type { NodeRegistry } from '../../store/nodes/node-registry.js';
import type { ClaimSource } from '../../store/wrappers/claimed-jobs.js';
import { Alarm, inOwnContext, sleep, Waiters, within } from '../../support/timing/clock.js';
import type { NodeSlots } from '../buckets/slots.js';
import type { Claimer } from '../claiming/claimer.js';
import type { HungHandlerWatch } from '../execution/hung-handler-watch.js';
import type { NodeLimits } from '../limits/node-limits.js';
import type { NodeBasics } from '../basics/node-basics.js';
import type { NodeBuckets } from './node-buckets.js';
import type { Registration } from './registration.js';
import type { ServedHandlers } from '../buckets/served-handlers.js';
import type { StoreRetries } from '../basics/store-retries.js';

const DECLARATION = 'registration of handlers';
/** The app waits at most this long for a declaration, so that an outage cannot block its startup. */
const MAX_WAIT_MS = 5_000;
/** A failed request can still reach the database after a newer one. So the node declares again after this time. */
const REPEAT_AFTER_FAULT_MS = 60_000;
/** A removal polls the node's memory for the end of its jobs, so that other jobs pay nothing for this wait. */
const END_POLL_MS = 10;
const MAX_HANDLERS_WITHOUT_PAUSE = 100;
/** The pause is about ten times as long as a declaration, so declarations take a fixed part of the node's time. */
const PAUSE_MS_PER_HANDLER = 0.1;

export interface HandlerChangesParts extends Pick<NodeBasics, 'clock' | 'logger'> {
  readonly registry: Pick<HandlerRegistry, 'find' | 'firstUserOf'>;
  readonly drainTimeoutMs: number;
  readonly served: ServedHandlers;
  readonly source: ClaimSource;
  readonly nodes: Pick<NodeRegistry, 'declareFailureHandlers'>;
  readonly registration: Registration;
  readonly retries: StoreRetries;
  readonly limits: NodeLimits;
  readonly slots: NodeSlots;
  readonly buckets: NodeBuckets;
  readonly claimer: Claimer;
  readonly hungHandlers: Pick<HungHandlerWatch, 'stoppedNames'>;
}

export class HandlerChanges implements HandlerWatcher {
  readonly #repeat: Alarm;
  readonly #pause: Alarm;
  /** The handlers that the store is known to have. */
  #declared: ReadonlySet<RegisteredHandler>;
  /** The lanes of the handlers in the last declaration. With `serveLanes`, the node may not serve all of them. */
  #lanes = new Set<string>();
  /** The calls that wait for the next declaration. */
  #waiters = new Waiters();
  readonly #added: RegisteredHandler[] = [];
  /** The number of handlers that the claimer last followed. */
  #followed: number;
  #isDeclaring = false;
  #isPostponed = false;
  /** True if the next declaration must not wait for the end of the pause. */
  #isUrgent = false;
  #hasEverChanged = false;
  #isOutdated = false;
  #isOverdue = false;
  #state: 'opening' | 'open' | 'closed' = 'opening';

  constructor(private readonly parts: HandlerChangesParts) {
    this.#declared = new Set(parts.served.all);
    this.#followed = parts.served.claimable.size;
    this.#repeat = new Alarm(parts.clock, { background: true });
    this.#pause = new Alarm(parts.clock, { background: true });
  }

  added(handler: RegisteredHandler): Promise<void> {
    const { served, logger } = this.parts;
    const { owner, definition, failureOf } = handler;
    if (this.#state === 'closed') logger.warn('HANDLER_ADDED_LATE', { handler: owner });
    else this.#added.push(handler);
    if (failureOf && this.#state === 'open') served.stopClaiming(failureOf.name);
    // The caller may expect the new lane to be open.
    if (!this.#lanes.has(definition.lane)) this.#isUrgent = true;
    return this.#changed();
  }

  async removed({ definition: { name } }: RegisteredHandler): Promise<void> {
    // A job whose own handler is gone must not wait, because it could wait for itself, or for a job that waits for it.
    const caller = currentJob();
    const mayWait = !caller || this.parts.registry.find(caller.name) !== undefined;
    this.#withdraw(name);
    await Promise.all([this.#changed(), mayWait && this.#whenJobsEnded(name)]);
  }

  /** Declares the changes that were made while the node was opening, and follows all later changes. */
  open(): void {
    this.#state = 'open';
    this.restore();
  }

  /** Declares the handlers again, because the store may have lost a change. */
  restore(): void {
    this.#isUrgent = true;
    if (this.#hasEverChanged) void this.#changed();
  }

  close(): void {
    this.#state = 'closed';
    this.#repeat.clear();
    this.#pause.clear();
    this.#waiters.notify();
  }

  /** Handles all changes of one tick together. Never rejects. */
  #changed(): Promise<void> {
    this.#isOutdated = this.#hasEverChanged = true;
    if (this.#state !== 'open') return Promise.resolve();
    if (!this.#isDeclaring)
      inOwnContext(() => void Promise.resolve().then(() => this.#declareUntilCurrent()));
    this.#isDeclaring = true;
    return this.#waiters.wait(this.#isOverdue);
  }

  async #declareUntilCurrent(): Promise<void> {
    const { clock, retries, logger, served } = this.parts;
    while (this.#isOutdated && this.#state === 'open') {
      const waiters = this.#waiters;
      this.#waiters = new Waiters();
      this.#isPostponed = this.#pause.isSet && !this.#isUrgent;
      this.#isOutdated = this.#isUrgent = false;
      const added = this.#added.splice(0);
      const declaration = retries.logFailure(
        DECLARATION,
        this.#isPostponed ? this.#declareOnly(added) : this.#declare(),
      );
      this.#isOverdue = !(await within(clock, MAX_WAIT_MS, declaration));
      waiters.notify();
      if (this.#isOverdue) {
        this.#waiters.notify();
        logger.warn('HANDLERS_NOT_SAVED', { seconds: MAX_WAIT_MS / 1_000 });
      }
      await declaration;
      this.#isOverdue = false;
      // The caller continues before the first claim, because its next line may register the job's failure handler.
      await new Promise(setImmediate);
      if (this.#isPostponed) continue;
      this.#declared = new Set(served.all);
      this.updateClaims();
      if (served.all.length > MAX_HANDLERS_WITHOUT_PAUSE)
        this.#pause.set(served.all.length * PAUSE_MS_PER_HANDLER, () => this.#isPostponed && this.restore());
    }
    this.#isDeclaring = false;
  }

  async #declare(): Promise<void> {
    const { served, source, limits, slots, registration, retries, buckets } = this.parts;
    served.readRegistry();
    this.#lanes = new Set(served.all.map(({ definition }) => definition.lane));
    source.update();
    limits.setHandlers(served.all);
    slots.setLanes(served.lanes);
    await retries.until(DECLARATION, async () => {
      await this.#repeatAfterFault(registration.update());
      // The limits come second, because the store keeps a limit's job names while some node lists those names.
      const added = served.all.filter((handler) => !this.#declared.has(handler));
      if (added.length > 0) await limits.declare(added);
    });
    await buckets.followLanes();
  }

  /** Declares what must not wait for the end of the pause. The cost does not depend on the node's other handlers. */
  async #declareOnly(added: readonly RegisteredHandler[]): Promise<void> {
    const { registry, limits, retries, nodes } = this.parts;
    const handlers = added.filter((handler) => registry.find(handler.definition.name) === handler);
    // A job on another node may fail at any time.
    const failureHandlers = failureHandlersOf(handlers);
    if (failureHandlers.length > 0)
      await retries.until(DECLARATION, () =>
        this.#repeatAfterFault(nodes.declareFailureHandlers(failureHandlers)),
      );
    // An earlier user of a shared limit has declared that limit, whose cost grows with the number of its users.
    const names = new Set(handlers.map(({ definition }) => definition.name));
    const own = declaredLimits(handlers).filter(({ name }) =>
      names.has(registry.firstUserOf?.(name)?.definition.name ?? ''),
    );
    if (names.size > 0) await retries.until(DECLARATION, () => limits.declare(handlers, own));
  }

  #repeatAfterFault(request: Promise<void>): Promise<void> {
    return request.catch((error: unknown) => {
      this.#repeat.set(REPEAT_AFTER_FAULT_MS, () => this.restore());
      throw error;
    });
  }

  #withdraw(name: string): void {
    this.parts.served.stopClaiming(name);
    for (const bucket of this.parts.buckets.all) inOwnContext(() => bucket.withdraw(name));
  }

  /** Makes the node claim for its declared handlers, except for the names that hung handlers have stopped. */
  updateClaims(): void {
    const { served, registry, claimer, limits, hungHandlers } = this.parts;
    const stopped = hungHandlers.stoppedNames();
    for (const name of stopped) if (served.claimable.has(name)) this.#withdraw(name);
    const handlers = [...this.#declared].filter((handler) => {
      const { name } = handler.definition;
      if (stopped.includes(name)) return false;
      return (
        registry.find(name) === handler && this.#declared.has(registry.find(name + FAILURE_SUFFIX) ?? handler)
      );
    });
    const hasNew = handlers.some(({ definition }) => !served.claimable.has(definition.name));
    if (this.#state !== 'open' || (!hasNew && handlers.length === this.#followed)) return;
    this.#followed = handlers.length;
    served.claimFor(handlers);
    claimer.followHandlers();
    if (hasNew) limits.checkNow();
  }

  /** Waits until the running jobs with this name have ended and are recorded, for at most the drain timeout. */
  async #whenJobsEnded(name: string): Promise<void> {
    const { buckets, clock, logger, drainTimeoutMs } = this.parts;
    const unrecorded = () => buckets.all.flatMap((bucket) => bucket.unrecordedJobs());
    const awaited = new Set(
      unrecorded().flatMap((job) => (job.name === name ? `${job.id} ${job.claimSeq}` : [])),
    );
    const untilMs = clock.monotonicMs() + drainTimeoutMs;
    for (let left = awaited.size; left > 0 && !buckets.isStopped;) {
      if (clock.monotonicMs() >= untilMs)
        return void logger.warn('HANDLER_STILL_RUNNING', {
          jobName: name,
          jobs: counted(left, 'job has', 'jobs have'),
          drainTimeoutMs,
        });
      await sleep(clock, END_POLL_MS);
      left = unrecorded().filter(({ id, claimSeq }) => awaited.has(`${id} ${claimSeq}`)).length;
    }
  }
}
