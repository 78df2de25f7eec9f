/** What the parts of the memory store work on: the data of a schema, which apps share, and the session of one app. */
import { StoreClosedError } from '../../errors/store-errors.js';
import { type LoggedAction } from '../../store/action-log.js';
import { type StoreContext } from '../../store/store.js';
import { type Clock } from '../../support/timing/clock.js';
import { ClusterTable } from './cluster-table.js';
import { JobTable } from './job-table.js';
import { LeaseTable } from './memory-locks.js';

export class MemoryData {
  readonly cluster = new ClusterTable();
  readonly jobs = new JobTable(this.cluster.failureHandlers);
  /** By id, oldest first. */
  readonly actions = new Map<string, LoggedAction>();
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
  ) {}

  get now(): Date {
    return new Date(this.clock.now().getTime() + this.offsetMs);
  }

  /** Runs one request. The work is synchronous, so no other request can see it half done. */
  run<Answer>(work: (now: Date) => Answer): Promise<Answer> {
    return new Promise((resolve) => {
      if (this.#isClosed) throw new StoreClosedError();
      resolve(work(this.now));
    });
  }

  close(): Promise<void> {
    this.#isClosed = true;
    return Promise.resolve();
  }
}
