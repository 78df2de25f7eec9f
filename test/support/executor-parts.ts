import { EngineEvents } from '../../lib/events/engine-events.js';
import { type ExecutorParts } from '../../lib/worker/execution/executor-parts.js';
import { unexpected } from './unexpected.js';
import { PayloadDecoder } from '../../lib/store/jobs/payload-decoder.js';

/** The parts of an executor for handlers that have no steps, keep no log lines, hold no limit and begin no transaction. */
export function plainExecutorParts(): Omit<
  ExecutorParts,
  'settings' | 'handlers' | 'retryPolicy' | 'clock' | 'children' | 'nodeId'
> {
  return {
    route: undefined,
    steps: unexpected('steps'),
    schedules: unexpected('schedules'),
    payloads: new PayloadDecoder(unexpected('payloads')),
    breakers: undefined,
    events: new EngineEvents(),
    logs: {
      open: () => {
        throw new Error('these tests keep no log lines');
      },
      deleteAfterSuccess: () => {},
    },
    correctCost: () => Promise.resolve(undefined),
    holdLimit: () => Promise.reject(new Error('these tests hold no limit')),
    transactions: {
      context: undefined,
      mayBeStrict: () => false,
      begin: () => Promise.reject(new Error('these tests begin no transaction')),
    },
  };
}
