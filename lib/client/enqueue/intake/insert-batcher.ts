/**
 * Controls how enqueues outside a transaction wait for their insert. `Intake` and `SaveBuffer` use these classes.
 * - `InsertBatcher` combines jobs that have no business key or idempotency key into one statement.
 * - `KeyedInsertQueue` runs the inserts for the same key one after another, and waits for locked keys.
 * - `Backlog` caps how many jobs and bytes may wait.
 */
import { setImmediate } from 'node:timers';
import { ratchetError, type RatchetErrorOf } from '../../../errors/catalogue.js';
import { isKeyUnavailable } from '../../../errors/encryption-error.js';
import { priorityOf } from '../../../jobs/definition/priority.js';
import { hasStatedKey, type Inserted, type NewJob } from '../../../store/jobs/new-job.js';
import { keyErrorOf } from '../../../store/rules/keys.js';
import { faultKindOf, isKeyLocked, mayBeOneRow } from '../../../store/faults/store-fault.js';
import { inOwnContext, realTime, sleep } from '../../../support/timing/clock.js';
import { retryDelayMs, type RetryPace } from '../../../support/timing/retry.js';
import type { InsertRetry } from './insert-retry.js';

/** The maximum number of jobs in a combined insert. A single call that is larger is still sent whole. */
const MAX_GROUP_JOBS = 1_000;
const MAX_GROUP_BYTES = 1_000_000;
/**
 * The number of inserts that may run at once. With two, the next insert can be built while the current insert commits.
 * More would only make each insert smaller.
 */
const DEFAULT_IN_FLIGHT = 2;

/** An enqueue call that waits for its insert. The jobs of a call are never split across statements. */
interface WaitingCall {
  readonly jobs: readonly NewJob[];
  readonly resolve: (inserted: readonly Accepted[]) => void;
  readonly reject: (error: unknown) => void;
}

export interface InsertBatcherSettings {
  /** Caps the jobs that may wait for an insert. */
  readonly waiting?: Backlog;
  /** The number of inserts that may run at once. With 1, jobs are committed in call order. @defaultValue `2` */
  readonly inFlight?: number;
}

/**
 * Enqueue calls that may be combined into one insert. Calls without a parent job share one queue, and each execution of
 * a parent job has its own queue. The reason is that the whole insert is rejected if the node has lost its claim on a
 * parent. Calls with an `orderKey` have a queue too, because their insert can wait for a tenant's open transaction.
 */
type Queue = WaitingCall[];

/**
 * Saves jobs that are enqueued at the same moment with a single insert. There is no batching timer. The first insert is
 * sent at the end of the current event loop tick, and calls that arrive while inserts are running join the next insert.
 *
 * Use this class only outside transactions, and only for jobs without a business key or idempotency key. A key that an
 * open transaction has locked would block all other jobs of the insert. If one invalid job makes an insert fail, the
 * insert is retried in smaller parts, so that the other calls still succeed.
 */
export class InsertBatcher {
  readonly #queues = new Map<string, Queue>();
  readonly #waiting: Backlog;
  readonly #maxInFlight: number;
  #inFlight = 0;
  #scheduled = false;

  constructor(
    private readonly inserts: Pick<InsertRetry, 'insert'>,
    /** Called after each commit. Must not throw. */
    private readonly committed: (jobs: readonly NewJob[], inserted: readonly Inserted[]) => void,
    { waiting = new Backlog(), inFlight = DEFAULT_IN_FLIGHT }: InsertBatcherSettings = {},
  ) {
    this.#waiting = waiting;
    this.#maxInFlight = inFlight;
  }

  /**
   * Resolves when the jobs are committed. Either all jobs are saved or none. All jobs of a call must have the same
   * parent, or no parent.
   *
   * @throws `INTAKE_FULL` if too many jobs are already waiting.
   * @throws `PRIORITY_DISABLED` if the priority of any of these jobs is disabled.
   */
  async add(jobs: readonly NewJob[]): Promise<readonly Accepted[]> {
    this.#waiting.enter(jobs);
    return await new Promise((resolve, reject) => {
      const parent = jobs[0]?.parent;
      const mayWait = jobs.some((job) => job.limits && !job.isBuffered && hasStatedKey(job));
      const queueKey = parent ? `${parent.id}/${parent.claimSeq}` : mayWait ? 'orderKey' : '';
      const queue = this.#queues.get(queueKey);
      if (queue) queue.push({ jobs, resolve, reject });
      else this.#queues.set(queueKey, [{ jobs, resolve, reject }]);
      this.#schedule();
    });
  }

