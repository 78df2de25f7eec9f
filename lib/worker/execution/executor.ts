/**
 * Creates the executions of a node, and keeps what they share. `RunningJobs` and the test kit start jobs through
 * `Executor`.
 */
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import { MAX_PAUSE_MS } from '../../jobs/rules/verdict.js';
import type { ClaimedJob, Settlement } from '../../store/queue/exchange.js';
import type { LateOutcome } from '../../store/queue/job-queue.js';
import { Execution, type ExecutionListener } from './execution.js';
import type { ExecutionParts, ExecutorParts } from './executor-parts.js';
import { NodeStreams } from '../streams/entry-queue.js';
import { HeldWorkflows } from './held-workflows.js';
import { HungHandlerWatch } from './hung-handler-watch.js';
import { Streaks } from './streaks.js';
import { missingHandler } from './unrunnable.js';

/** If a job loses its claim twice within this time, the two losses count as consecutive, and its next run is delayed. */
const LOST_CLAIMS_GAP_MS = 10 * MAX_PAUSE_MS;

/** An execution that reports through promises instead of a listener. The promises never reject. */
export type RunningExecution = Execution & {
  readonly settlement: Promise<Settlement>;
  readonly ended: Promise<LateOutcome | undefined>;
};

/**
 * Runs claimed jobs: decodes the payload, calls the handler, and turns the result or error into a settlement. The
 * executor depends on neither the store nor the worker's loops, so that the test kit can run jobs with the same code.
 */
export class Executor {
  readonly #parts: ExecutionParts;
  readonly #started = new Set<string>();
  #drain: { readonly isHalfOver: boolean } | undefined;

  constructor(parts: ExecutorParts) {
    const logger = parts.events.logger.named('RatchetExecutor', parts.clock);
    this.#parts = {
      ...parts,
      logger,
      hungHandlers: new HungHandlerWatch(parts.clock, logger),
      heldWorkflows: new HeldWorkflows(parts.clock),
      streams: new NodeStreams(),
      lostClaims: new Streaks(parts.clock, LOST_CLAIMS_GAP_MS),
      isDrainHalfOver: () => this.#drain?.isHalfOver === true,
    };
  }

  /**
   * Sets the deadline by which running jobs must finish when the node drains, for example at shutdown. Once half of the
   * time has passed, jobs start no new steps.
   */
  drainsUntil(deadline: { readonly isHalfOver: boolean }): void {
    this.#drain = deadline;
  }

  get hungHandlers(): Omit<HungHandlerWatch, 'watch'> {
    return this.#parts.hungHandlers;
  }

  get heldWorkflows(): Pick<HeldWorkflows, 'report'> {
    return this.#parts.heldWorkflows;
  }

  /**
   * Creates an execution without starting it, so that the caller can register it before calling `run()`.
   *
   * @param bufferedMs - How long the job has waited on this node since it was claimed.
   * @param standIn - The handler through which the job takes part in the call for its chunk.
   */
  prepare(
    job: ClaimedJob,
    listener: ExecutionListener,
    bufferedMs: number,
    standIn?: RegisteredHandler,
  ): Execution {
    this.#started.add(job.name);
    const handler = standIn ?? this.#parts.handlers.find(job.name) ?? missingHandler(job, this.#parts.logger);
    return new Execution(this.#parts, job, handler, listener, bufferedMs);
  }

  /** Starts an execution that reports through promises. This suits callers that run few jobs and want to await them. */
  start(
    job: ClaimedJob,
    progressed: ExecutionListener['progressed'] = () => {},
    standIn?: RegisteredHandler,
    bufferedMs = 0,
  ): RunningExecution {
    const { promise: settlement, resolve: decide } = Promise.withResolvers<Settlement>();
    const { promise: ended, resolve: end } = Promise.withResolvers<LateOutcome | undefined>();
    const decided: ExecutionListener['decided'] = (_, decision) => decide(decision);
    const listener: ExecutionListener = { progressed, decided, ended: (_, late) => end(late) };
    const execution = Object.assign(this.prepare(job, listener, bufferedMs, standIn), { settlement, ended });
    execution.run();
    return execution;
  }

  /** Returns the names of the jobs that were started since the last call. */
  takeStarted(): string[] {
    const names = [...this.#started];
    this.#started.clear();
    return names;
  }
}
