/**
 * Holds the state that all parts of the memory store use. `MemoryData` is the data of one schema, which several apps
 * can share. `MemorySession` is the connection of one app. `MemoryStore` creates both. Requests go through
 * `MemorySession.run`, which makes each request atomic.
 */
import { setImmediate } from 'node:timers/promises';
import { ratchetError } from '../../errors/catalogue.js';
import type { LoggedAction } from '../../store/operations/action-log.js';
import type { ArchiveState } from '../../store/upkeep/archive-store.js';
import type { StoredDataKey } from '../../store/data-keys/data-key-store.js';
import type { JobView } from '../../store/jobs/job-control.js';
import { isAtWait } from '../../store/rules/job-state.js';
import type { LaneTally } from '../../store/operations/statistics-store.js';
import type { StoreContext } from '../../store/store.js';
import { waitingAtStep } from '../../store/jobs/waiting-for.js';
import type { Clock } from '../../support/timing/clock.js';
import { ClusterTable } from './cluster-table.js';
import { deepCopy } from './copy.js';
import { JobTable } from './job-table.js';
import { LeaseTable } from './lease-table.js';
import { LimitTable } from './limits/limit-table.js';
import type { MemoryJob } from './memory-job.js';
import { ScheduleTable } from './schedules/schedule-table.js';
import { BatchTable } from './steps/batch-table.js';
import { StepTable } from './steps/step-table.js';

/** The job statistics for one time interval, which starts at `atMs` and lasts `stepMs`. */
export interface CounterInterval {
  readonly stepMs: number;
  readonly atMs: number;
  readonly lanes: Map<string, LaneTally>;
  /**
   * The highest number of due jobs that was counted during this interval, keyed by lane. The empty key is the total for
   * all lanes.
   */
  readonly backlogs: Map<string, number>;
}

export class MemoryData {
  readonly cluster = new ClusterTable();
  readonly jobs = new JobTable(this.cluster.failureHandlers);
  /** When each recently discarded job was discarded, by job id. */
  readonly discardedAt = new Map<string, Date>();
  /** The logged operator actions, keyed by id, oldest first. */
  readonly actions = new Map<string, { readonly action: LoggedAction; readonly tenant?: string }>();
  readonly dataKeys = new Map<string, StoredDataKey>();
  /** The id of the newest job when the first data key was added. */
  lastIdBeforeKeys = '';
  /** Set while archiving is on. */
  archive: { state: ArchiveState; runId?: string } | undefined;
  /**
   * The time of the current request. The callbacks of `JobTable.watch` get no time argument, and read this field
   * instead.
   */
  now = new Date(0);
  readonly steps = new StepTable(this.jobs, () => this.now);
  readonly batches = new BatchTable(this.jobs, () => this.now);
  readonly limits = new LimitTable(this.jobs, this.cluster, () => this.now);
  readonly schedules = new ScheduleTable(this.jobs, this.cluster);
  readonly tallies = new Map<string, CounterInterval>();
  /** Ratchet's own leases and the app's locks are in separate tables, so that their names cannot collide. */
  readonly leases = new LeaseTable();
  readonly appLocks = new LeaseTable();
  /** The listeners of all connected coordinators. Each listener receives every broadcast message. */
  readonly listeners = new Set<(text: string) => void>();
}

export class MemorySession {
  /** The offset that is added to the store's clock. Tests set it with `travel`. */
  offsetMs = 0;
  #isClosed = false;

  constructor(
    readonly data: MemoryData,
    private readonly clock: Pick<Clock, 'now'>,
    readonly context: StoreContext,
    readonly isRealTime: boolean,
  ) {}

  get now(): Date {
    return new Date(this.clock.now().getTime() + this.offsetMs);
  }

  /**
   * Runs one request, and returns a deep copy of its result. `work` must be synchronous, so that no other request can
   * see a half-finished change.
   */
  async run<Result>(work: (now: Date) => Result): Promise<Result> {
    if (this.#isClosed) throw ratchetError('STORE_CLOSED');
    this.data.now = this.now;
    const result = deepCopy(work(this.data.now));
    // Yield to the event loop. Otherwise a busy worker or a polling caller would run an endless chain of promises, and
    // no timer could fire.
    if (this.isRealTime) await setImmediate();
    return result;
  }

  close(): Promise<void> {
    this.#isClosed = true;
    return Promise.resolve();
  }
}

/** Returns the view of a job. If the job has the status `waiting`, the view also says what the job is waiting for. */
export function viewOf({ limits }: MemoryData, job: MemoryJob, now: Date): JobView {
  const view = job.view(now);
  if (view.status !== 'waiting') return view;
  const atWait = isAtWait(job.state, now);
  return {
    ...view,
    waitingFor: atWait ? waitingAtStep(job.steps?.branches ?? []) : limits.waitingFor(job),
  };
}
