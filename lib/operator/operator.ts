/**
 * What the command line and the dashboard share. Whatever they show of users' data is read here, and has passed `redact`; whatever
 * they change is done here, and is on record with who did it.
 */
import { BulkInterruptedError } from '../errors/control-errors.js';
import { describeError } from '../errors/describe-error.js';
import { cleanText, showValue } from '../errors/wording.js';
import { loggerOf } from '../logging/line-logger.js';
import { type Redact } from '../logging/redact-secrets.js';
import { type EngineEvents } from '../observability/engine-events.js';
import { readPage } from '../scheduler/job-arguments.js';
import { type RecurringSchedulePage } from '../scheduler/recurring/schedule-info.js';
import { type ListSchedulesOptions } from '../scheduler/recurring/schedule-types.js';
import { type ActionLog, type LoggedAction } from '../store/action-log.js';
import { type Action, type ActionOutcome, type Actor } from './action.js';
import { interrupted, perform, previewOf, type Services } from './deeds.js';
import { Redaction } from './redaction.js';

export interface OperatorParts extends Services {
  readonly events: EngineEvents;
  readonly redact: Redact;
  /** None without PostgreSQL: acts are then only logged and told as events. */
  readonly log: ActionLog | undefined;
}

const ACTOR_BYTES = 200;

export class Operator {
  readonly #logger = loggerOf('RatchetOperator');
  readonly #parts: OperatorParts;
  readonly #redaction: Redaction;

  constructor(parts: OperatorParts) {
    this.#parts = parts;
    this.#redaction = new Redaction(parts.redact);
  }

  /** Changes nothing. */
  preview(action: Action): Promise<ActionOutcome> {
    return previewOf(this.#parts, action);
  }

  /**
   * @param signal - ends an action on many jobs early.
   * @throws JobNotFoundError, and what the service behind the action throws.
   */
  async act(action: Action, by: Actor, signal?: AbortSignal): Promise<ActionOutcome> {
    try {
      const outcome = await perform(this.#parts, action, signal);
      await this.#record(action, by, outcome.sentence);
      return outcome;
    } catch (error) {
      if (error instanceof BulkInterruptedError)
        await this.#record(action, by, interrupted(action, error.changed));
      throw error;
    }
  }

  /** Who did what, newest first. */
  async actions(options?: { readonly limit?: number | undefined }): Promise<readonly LoggedAction[]> {
    const { limit } = readPage('actions', options);
    return this.#redaction.of((await this.#parts.log?.latest(limit)) ?? []);
  }

  async schedules(options?: ListSchedulesOptions): Promise<RecurringSchedulePage> {
    return this.#redaction.of(await this.#parts.recurring.list(options));
  }

  /** Never rejects: the act is done, and whoever heard of a failure would do it again. */
  async #record({ kind }: Action, { actor, via }: Actor, sentence: string): Promise<void> {
    const act = { actor: cleanText(actor, ACTOR_BYTES), via, kind, sentence: cleanText(sentence) };
    this.#logger.log(`${showValue(act.actor, ACTOR_BYTES)} (${via}): ${sentence}`);
    this.#parts.events.emit('operator_acted', act);
    await this.#parts.log?.record(act).catch((error: unknown) => {
      this.#logger.warn(
        `the action is done, but the table operator_action has no record of it: ${describeError(error).message}`,
      );
    });
  }
}
