/**
 * Settles executions that could not continue because of the database or the app's database client. `Execution` calls
 * this. Such a setback is not the job's fault, so it uses no retry. To avoid a tight loop, the job pauses for a growing
 * time, and the reason is logged. After a day of continuous setbacks, the next setback counts as a failure.
 */
import { describeError } from '../../errors/describe-error.js';
import { isKeyUnavailable } from '../../errors/encryption-error.js';
import { DATABASE_FAULT, KEY_FAULT, MAX_OUTAGE_MS } from '../../jobs/outage.js';
import { at } from '../../support/input/shapes.js';
import type { ClaimedJob, Settlement } from '../../store/queue/exchange.js';
import type { Clock } from '../../support/timing/clock.js';
import { retryDelayMs } from '../../support/timing/retry.js';
import type { ExecutionLog, SettlementMaker } from './outcome.js';

/** The texts of these errors blame the handler, so an outage is described by their causes. */
const BLAMES_HANDLER: readonly unknown[] = ['TRANSACTION_BROKEN', 'TRANSACTION_CUT_OFF'];
const MIN_PAUSE_MS = 5_000;
export const MAX_PAUSE_MS = 60_000;
const AFTER_LOST_CLAIMS = { firstMs: 500, maxMs: MAX_PAUSE_MS, jitter: 0 };
/**
 * If a job loses its claim twice within this time, the two losses count as consecutive, and its next run is delayed. An
 * execution that has saved a step starts the count again.
 */
const SERIES_GAP_MS = 10 * MAX_PAUSE_MS;
const MAX_REMEMBERED_JOBS = 10_000;

const UNCONFIRMED = 'the node could not confirm its claim on the job or its last write';

/** The data and helpers of an execution that could not continue because of the database. */
export interface Affected {
  readonly job: ClaimedJob;
  readonly outcome: SettlementMaker;
  readonly log: ExecutionLog;
}

export class Setbacks {
  readonly #lostClaims = new Map<string, { readonly count: number; readonly atMs: number }>();

  constructor(private readonly clock: Pick<Clock, 'monotonicMs'>) {}

  /**
   * Snoozes the job for half as long as the outage has lasted, but for at least 5 s and at most a minute.
   *
   * @param what - a clause that says what failed, such as "the job's transaction could not be started".
   */
  outage(affected: Affected, what: string, cause: unknown): Settlement {
    if (isKeyUnavailable(cause)) return this.missingKey(affected, cause);
    const shown = BLAMES_HANDLER.includes(describeError(cause).code) ? (at(cause, 'cause') ?? cause) : cause;
    return this.#pause(affected, `${what}: ${describeError(shown).message}`, pauseMsOf(affected), cause);
  }

  /**
   * Snoozes a job that needs a data key which this node cannot use. This never counts as a failure, however long it
   * lasts, because the job's failure handler and compensations could not run either. `KeyRing` logs the cause.
   */
  missingKey(affected: Affected, cause: unknown): Settlement {
    const why = KEY_FAULT + describeError(cause).message;
    return { ...affected.outcome.snoozedFor(why, pauseMsOf(affected)), isKeyFault: true };
  }

  /**
   * Decides the outcome of an execution whose claim seems to be lost, or whose commit has an unknown result. The claim
   * may in fact still be valid, for example if an outdated server answered after a database failover. So the job is
   * released, which has no effect if the claim really is lost. If this happens twice or more in a row, the job's next
   * run is delayed.
   */
  lostClaim(affected: Affected): Settlement {
    const { job, outcome, log } = affected;
    const nowMs = this.clock.monotonicMs();
    const last = this.#lostClaims.get(job.id);
    const count = last && nowMs - last.atMs < SERIES_GAP_MS && !outcome.hasAdvanced ? last.count + 1 : 1;
    if (this.#lostClaims.size >= MAX_REMEMBERED_JOBS) this.#lostClaims.clear();
    this.#lostClaims.set(job.id, { count, atMs: nowMs });
    if (count > 1) {
      const why =
        `${UNCONFIRMED}, ${count} times in a row. ` +
        "Check that all of the app's connections lead to the primary database.";
      return this.#pause(affected, why, retryDelayMs(AFTER_LOST_CLAIMS, count - 1), new Error(why));
    }
    log.warn('CLAIM_UNCONFIRMED', { reason: UNCONFIRMED });
    return outcome.releasedFor(UNCONFIRMED);
  }

  #pause(affected: Affected, why: string, pauseMs: number, cause: unknown): Settlement {
    const { outcome, log } = affected;
    if (outageMsOf(affected) >= MAX_OUTAGE_MS) return { ...outcome.failed(cause), outage: true };
    log.warn('JOB_POSTPONED', { seconds: pauseMs / 1_000, error: why });
    return outcome.snoozedFor(DATABASE_FAULT + why, pauseMs);
  }
}

function pauseMsOf(affected: Affected): number {
  return Math.min(MAX_PAUSE_MS, Math.max(MIN_PAUSE_MS, Math.round(outageMsOf(affected) / 2)));
}

function outageMsOf({ job, outcome }: Affected): number {
  return outcome.hasAdvanced ? 0 : (job.outageMs ?? 0);
}