  /** Rejects all calls whose insert has not been sent yet. */
  abandon(reason: () => unknown): void {
    const left = [...this.#queues.values()].flat();
    this.#queues.clear();
    for (const { jobs, reject } of left) {
      this.#waiting.leave(jobs);
      reject(reason());
    }
  }

  #schedule(): void {
    if (this.#scheduled || this.#inFlight >= this.#maxInFlight || this.#queues.size === 0) return;
    this.#scheduled = true;
    // `setImmediate` runs after the pending microtasks, so all calls of one `Promise.all` join the same insert.
    setImmediate(() => {
      this.#scheduled = false;
      // The insert serves many callers, and must not run in the async context of any single caller.
      void inOwnContext(() => this.#sendNextGroup());
    });
  }

  async #sendNextGroup(): Promise<void> {
    const group = this.#take();
    this.#inFlight += 1;
    this.#schedule();
    await this.#save(group);
    this.#inFlight -= 1;
    this.#schedule();
  }

  /**
   * Takes the enqueue calls for the next insert from the queue at the front of the list. If calls remain in that queue,
   * it moves to the back of the list, so that the other queues get their turn.
   */
  #take(): WaitingCall[] {
    for (const [queueKey, queue] of this.#queues) {
      let count = 0;
      let bytes = 0;
      let calls = 0;
      for (const { jobs } of queue) {
        const more = jobs.reduce((sum, { payload }) => sum + payload.length, 0);
        if (calls > 0 && (count + jobs.length > MAX_GROUP_JOBS || bytes + more > MAX_GROUP_BYTES)) break;
        calls += 1;
        count += jobs.length;
        bytes += more;
      }
      const group = queue.splice(0, calls);
      this.#queues.delete(queueKey);
      if (queue.length > 0) this.#queues.set(queueKey, queue);
      for (const { jobs } of group) this.#waiting.leave(jobs);
      return group;
    }
    return [];
  }

  /**
   * Inserts the jobs of several enqueue calls together, and resolves or rejects each call. This method itself never
   * rejects. It returns the insert's error if that error made all of the calls fail, and otherwise `undefined`.
   */
  async #save(group: readonly WaitingCall[]): Promise<unknown> {
    if (group.length === 0) return undefined;
    const jobs = group.flatMap((waiting) => waiting.jobs);
    let inserted: readonly Inserted[];
    try {
      inserted = await this.inserts.insert(jobs);
    } catch (error) {
      return await this.#retryInParts(group, error);
    }
    // The insert has committed, so these jobs must not be sent again. The exception is a call that the store skipped
    // (`left_out`) only because another call of the group was rejected.
    const again: WaitingCall[] = [];
    let at = 0;
    for (const waiting of group) {
      const { jobs: own, resolve, reject } = waiting;
      const results = inserted.slice(at, (at += own.length));
      const refusal = (own[0] && keyErrorOf(own[0], results[0])) ?? refusalOf(own, results);
      if (refusal) reject(refusal);
      else if (results.some(({ outcome }) => outcome === 'left_out')) again.push(waiting);
      else if (results.length === own.length) resolve(requireAccepted(own, results));
      else reject(new TypeError('The job store returned fewer results than the number of jobs to insert.'));
    }
    this.committed(jobs, inserted);
    return again.length === group.length ? this.#fail(again) : await this.#save(again);
  }

  #fail(group: readonly WaitingCall[]): undefined {
    const error = new TypeError('The job store skipped jobs of an insert, although it rejected no job.');
    for (const { reject } of group) reject(error);
  }

  /** Handles a failed insert. If a single row may be the cause, retries the group in smaller parts. */
  async #retryInParts(group: readonly WaitingCall[], error: unknown): Promise<unknown> {
    if (isKeyUnavailable(error)) return await this.#saveOnlyPlain(group, error);
    const kind = faultKindOf(error);
    const rest = group.slice(1);
    if (rest.length === 0 || (kind !== 'bad_row' && kind !== 'fatal')) {
      for (const { reject } of group) reject(error);
      return error;
    }
    if (mayBeOneRow(error)) {
      const middle = Math.ceil(group.length / 2);
      await this.#save(group.slice(0, middle));
      await this.#save(group.slice(middle));
      return undefined;
    }
    // An error such as a missing grant or table fails every row. Try the first and the last call alone. If both fail,
    // reject the rest instead of sending up to a thousand statements that would fail too.
    const first = await this.#save(group.slice(0, 1));
    const last = await this.#save(rest.slice(-1));
    const middle = rest.slice(0, -1);
    if (first === undefined || last === undefined) return await this.#save(middle);
    for (const { reject } of middle) reject(error);
    return error;
  }

  /** Rejects the calls that need the missing data key, and saves the calls whose jobs have `encrypted: false`. */
  async #saveOnlyPlain(group: readonly WaitingCall[], error: unknown): Promise<unknown> {
    const plain = new Set(group.filter(({ jobs }) => jobs.every(({ isPlain }) => isPlain)));
    // A group without an encrypted job would fail in the same way again.
    if (plain.size === group.length) plain.clear();
    for (const call of group) if (!plain.has(call)) call.reject(error);
    return plain.size > 0 ? await this.#save([...plain]) : error;
  }
}

