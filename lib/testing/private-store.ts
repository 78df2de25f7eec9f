/**
 * Adapts the memory store and the intake (the service that inserts enqueued jobs) for `RatchetTestingModule`. A unit
 * test may call `compile()` without `init()`, and may pass a mock as `transaction`. Nothing here may start a timer or
 * depend on real time.
 */
import { requireAccepted } from '../client/intake/insert-batcher.js';
import { emitEnqueued, Intake, type IntakeOptions, type Submitted } from '../client/intake/intake.js';
import type { Buffered } from '../client/intake/save-buffer.js';
import type { EngineEvents } from '../events/engine-events.js';
import type { HandlerRegistry } from '../jobs/handler-registry.js';
import { declaredLimits } from '../store/limit-store.js';
import type { NewJob } from '../store/new-job.js';
import type { MaybePromise } from '../support/timing/maybe-promise.js';
import type { ScheduleRow, ScheduleStore } from '../store/schedule-store.js';
import type { StepWrite } from '../store/step-store.js';
import type { StoreConnection } from '../store/store.js';
import type { Clock } from '../support/timing/clock.js';
import { registerSchedules } from './job-source.js';
import { TestingNeedsDatabaseError } from './testing-errors.js';
import { viewOf, withMethods } from './traces.js';

/**
 * Wraps the connection to the memory store. No node starts in a unit test, so the limits and the `@Recurring` schedules
 * are written on the first call that needs them. The connection is never closed, so that a test can still read jobs
 * after `app.close()`.
 */
export function privateConnection(
  store: StoreConnection,
  handlers: HandlerRegistry,
  events: EngineEvents,
): StoreConnection {
  const { name, jobs, queue, nodes, locks, limits, schedules, steps, waitGraph, statistics, testing } = store;
  const declare = once(async () => limits?.declare(declaredLimits(handlers.all())));
  const register = once(async () => schedules && registerSchedules(schedules, handlers, events));
  const refuse = (what: string) => () => Promise.reject(new TestingNeedsDatabaseError(what));
  return {
    name,
    // Unlike the other methods, `insert` does not first save the handlers' limits to the store. A provider may enqueue
    // while Nest is still creating other providers, and not all handlers can be found at that time.
    jobs: withMethods(after(declare, jobs), { insert: (given) => jobs.insert(given) }),
    queue,
    // The tester sends no heartbeats and counts no executions, so `nodes` and `series` would return misleading data.
    nodes: withMethods(nodes, { nodes: refuse('JobStore.nodes') }),
    statistics:
      statistics && withMethods(after(declare, statistics), { series: refuse('RatchetStatistics.series') }),
    locks,
    limits: limits && after(declare, limits),
    schedules: schedules && after(register, servedHere(schedules, handlers)),
    steps: steps && withMethods(steps, { write: (writes) => steps.write(writes.map(withoutDurations)) }),
    waitGraph,
    testing,
    open: () => store.open(),
    close: () => Promise.resolve(),
  };
}

function once(work: () => Promise<void>): () => Promise<void> {
  let done: Promise<void> | undefined;
  return () => (done ??= work());
}

/** Wraps a store part so that each of its methods waits for `setUp` before it runs. */
function after<Part extends object>(setUp: () => Promise<void>, part: Part): Part {
  return viewOf(part, (key) => {
    const member: unknown = Reflect.get(part, key);
    if (typeof member !== 'function' || key in Object.prototype) return member;
    return async (...parameters: unknown[]): Promise<unknown> => {
      await setUp();
      return Reflect.apply(member, part, parameters);
    };
  });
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
  const marked = (rows: readonly ScheduleRow[]): ScheduleRow[] =>
    rows.map((row) => ({ ...row, served: handlers.find(row.template.name) !== undefined }));
  return withMethods(store, {
    list: async (request) => marked(await store.list(request)),
    async byIds(ids) {
      const found = await store.byIds(ids);
      return { ...found, schedules: marked(found.schedules) };
    },
  });
}

/** Inserts each job immediately, without batching or buffering. A transaction that the caller passes is ignored. */
export class ImmediateIntake extends Intake {
  constructor(private readonly parts: IntakeOptions & { readonly clock: Clock }) {
    super(parts);
  }

  override async submit(pendingJob: MaybePromise<NewJob>): Promise<Submitted> {
    const [inserted] = await this.submitMany(Promise.resolve(pendingJob).then((job) => [job]));
    if (!inserted) throw new TypeError('The job store returned no result for an inserted job.');
    return inserted;
  }

  override async submitMany(pendingJobs: Promise<readonly NewJob[]>): Promise<readonly Submitted[]> {
    const { store, events, clock } = this.parts;
    const jobs = await pendingJobs;
    const inserted = await store.insert(jobs);
    emitEnqueued(events, jobs, inserted, clock.now().getTime());
    return requireAccepted(jobs, inserted);
  }

  override async submitBuffered(pendingJobs: Promise<readonly NewJob[]>): Promise<Buffered> {
    await this.submitMany(pendingJobs);
    return { saved: Promise.resolve() };
  }

  override within<T>(
    _: unknown,
    work: (inside: undefined) => Promise<T>,
    afterCommit?: () => void,
  ): Promise<T> {
    return work(undefined).finally(afterCommit);
  }
}
