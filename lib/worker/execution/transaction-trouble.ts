/**
 * Remembers why the transactions of handlers and steps fail on this node, so that the health check and `diagnose` can
 * show the reason. `HandlerTransactions` and `HandlerTransaction` report their failures and successes here.
 */
import { errorMessage } from '../../errors/describe-error.js';
import type { EngineEvents } from '../../events/engine-events.js';
import { MAX_PAUSE_MS } from '../../jobs/rules/verdict.js';
import { faultKindOf } from '../../store/faults/store-fault.js';
import type { Clock } from '../../support/timing/clock.js';

/**
 * A transaction failure is forgotten after this time. The affected job would have been retried by then. If no new
 * failure was reported, that job has ended or moved to another node.
 */
const FORGET_AFTER_MS = 3 * MAX_PAUSE_MS;
const MAX_MESSAGE_LENGTH = 1_000;

type Stage = 'begin' | 'commit';

export class TransactionTrouble {
  #last: { readonly stage: Stage; readonly message: string; readonly atMs: number } | undefined;

  constructor(
    private readonly clock: Clock,
    private readonly events: EngineEvents,
  ) {}

  /** The message of the last failure. Undefined while transactions work. */
  get message(): string | undefined {
    return this.ageMs < FORGET_AFTER_MS ? this.#last?.message : undefined;
  }

  /**
   * The time since a transaction last failed to begin or commit. Infinity if there was no failure, or if the same
   * operation has succeeded since.
   */
  get ageMs(): number {
    return this.clock.monotonicMs() - (this.#last?.atMs ?? -Infinity);
  }

  failed(stage: Stage, error: unknown): void {
    const message = errorMessage(error).slice(0, MAX_MESSAGE_LENGTH);
    this.#last = { stage, message, atMs: this.clock.monotonicMs() };
    this.events.emit('fault', {
      where: `${stage} of a transaction`,
      kind: faultKindOf(error),
      message,
      retryInMs: 0,
    });
  }

  worked(stage: Stage): void {
    if (stage === 'commit' || this.#last?.stage === stage) this.#last = undefined;
  }
}