/** The number of inserts with keys that may run at once, so that a burst of them leaves connections for the app. */
const MAX_KEYED_INSERTS = 5;
/** The number of repeated inserts for locked keys that may run at once. The other slots stay free for new calls. */
const MAX_REPEATED_INSERTS = 2;
/** The pauses between the attempts of a call whose key an open transaction holds. */
export const KEY_WAIT_PACE: RetryPace = { firstMs: 5, maxMs: 100, jitter: 0.5 };

/**
 * Runs work for the same key one call at a time, in call order, within this process. Only a few calls run at once in
 * total. Without this class, a thousand enqueues with the same key would wait for each other inside the database, and
 * each would hold a connection from the app's pool.
 *
 * If an open transaction holds a key, the work rejects with `KeyLockedError`, and is repeated after a pause. During the
 * pause, the call has neither a slot nor a connection.
 */
export class KeyedInsertQueue {
  /** For each key, the end of its last call. If that call gave up on a locked key, the result says when its wait began. */
  readonly #tails = new Map<string, Promise<number | undefined>>();
  readonly #slots = new Slots(MAX_KEYED_INSERTS);
  readonly #repeatSlots = new Slots(MAX_REPEATED_INSERTS);

  /**
   * Runs `work` once no earlier call in this process holds any of these keys. Rejects if `work` rejects.
   *
   * @param work - Gets the time for which the call has waited for a locked key.
   * @param stepAside - If given, the call lets later calls pass during its pauses, because most of its keys may be
   * free. The function is called before each pause.
   */
  async run<T>(
    keys: readonly string[],
    work: (waitedMs: number) => Promise<T>,
    stepAside?: () => void,
  ): Promise<T> {
    const calledAtMs = realTime.monotonicMs();
    let position = this.#join(keys);
    let lockedAtMs: number | undefined;
    let waitedMs = 0;
    const attempt = (): Promise<T> =>
      this.#slots.run(() =>
        work((waitedMs = lockedAtMs === undefined ? 0 : realTime.monotonicMs() - lockedAtMs)),
      );
    try {
      for (let failures = 0; ; failures += 1) {
        const earlierMs = (await position.reached).find((ms) => ms !== undefined);
        // The time behind a call that gave up counts too. Otherwise the waits for one key would add up.
        if (earlierMs !== undefined) lockedAtMs ??= Math.max(earlierMs, calledAtMs);
        try {
          return await (failures > 0 ? this.#repeatSlots.run(attempt) : attempt());
        } catch (error) {
          if (!isKeyLocked(error)) throw error;
          lockedAtMs ??= realTime.monotonicMs();
          if (waitedMs >= error.maxKeyWaitMs) {
            position.leave(lockedAtMs);
            throw error;
          }
        }
        stepAside?.();
        if (stepAside) position.leave();
        await sleep(realTime, retryDelayMs(KEY_WAIT_PACE, failures + 1));
        if (stepAside) position = this.#join(keys);
      }
    } finally {
      position.leave();
    }
  }

