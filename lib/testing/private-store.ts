/**
 * Adapts the memory store and the intake (the service that inserts enqueued jobs) for `RatchetTestingModule`. A unit
 * test may call `compile()` without `init()`, and may pass a mock as `transaction`. Nothing here may start a timer or
 * depend on real time.
 */
import { ratchetError } from '../errors/catalogue.js';
import { BusinessKeyHeldError } from '../errors/enqueue-errors.js';
import { announceInterrupts } from '../client/control/cancel-news.js';
import { emitEnqueued, Intake, type IntakeOptions, type Submitted } from '../client/enqueue/intake/intake.js';
import type { Buffered } from '../client/enqueue/intake/save-buffer.js';
import type { EngineEvents } from '../events/engine-events.js';
import type { HandlerRegistry } from '../jobs/handler-registry.js';
import { LIVE_STATUSES } from '../jobs/job-status.js';
import type { ControlledJob, ControlStep, JobQuery } from '../store/jobs/job-control.js';
import type { JobRecords } from '../store/jobs/job-records.js';
import {
  changesNumbers,
  declaredLimits,
  type LimitStore,
  type LimitsWithin,
} from '../store/limits/limit-store.js';
import type { Inserted, NewJob } from '../store/jobs/new-job.js';
import type { MaybePromise } from '../support/timing/maybe-promise.js';
import type { ScheduleStore } from '../store/schedules/schedule-store.js';
import type { StepStore, StepWrite } from '../store/steps/step-store.js';
import type { Store, StoreConnection } from '../store/store.js';
import type { Clock } from '../support/timing/clock.js';
import { type Treatments, withMembers, withTreatments } from '../support/with-members.js';
import type { MemoryJobRecords } from '../stores/memory/memory-job-records.js';
import { declaredHere, withMappedRows } from './schedule-rows.js';
import { registerSchedules } from './job-source.js';
import type { MockTransaction, MockTransactions } from './mock-transactions.js';
import { bareKey } from '../jobs/rules/job-rules.js';
import { tenantInText } from '../jobs/values/job-extras.js';

/**
 * Wraps the memory store. No node starts in a unit test, so the limits and the `@Recurring` schedules
 * are written on the first call that needs them. The connection is never closed, so that a test can still read jobs
 * after `app.close()`.
 *
 * The memory store's own reply is right for a unit test, so a part or method needs no entry here unless it is an exception.
 */
export function privateStore(store: Store, handlers: HandlerRegistry, events: EngineEvents): Store {
  return {
    connect: async (context) => privateConnection(await store.connect(context), handlers, events),
  };
}

function privateConnection(
  store: StoreConnection,
  handlers: HandlerRegistry,
  events: EngineEvents,
): StoreConnection {
  const { jobs, nodes, limits, schedules, steps, statistics } = store;
  let declaring: Promise<void> | undefined;
  const declare = async () => (declaring ??= limits.declare(declaredLimits(handlers.all())));
  const forget = () => (declaring = undefined);
  handlers.watch({ added: forget, removed: forget });
  let registering: Promise<void> | undefined;
  const register = () => (registering ??= registerSchedules(schedules, handlers, events));
  const refuse = (what: string) => () => Promise.reject(ratchetError('TESTING_NEEDS_DATABASE', what));
  return withMembers<StoreConnection>(store, {
    // Unlike the other methods, `insert` does not first save the handlers' limits to the store. A provider may enqueue
    // while Nest is still creating other providers, and not all handlers can be found at that time.
    jobs: withMembers(after(declare, jobs), {
      insert: (given) => jobs.insert(given),
      cancelWithin: (query, mock) =>
        declare().then(() => cancelInMock(jobs, query, mock as MockTransaction | undefined)),
    }),
    // The tester sends no heartbeats and counts no executions, so `nodes` and `series` would return misleading data.
    nodes: withMembers(nodes, { nodes: refuse('RatchetMonitor.nodes') }),
    statistics: withMembers(after(declare, statistics), { series: refuse('RatchetStatistics.series') }),
    limits: after(
      declare,
      withMembers(limits, {
        within: (mock) => Promise.resolve(limitsInMock(limits, mock as MockTransaction | undefined)),
      }),
    ),
    schedules: after(register, declaredHere(servedHere(schedules, handlers), handlers)),
    steps: privateSteps(steps),
    close: () => Promise.resolve(),
  });
}

/** Wraps a store part so that each of its methods waits for `setUp` before it runs. A test's spy does not change `part`. */
function after<Part extends object>(setUp: () => Promise<void>, part: Part): Part {
  return new Proxy(Object.create(Reflect.getPrototypeOf(part)) as Part, {
    get(own, key): unknown {
      if (Object.hasOwn(own, key)) return Reflect.get(own, key);
      const member: unknown = Reflect.get(part, key);
      if (typeof member !== 'function' || key in Object.prototype) return member;
      return async (...parameters: unknown[]): Promise<unknown> => {
        await setUp();
        return Reflect.apply(member, part, parameters);
      };
    },
  });
}

