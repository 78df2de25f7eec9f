/** The state that the parts of the memory store work on: the data of a schema, which apps share, and the session of one app. */
import { setImmediate } from 'node:timers/promises';
import { StoreClosedError } from '../../errors/store-errors.js';
import type { LoggedAction } from '../../store/action-log.js';
import type { JobView } from '../../store/job-control.js';
import { isAtWait } from '../../store/rules/job-state.js';
import type { LaneTally } from '../../store/statistics-store.js';
import type { StoreContext } from '../../store/store.js';
import { waitingAtStep } from '../../store/waiting-for.js';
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

/** The counts of one step of time. */
export interface TallyStep {
  readonly stepMs: number;
  readonly atMs: number;
  readonly lanes: Map<string, LaneTally>;
  /** The most due jobs that a sample has found in each lane. The empty name stands for all lanes. */
  readonly backlogs: Map<string, number>;
}

export class MemoryData {
  readonly cluster = new ClusterTable();
  readonly jobs = new JobTable(this.cluster.failureHandlers);
  /** By id, oldest first. */
  readonly actions = new Map<string, LoggedAction>();
  /** The time of the request that is running, for those who watch the jobs. */
  now = new Date(0);
  readonly steps = new StepTable(this.jobs, () => this.now);
  readonly batches = new BatchTable(this.jobs, () => this.now);
  readonly limits = new LimitTable(this.jobs, this.cluster);
  readonly schedules = new ScheduleTable(this.jobs, this.cluster);
  readonly tallies = new Map<string, TallyStep>();
  /** The engine's leases and the app's locks have separate names. */
  readonly leases = new LeaseTable();
  readonly appLocks = new LeaseTable();
  /** The coordinators that are listening. */
  readonly listeners = new Set<(text: string) => void>();
}

export class MemorySession {
  /** `travel` sets this. */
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

  /** Runs one request, and returns a copy of its answer. The work is synchronous, so no other request can see it half done. */
  async run<Answer>(work: (now: Date) => Answer): Promise<Answer> {
    if (this.#isClosed) throw new StoreClosedError();
    this.data.now = this.now;
    const answer = deepCopy(work(this.data.now));
    // Without this, a worker with a backlog or a caller that polls would run on promises alone, and keep all timers waiting.
    if (this.isRealTime) await setImmediate();
    return answer;
  }

  close(): Promise<void> {
    this.#isClosed = true;
    return Promise.resolve();
  }
}

/** Describes a job, with what it waits for. */
export function viewOf({ limits }: MemoryData, job: MemoryJob, now: Date): JobView {
  const view = job.view(now);
  if (view.status !== 'waiting') return view;
  const atWait = isAtWait(job.state, now);
  return {
    ...view,
    waitingFor: atWait ? waitingAtStep(job.steps?.branches ?? []) : limits.waitingFor(job, now),
  };
}
