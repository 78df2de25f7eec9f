/**
 * What the tester must do because other tests may use the same store. It knows which jobs and schedules belong to its own app, and it
 * neither finds nor leaves anything in the future. `manualRatchet` uses it. `RatchetTestingModule` has its store to itself.
 */
import { showValue } from '../errors/wording.js';
import { RuleCache } from '../schedules/time/recurrence-rule.js';
import type { JobView } from '../store/job-control.js';
import type { NodeRef } from '../store/membership.js';
import { loggerOf } from '../support/logging/line-logger.js';
import type { Traces } from './traces.js';
import type { Services } from '../nest/services.js';

/** The earliest date there is. */
const EVER = new Date(-8.64e15);

/** Says which jobs of an application other applications have run or created. */
export interface Others {
  /** Nodes that have run one, by its id. */
  readonly takers: ReadonlyMap<string, string>;
  /** The jobs that another application made, and whose key an enqueue of this one repeated. */
  readonly found: readonly JobView[];
}

export interface SharedStoreParts extends Services<['store', 'schedules', 'handlers', 'events', 'nodeId']> {
  readonly traces: Traces;
  /** False: the tester also runs the jobs and schedules that others have left in the store. */
  readonly ownOnly: boolean;
}

export class SharedStore {
  readonly traces: Traces;
  /** The schedules that the application has created, changed or triggered. */
  readonly #usedSchedules = new Set<string>();
  readonly #unsubscribes: readonly (() => void)[];
  /** The annotated schedules that this test sets back. */
  #rewoundIds: readonly string[] = [];
  #holder: NodeRef | undefined;
  #hasWarned = false;
  #startedAt = EVER;
  #offsetMs = 0;

  constructor(private readonly parts: SharedStoreParts) {
    this.traces = parts.traces;
    this.#unsubscribes = [
      parts.events.on('schedule_used', ({ scheduleId }) => void this.#usedSchedules.add(scheduleId)),
      parts.events.on('schedule_fired', ({ scheduleId, jobId }) => {
        if (jobId !== undefined && this.firesFrom(scheduleId)) this.traces.noteJob(jobId);
      }),
    ];
  }

  /** The jobs that the tester may claim, with their children. Undefined means all. */
  get only(): readonly string[] | undefined {
    return this.parts.ownOnly ? this.traces.jobIds : undefined;
  }

  /** Returns from when on this application fires the occurrences of a schedule, or `undefined` for the schedule of another. */
  firesFrom(scheduleId: string): Date | undefined {
    const { ownOnly, handlers } = this.parts;
    if (!ownOnly) return EVER;
    const isOwn =
      this.#usedSchedules.has(scheduleId) || handlers.schedules().some(({ spec }) => spec.id === scheduleId);
    return isOwn ? this.#startedAt : undefined;
  }

  /** Sets the annotated schedules back, because a test that was killed has not done so. */
  async begin(startedAt: Date): Promise<void> {
    const { store, handlers } = this.parts;
    this.#startedAt = startedAt;
    if (!store.testing?.rewindSchedules || process.env['NODE_ENV'] === 'production') return;
    this.#rewoundIds = handlers.schedules().map(({ spec }) => spec.id);
    await this.#rewindSchedules([]);
  }

  /** Keeps other tests from setting the annotated schedules back while this one uses them. */
  async holdSchedules(node: () => Promise<NodeRef>): Promise<void> {
    if (this.#rewoundIds.length === 0) return;
    this.#holder = await node();
    const other = await this.parts.store.testing?.holdSchedules?.(this.#holder, this.#rewoundIds);
    if (!other || this.#hasWarned) return;
    this.#hasWarned = true;
    loggerOf('RatchetTester').warn(
      `node ${showValue(other.nodeId)} uses schedule ${showValue(other.scheduleId)} too, so this test may miss occurrences: ` +
        'close that application, or give the test a schema of its own',
    );
  }

  /** The jobs that this application enqueued, in the order of the calls. */
  async jobs(): Promise<readonly JobView[]> {
    const jobs: JobView[] = [];
    for (const id of this.traces.jobIds) {
      const job = await this.parts.store.jobs.get(id);
      if (job) jobs.push(job);
    }
    return jobs;
  }

  async others(jobs: readonly JobView[]): Promise<Others> {
    const { store, nodeId } = this.parts;
    const takers = new Map<string, string>();
    const found = jobs.filter(({ id, status }) => this.traces.wasFound(id) && status !== 'running');
    for (const job of jobs) {
      if (found.includes(job)) continue;
      // A job that waits for its retry has no node any more.
      const node =
        job.node ?? (job.executions > 0 ? (await store.jobs.executions(job.id)).at(-1)?.node : undefined);
      if (node !== undefined && node !== nodeId) takers.set(job.id, node);
    }
    return { takers, found };
  }

  async clear(all: boolean): Promise<void> {
    const { jobs, testing } = this.parts.store;
    await this.traces.erase(async (traces) => {
      if (testing?.erase) await testing.erase(all ? 'all' : traces);
      else for (const id of traces.jobIds) await jobs.cancel(id);
    });
  }

  async travel(ms: number): Promise<void> {
    const { jobs, testing } = this.parts.store;
    this.#offsetMs += ms;
    jobs.travel(this.#offsetMs);
    await testing?.prepare?.();
  }

  async close(): Promise<void> {
    const { testing } = this.parts.store;
    const { jobIds, limitKeys, signals } = this.traces;
    for (const off of this.#unsubscribes) off();
    if (this.#holder) {
      // The hold is released first. When two tests end at once, the last to finish then resets the schedules.
      await testing?.holdSchedules?.(this.#holder, []);
      await this.#rewindSchedules(jobIds);
    }
    await testing?.erase?.({ limitKeys });
    // A signal that was sent after time travel would count for the jobs of the next test.
    if (signals.length > 0 && this.#offsetMs > 0) await testing?.rewindSignals?.(signals);
  }

  async #rewindSchedules(ownJobIds: readonly string[]): Promise<void> {
    if (this.#rewoundIds.length === 0) return;
    const { now: travelled, schedules } = await this.parts.schedules.byIds(this.#rewoundIds);
    const now = new Date(travelled.getTime() - this.#offsetMs);
    const rules = new RuleCache();
    const plans = schedules.map((row) => {
      const rule = row.enabled && row.scope === 'cluster' && !row.fault ? rules.of(row) : undefined;
      return { id: row.id, nextAt: rule?.next(now, row.anchor) };
    });
    await this.parts.store.testing?.rewindSchedules?.(plans, ownJobIds);
  }
}