/** Returns the result that the cancel would have now, and cancels at the commit. Without a mock, cancels immediately. */
async function cancelInMock(
  jobs: JobRecords,
  query: JobQuery,
  mock: MockTransaction | undefined,
): Promise<Pick<ControlStep, 'matched' | 'changed'>> {
  const cancel = (): Promise<ControlStep> => jobs.control({ kind: 'cancel' }, query);
  if (!mock) return await cancel();
  const { ids, businessKeys, names } = query;
  const stored = await jobs.find({ statuses: LIVE_STATUSES, ...query }, { limit: Number.MAX_SAFE_INTEGER });
  const own = mock.jobs.filter(
    ({ id, businessKey = '', name, metadata }) =>
      (query.tenant === undefined || tenantInText(metadata) === query.tenant) &&
      ids?.includes(id) !== false &&
      businessKeys?.includes(bareKey(businessKey)) !== false &&
      names?.includes(name) !== false,
  );
  const found = [...stored.jobs, ...own].filter(({ id }) => !mock.canceled.has(id));
  const step = { matched: found.length, changed: found.map(({ id }) => ({ id }) as ControlledJob) };
  // The caller only counts the jobs now. It reads them after the commit, to emit events and to abort handlers.
  mock.atCommit(async () => Object.assign(step, await cancel()));
  for (const { id, businessKey } of found) mock.canceled.set(id, businessKey);
  mock.keyedJobs = mock.keyedJobs.filter(({ id }) => !mock.canceled.has(id));
  return step;
}

/** Changes limits at the commit. Without a mock, changes them immediately. */
function limitsInMock(limits: LimitStore, mock: MockTransaction | undefined): LimitsWithin {
  return {
    find: async (name) => (await limits.list(name))[0],
    async override({ limit, key, numbers }) {
      const change = async (): Promise<boolean> =>
        key === undefined
          ? await limits.change(limit, numbers ? { kind: 'set', numbers } : { kind: 'clear' })
          : await limits.changeKey(limit, key, numbers);
      if (!mock) return await change();
      const [stored] = await (key === undefined
        ? limits.list(limit)
        : limits.keys(limit, { maxKeys: 1, key }));
      const earlier = mock.overrides.filter((other) => other.limit === limit && other.key === key);
      mock.atCommit(change);
      mock.overrides.push({ limit, key, numbers });
      return changesNumbers([stored?.changed, ...earlier.map((other) => other.numbers)], numbers);
    },
  };
}

/** Adds the writes in mock transactions to the steps of the memory store. */
function privateSteps(store: StepStore): StepStore {
  const write: StepStore['write'] = (writes) => store.write(writes.map(withoutDurations));
  const writeIn = async (transaction: unknown, work: () => Promise<void>): Promise<void> =>
    transaction ? (transaction as MockTransaction).atCommit(work) : await work();
  return withTreatments(store, {
    write,
    writeWithin: async (_, step) => (await write([step])).lost.length === 0,
    signal: (signal, transaction) => writeIn(transaction, () => store.signal(signal)),
    post: async (signal, transaction) => {
      if (!transaction) return await store.post(signal);
      // The holder may change before the commit. Finding none makes the caller enqueue, which decides at once.
      if (signal.to === 'holder' || signal.to.orNothing) return undefined;
      await writeIn(transaction, () => store.post(signal).then(() => undefined));
      return signal.to.id;
    },
    checkInboxes: 'takes no transaction',
    changeInbox: 'takes no transaction',
    countUnread: 'takes no transaction',
    closeBatch: (id, how, transaction) => writeIn(transaction, () => store.closeBatch(id, how)),
    openBatch: 'ignores its transaction',
    isWritable: 'ignores its transaction',
    noteWithin: 'ignores its transaction',
    load: 'takes no transaction',
    loadPage: 'takes no transaction',
    loadResults: 'takes no transaction',
    requireStorable: 'takes no transaction',
    noteCommitted: 'takes no transaction',
    checkWaits: 'takes no transaction',
    endWaits: 'takes no transaction',
    steps: 'takes no transaction',
    forkSource: 'takes no transaction',
    wake: 'takes no transaction',
    isAwaited: 'takes no transaction',
    isAwaitedPerTenant: 'takes no transaction',
    removeTenant: 'takes no transaction',
    removeBatches: 'takes no transaction',
    isInUse: 'takes no transaction',
    checkBatches: 'takes no transaction',
    batch: 'takes no transaction',
    batchProgress: 'takes no transaction',
    hasOnceWork: 'takes no transaction',
  } satisfies Treatments<StepStore, 'ignores its transaction' | 'takes no transaction'>);
}

/**
 * Sets the duration of each step to zero. The store calculates a step's start time by subtracting the duration from the
 * test's fake clock. A duration that was measured in real time would distort that start time.
 */
function withoutDurations(write: StepWrite): StepWrite {
  return { ...write, records: write.records.map((record) => ({ ...record, tookMs: 0 })) };
}

/**
 * Makes the store report that a node can run a schedule if this app has a handler for its job. This applies even before
 * the tester has registered as a node.
 */
function servedHere(store: ScheduleStore, handlers: HandlerRegistry): ScheduleStore {
  return withMappedRows(store, (row) => ({ ...row, served: handlers.find(row.template.name) !== undefined }));
}

