/** What the parts of the memory store work on: the data of a schema, which apps share, and the session of one app. */
import { setImmediate } from 'node:timers/promises';
import { StoreClosedError } from '../../errors/store-errors.js';
import { type LoggedAction } from '../../store/action-log.js';
import { type JobView } from '../../store/job-control.js';
import { isAtWait } from '../../store/rules/job-state.js';
import { type StoreContext } from '../../store/store.js';
import { waitingAtStep } from '../../store/waiting-for.js';
import { type Clock } from '../../support/timing/clock.js';
import { ClusterTable } from './cluster-table.js';
import { JobTable } from './job-table.js';
import { LimitTable } from './limits/limit-table.js';
import { type MemoryJob } from './memory-job.js';
import { LeaseTable } from './memory-locks.js';
import { type TallyStep } from './memory-statistics.js';
import { ScheduleTable } from './schedules/schedule-table.js';
import { BatchTable } from './steps/batch-table.js';
import { StepTable } from './steps/step-table.js';

export class MemoryData {
  readonly cluster = new ClusterTable();
  readonly jobs = new JobTable(this.cluster.failureHandlers);
  /** By id, oldest first. */
  readonly actions = new Map<string, LoggedAction>();
  /** The time of the request that is running, for those who watch the jobs. */
  now = new Date(0);
  readonly steps: StepTable = new StepTable(this);
  readonly batches: BatchTable = new BatchTable(this);
  readonly limits: LimitTable = new LimitTable(this);
  readonly schedules: ScheduleTable = new ScheduleTable(this);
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

  /** Runs one request. The work is synchronous, so no other request can see it half done. */
  run<Answer>(work: (now: Date) => Answer): Promise<Answer> {
    return new Promise((resolve) => {
      if (this.#isClosed) throw new StoreClosedError();
      resolve(work((this.data.now = this.now)));
    });
  }

  /** Gives the event loop a turn. Otherwise a worker with a backlog would run on promises alone, and keep timers and requests waiting. */
  async yield(): Promise<void> {
    if (this.isRealTime) await setImmediate();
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