  /** Joins the queues of all keys in one synchronous step, so two calls can never deadlock. */
  #join(keys: readonly string[]): {
    reached: Promise<(number | undefined)[]>;
    leave(lockedAtMs?: number): void;
  } {
    const reached = Promise.all(keys.flatMap((key) => this.#tails.get(key) ?? []));
    const { promise: finished, resolve: done } = Promise.withResolvers<number | undefined>();
    for (const key of keys) this.#tails.set(key, finished);
    const leave = (lockedAtMs?: number): void => {
      for (const key of keys) if (this.#tails.get(key) === finished) this.#tails.delete(key);
      done(lockedAtMs);
    };
    return { reached, leave };
  }
}

/** Runs a limited number of functions at once, in call order. */
class Slots {
  readonly #queue: (() => void)[] = [];

  constructor(private free: number) {}

  async run<T>(work: () => Promise<T>): Promise<T> {
    if (this.free > 0) this.free -= 1;
    else await new Promise<void>((resolve) => this.#queue.push(resolve));
    try {
      return await work();
    } finally {
      // The slot goes directly to the next function. Otherwise a new call could take the slot in between.
      const next = this.#queue.shift();
      if (next) next();
      else this.free += 1;
    }
  }
}

export interface BacklogLimits {
  readonly jobs: number;
  readonly bytes: number;
}

const LIMITS: BacklogLimits = { jobs: 100_000, bytes: 256_000_000 };

/**
 * Counts the jobs and bytes that wait for an insert, and rejects new jobs above the limits. A full backlog means that
 * the process enqueues faster than the database can save, or that the database does not reply. Callers then get an
 * error, so that memory does not grow without bound.
 */
export class Backlog {
  #jobs = 0;
  #bytes = 0;

  constructor(private readonly limits = LIMITS) {}

  /** The number of jobs that are waiting. */
  get jobs(): number {
    return this.#jobs;
  }

  /**
   * Adds jobs to the backlog. Call `leave` with the same jobs later. If the backlog is empty, a single call may exceed
   * the limits.
   *
   * @throws `INTAKE_FULL` if the jobs do not fit.
   */
  enter(jobs: readonly NewJob[]): void {
    if (!this.hasCapacityFor(jobs)) throw ratchetError('INTAKE_FULL', this.#jobs);
    this.#jobs += jobs.length;
    this.#bytes += bytesOf(jobs);
  }

  hasCapacityFor(jobs: readonly NewJob[]): boolean {
    const { limits } = this;
    if (this.#jobs === 0) return true;
    return this.#jobs + jobs.length <= limits.jobs && this.#bytes + bytesOf(jobs) <= limits.bytes;
  }

  leave(jobs: readonly NewJob[]): void {
    this.#jobs -= jobs.length;
    this.#bytes -= bytesOf(jobs);
  }
}

function bytesOf(jobs: readonly NewJob[]): number {
  return jobs.reduce((sum, { payload, metadata = '' }) => sum + payload.length + metadata.length, 0);
}

/**
 * The insert result of a job whose priority is not disabled. The job may still have been rejected because of a key, or
 * because its parent has lost its claim.
 */
export type Accepted = Exclude<Inserted, { readonly outcome: 'disabled' }>;

/** Returns the error for the first job whose priority is disabled, or `undefined` if there is no such job. */
function refusalOf(
  jobs: readonly NewJob[],
  inserted: readonly Inserted[],
): RatchetErrorOf<'PRIORITY_DISABLED'> | undefined {
  for (const [index, result] of inserted.entries()) {
    const job = jobs[index];
    if (job && result.outcome === 'disabled') {
      return ratchetError('PRIORITY_DISABLED', job.name, job.lane, priorityOf(job.priority), result.nodes);
    }
  }
  return undefined;
}

/**
 * Returns the insert results, after checking that no job was rejected for its priority.
 *
 * @throws `PRIORITY_DISABLED` if a job's priority is disabled. None of the jobs was saved in that case.
 */
export function requireAccepted(jobs: readonly NewJob[], inserted: readonly Inserted[]): readonly Accepted[] {
  const refusal = refusalOf(jobs, inserted);
  if (refusal) throw refusal;
  return inserted.filter((result): result is Accepted => result.outcome !== 'disabled');
}
