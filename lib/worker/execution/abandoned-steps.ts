/**
 * Tracks the functions of one execution's steps that still run after their timeout. The job goes on without them. Like a
 * handler that ignores its timeout, they count as hung, and keep the execution's slot and permits until they end.
 */
import type { AbortKind } from '../../errors/execution-errors.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import type { NodeSteps } from '../steps/node-steps.js';
import type { HungHandlerWatch } from './hung-handler-watch.js';

export class AbandonedSteps {
  /** The name of each function's step for the log, by the promise of the function's end. */
  readonly #owners = new Map<Promise<void>, string>();
  #unwatch: (() => void) | undefined;
  #isShutDown = false;

  constructor(
    private readonly job: ClaimedJob,
    private readonly hungHandlers: HungHandlerWatch,
    private readonly ofNode: NodeSteps['abandoned'],
  ) {}

  /** Resolves when all functions have ended. Undefined if none is running. */
  get ended(): Promise<unknown> | undefined {
    return this.#owners.size > 0 ? Promise.all(this.#owners.keys()) : undefined;
  }

  add(owner: string, ended: Promise<void>): void {
    this.#owners.set(ended, owner);
    this.ofNode.set(ended, this.job.id);
    if (this.#owners.size === 1) this.#watch('timeout');
    void ended.then(() => {
      this.#owners.delete(ended);
      this.ofNode.delete(ended);
      if (this.#owners.size === 0) this.#unwatch?.();
    });
  }

  /** Ends the repeated warnings, because a stopped node no longer needs the slot. */
  noteShutdown(): void {
    if (this.#owners.size === 0 || this.#isShutDown) return;
    this.#isShutDown = true;
    this.#unwatch?.();
    this.#watch('shutdown');
  }

  #watch(kind: AbortKind): void {
    const { job } = this;
    const [owner = ''] = this.#owners.values();
    // The copy keeps the watch from dating this hang back to an earlier timeout of the same execution.
    this.#unwatch = this.hungHandlers.watch({ job: { ...job }, slot: job, handler: { owner }, kind });
  }
}
