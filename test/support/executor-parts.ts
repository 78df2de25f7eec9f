import { EngineEvents } from '../../lib/events/engine-events.js';
import { type ExecutorParts } from '../../lib/worker/execution/execution.js';

/** The parts of an executor for handlers that keep no log lines, hold no limit and begin no transaction. */
export function plainExecutorParts(): Pick<ExecutorParts, 'events' | 'logs' | 'holdLimit' | 'transactions'> {
  return {
    events: new EngineEvents(),
    logs: {
      open: () => {
        throw new Error('these tests keep no log lines');
      },
      deleteAfterSuccess: () => {},
    },
    holdLimit: () => Promise.reject(new Error('these tests hold no limit')),
    transactions: { begin: () => Promise.reject(new Error('these tests begin no transaction')) },
  };
}