export interface ImmediateIntakeParts extends IntakeOptions {
  readonly clock: Clock;
  readonly mocks: MockTransactions;
}

/**
 * Inserts each job immediately, without batching or buffering. Only the transaction of a transactional handler or step
 * holds a write back. Any other transaction that the caller passes is ignored.
 */
export class ImmediateIntake extends Intake {
  readonly mocks: MockTransactions;

  constructor(private readonly parts: ImmediateIntakeParts) {
    super(parts);
    this.mocks = parts.mocks;
  }

  override async submit(pendingJob: MaybePromise<NewJob>, transaction?: unknown): Promise<Submitted> {
    const pendingJobs = Promise.resolve(pendingJob).then((job) => [job]);
    const [inserted] = await this.submitMany(pendingJobs, transaction);
    if (!inserted) throw new TypeError('The job store returned no result for an inserted job.');
    return inserted;
  }

  override async submitMany(
    pendingJobs: Promise<readonly NewJob[]>,
    transaction?: unknown,
  ): Promise<readonly Submitted[]> {
    const mock = this.mocks.find(transaction);
    if (!mock) return await this.#insert(await pendingJobs);
    // The promise is awaited only after the earlier calls, so it must not count as an unhandled rejection until then.
    pendingJobs.catch(() => undefined);
    return await mock.serially(async () => this.#insertAtCommit(await pendingJobs, mock));
  }

  override async submitBuffered(pendingJobs: Promise<readonly NewJob[]>): Promise<Buffered> {
    await this.submitMany(pendingJobs);
    return { saved: Promise.resolve() };
  }

  override async within<T>(
    transaction: unknown,
    work: (inside: unknown) => Promise<T>,
    afterCommit?: () => void,
  ): Promise<T> {
    const mock = this.mocks.find(transaction);
    if (!mock) return await work(undefined).finally(afterCommit);
    const result = await mock.serially(() => work(mock));
    if (afterCommit) mock.afterCommit(afterCommit);
    return result;
  }

  async #insert(jobs: readonly NewJob[]): Promise<readonly Submitted[]> {
    const { store, messages, events, clock } = this.parts;
    const inserted = await store.insert(jobs);
    announceInterrupts(messages, events, inserted);
    emitEnqueued(events, jobs, inserted, clock.now().getTime());
    return this.accept(jobs, inserted);
  }

  /** Returns the results that the insert would have now, and inserts the jobs when the transaction commits. */
  async #insertAtCommit(jobs: readonly NewJob[], mock: MockTransaction): Promise<readonly Submitted[]> {
    // The jobs of a batch have no keys, so nothing can reject them.
    const tried = jobs[0]?.batch
      ? jobs.map(({ id }): Inserted => ({ outcome: 'created', id }))
      : await this.#tryInsert(jobs, mock);
    const results = this.accept(jobs, tried);
    if (results.every((result) => 'id' in result)) {
      mock.atCommit(async () => requireInserted(jobs, await this.#insert(jobs)));
      mock.jobs.push(...jobs.filter((_, index) => results[index]?.outcome === 'created'));
    }
    return results.map((result) => ({ ...result, within: mock.arrival }));
  }

  /** Checks the keys of jobs against the stored jobs, and against the earlier jobs of the transaction. */
  async #tryInsert(jobs: readonly NewJob[], mock: MockTransaction): Promise<readonly Inserted[]> {
    // Within one insert, a job cannot replace another. So the earlier jobs that these jobs replace are left out.
    const replacedKeys = new Set(
      jobs.flatMap((job) =>
        job.onConflict === 'replace' || job.onConflict === 'interrupt' ? (job.businessKey ?? []) : [],
      ),
    );
    const earlier = mock.keyedJobs.filter(({ businessKey = '' }) => !replacedKeys.has(businessKey));
    // A job that the transaction has canceled holds its key until the commit, so the check uses another key in its place.
    const freedKeys = new Set(mock.canceled.values());
    const tried = await (this.parts.store as MemoryJobRecords).tryInsert(
      [...earlier, ...jobs].map((job) =>
        job.businessKey && freedKeys.has(job.businessKey)
          ? { ...job, businessKey: `\0${job.businessKey}` }
          : job,
      ),
    );
    const hasKey = (job: NewJob): boolean => Boolean(job.businessKey ?? job.idempotencyKey ?? job.debounce);
    if (tried.every((result) => 'id' in result)) mock.keyedJobs = [...earlier, ...jobs.filter(hasKey)];
    return tried.slice(earlier.length);
  }
}

/** Fails a commit if the store no longer accepts a job that it accepted during the transaction. */
function requireInserted(jobs: readonly NewJob[], inserted: readonly Inserted[]): void {
  for (const [index, { businessKey = '', parent }] of jobs.entries()) {
    const result = inserted[index];
    if (result?.outcome === 'held')
      throw new BusinessKeyHeldError(bareKey(businessKey), result.holder, false);
    if (result?.outcome === 'fenced')
      throw ratchetError('CLAIM_LOST', parent?.id ?? '', parent?.claimSeq ?? '');
  }
}
