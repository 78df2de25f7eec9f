/**
 * How the memory store of `RatchetTestingModule` differs from that of a running app. A unit test may stop at `compile()`, and may pass
 * a mock as `transaction`. It must see neither a timer nor the real time.
 */
import { accepted } from '../client/intake/gathering.js';
import { announce, Intake, type IntakeOptions, type Submitted } from '../client/intake/intake.js';
import type { Buffered } from '../client/intake/save-buffer.js';
import type { EngineEvents } from '../events/engine-events.js';
import type { HandlerRegistry } from '../jobs/handler-registry.js';
import { declaredLimits } from '../store/limit-store.js';
import type { NewJob } from '../store/new-job.js';
import type { ScheduleRow, ScheduleStore } from '../store/schedule-store.js';
import type { StepWrite } from '../store/step-store.js';
import type { StoreConnection } from '../store/store.js';
import type { Clock } from '../support/timing/clock.js';
import { registerSchedules } from './job-source.js';
import { TestingNeedsDatabaseError } from './testing-errors.js';
import { viewOf, withMethods } from './traces.js';

/**
 * The limits and annotated schedules are there from the first call that asks for them, because no node starts that would write them.
 * The connection is never closed, so a test can still read it after `app.close()`.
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
    // A provider may enqueue while Nest still creates the others, when not all handlers can be found yet.
    jobs: withMethods(after(declare, jobs), { insert: (given) => jobs.insert(given) }),
    queue,
    // The tester sends no heartbeats and counts no executions, so these two answers would mislead.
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

/** Lets every method of a part wait for `setUp`. */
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

/** A step's duration is real time, and the store would subtract it from the tester's time to find when the step began. */
function withoutDurations(write: StepWrite): StepWrite {
  return { ...write, records: write.records.map((record) => ({ ...record, tookMs: 0 })) };
}

/** The tester serves every schedule whose job has a handler, also before it has registered as a node. */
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

/** Inserts each job at once, without gathering or buffering, and ignores the transaction that a call names. */
export class ImmediateIntake extends Intake {
  constructor(private readonly parts: IntakeOptions & { readonly clock: Clock }) {
    super(parts);
  }

  override async submit(making: Promise<NewJob>): Promise<Submitted> {
    const [inserted] = await this.submitMany(making.then((job) => [job]));
    if (!inserted) throw new TypeError('The job store gave no answer for a job.');
    return inserted;
  }

  override async submitMany(making: Promise<readonly NewJob[]>): Promise<readonly Submitted[]> {
    const { store, events, clock } = this.parts;
    const jobs = await making;
    const inserted = await store.insert(jobs);
    announce(events, jobs, inserted, clock.now().getTime());
    return accepted(jobs, inserted);
  }

  override async submitBuffered(making: Promise<readonly NewJob[]>): Promise<Buffered> {
    await this.submitMany(making);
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
