import { SystemClock } from '../../lib/support/timing/clock.js';
import { EngineEvents } from '../../lib/events/engine-events.js';
import {
  type Results,
  ResultWaiter,
  type ResultWaiterParts,
} from '../../lib/client/results/result-waiter.js';
import { testSettings } from './engine-node.js';
import { type ReasonStore } from '../../lib/store/operations/reason-store.js';
import { type JobRecords } from '../../lib/store/jobs/job-records.js';
import { unexpected } from './unexpected.js';

/** As the module would make it, on a clock that passes. Where nobody watches, the store needs `ended` only. */
export function resultWaiter(
  parts: Pick<ResultWaiterParts, 'messages'> &
    Partial<Omit<ResultWaiterParts, 'store'>> & { store: Pick<JobRecords, 'ended'> },
): ResultWaiter {
  return new ResultWaiter({
    clock: new SystemClock(),
    events: new EngineEvents(),
    settings: testSettings,
    ...parts,
    store: parts.store as JobRecords,
  });
}

/** For tests in which nobody awaits a result. */
export const noResults: Results = {
  watch: () => {
    throw new Error('no job is watched in this test');
  },
  result: () => Promise.reject(new Error('no result is awaited in this test')),
  status: () => Promise.reject(new Error('no status is read in this test')),
  deliverOutcomes: () => Promise.resolve(),
};

/** For a `JobScheduler` whose test does not call `explain` or `diagnose`. */
export const noReasons = unexpected<ReasonStore>('reasons');
