/** Declares what `Executor` needs from the node or the test kit, and how an execution reports back to them. */
import type { EngineEvents } from '../../events/engine-events.js';
import type { HandlerRegistry } from '../../jobs/handler-registry.js';
import type { ProgressReport, Settlement } from '../../store/queue/exchange.js';
import type { LateOutcome } from '../../store/queue/job-queue.js';
import type { ScheduleStore } from '../../store/schedules/schedule-store.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import type { NodeSteps } from '../steps/node-steps.js';
import type { NodeStreams } from '../streams/entry-queue.js';
import type { Breakers } from '../limits/breakers.js';
import type { ContextParts } from './context.js';
import type { TransactionSource } from './handler-transactions.js';
import type { LogKeeper } from './log-keeper.js';
import type { OutcomeParts } from './outcome.js';
import type { HeldWorkflows } from './held-workflows.js';
import type { HungHandlerWatch } from './hung-handler-watch.js';
import type { PayloadDecoder } from '../../store/jobs/payload-decoder.js';

export interface ExecutorParts
  extends Omit<OutcomeParts, 'lostClaims' | 'heldWorkflows'>, Omit<ContextParts, 'transactions'> {
  readonly handlers: Pick<HandlerRegistry, 'find'>;
  readonly logs: Pick<LogKeeper, 'open' | 'deleteAfterSuccess'>;
  readonly events: EngineEvents;
  /** Without it, the generated values of a payload are not stored. */
  readonly payloads?: PayloadDecoder;
  readonly steps: NodeSteps;
  readonly schedules: Pick<ScheduleStore, 'byIds' | 'occurrences'>;
  /** Undefined if no limit has a circuit breaker. */
  readonly breakers: Pick<Breakers, 'watch'> | undefined;
  readonly transactions: TransactionSource;
}

/** The callbacks through which an execution reports to the code that started it. They must not throw. */
export interface ListenerOf<Execution> {
  /** Reports the job's progress, at most once a second. The last value is also stored with the job's outcome. */
  progressed(report: ProgressReport): void;
  /** Called when a handler that could not be called at once has been called, or will never be called. */
  began?(execution: Execution): void;
  /**
   * Delivers the outcome to record (the settlement) as soon as the handler ends or times out. Never called if the
   * execution was aborted first.
   */
  decided(execution: Execution, settlement: Settlement): void;
  /**
   * Called when the handler has ended, perhaps long after a timeout. `late` is the handler's result or error, if it
   * came too late to become the job's outcome.
   */
  ended(execution: Execution, late: LateOutcome | undefined): void;
}

/** `Executor` passes these parts to each execution. */
export type ExecutionParts = ExecutorParts & {
  readonly logger: EngineLogger;
  readonly hungHandlers: HungHandlerWatch;
  readonly heldWorkflows: HeldWorkflows;
  readonly streams: NodeStreams;
  readonly lostClaims: OutcomeParts['lostClaims'];
  readonly isDrainHalfOver: () => boolean;
};
