import { describeError } from '../../../errors/describe-error.js';
import { showValue } from '../../../errors/show-value.js';
import { loggerOf } from '../../../logging/line-logger.js';
import { realTime } from '../../../timing/clock.js';
import { sleep } from '../../../timing/waits.js';
import { type FiredJob, type OnHeld } from '../../schedule-store.js';
import { faultKindOf, mayBeOneRow } from '../../store-fault.js';
import { type PostgresSession } from '../postgres-session.js';
import { retriedRollback } from '../retried-rollback.js';
import { isKeyRace } from '../statements/schedules/business-key.js';
import { markParameters, markSchedule } from '../statements/schedules/mark.js';
import { decodeFiredJob, decodeHeld } from '../statements/schedules/occurrence-answer.js';
import { promote, selectPromotable } from '../statements/schedules/promote.js';

/** Waits in milliseconds for whoever holds a schedule: a firing, which is over in some ten. What is still held then is for the next call. */
const WAITS_MS = [20, 80, 200];
/** More lines at once would be noise: the list of schedules shows all. */
const MOST_LINES = 5;

/**
 * Occurrences that waited become jobs. A schedule of which none can become one, because the database refuses the job, is marked as
 * broken: nobody else would hear of it, and it would be tried for ever.
 */
export class Promotion {
  static readonly #logger = loggerOf('RatchetStore');

  constructor(private readonly session: PostgresSession) {}

  async promote(limit: number, onHeld?: OnHeld): Promise<readonly FiredJob[]> {
    const jobs: FiredJob[] = [];
    for (let attempt = 0; ; attempt += 1) {
      const { promoted, held } = await this.#send(limit - jobs.length, null, onHeld);
      jobs.push(...promoted);
      const waitMs = WAITS_MS[attempt];
      if (!held || waitMs === undefined || jobs.length >= limit) return jobs;
      await sleep(realTime, waitMs);
    }
  }

  async #send(
    limit: number,
    only: readonly string[] | null,
    onHeld: OnHeld | undefined,
  ): Promise<{ readonly promoted: readonly FiredJob[]; readonly held: boolean }> {
    const { session } = this;
    try {
      const rows = await retriedRollback(() => session.service(promote, [session.offsetMs, limit, only]));
      for (const skipped of rows.flatMap((row) => decodeHeld(row) ?? [])) onHeld?.(skipped);
      return {
        promoted: rows.filter((row) => row['tag'] === 'job').map(decodeFiredJob),
        held: rows.some((row) => row['tag'] === 'held'),
      };
    } catch (error) {
      if (only || !(mayBeOneRow(error) || isKeyRace(error))) throw error;
      return { promoted: await this.#oneByOne(limit, onHeld), held: false };
    }
  }

  async #oneByOne(limit: number, onHeld: OnHeld | undefined): Promise<FiredJob[]> {
    const { session } = this;
    const jobs: FiredJob[] = [];
    let broken = 0;
    const refusals: unknown[] = [];
    for (const row of await session.service(selectPromotable, [limit])) {
      const id = row['id'] as string;
      try {
        jobs.push(...(await this.#send(1, [id], onHeld)).promoted);
      } catch (error) {
        if (isKeyRace(error)) continue;
        if (!mayBeOneRow(error)) return jobs;
        // What a trigger refuses today it may take tomorrow.
        if (faultKindOf(error) !== 'bad_row') {
          refusals.push(error);
          continue;
        }
        const fault = `a waiting occurrence cannot become a job: ${describeError(error).message}`;
        const mark = { kind: 'broken', fault } as const;
        const marked = await session.service(
          markSchedule,
          markParameters(id, row['revision'] as string, mark, session.offsetMs),
        );
        if (marked.length > 0 && (broken += 1) <= MOST_LINES) Promotion.#tell(id, fault);
      }
    }
    if (jobs.length === 0 && refusals.length > 0) throw refusals[0];
    return jobs;
  }

  static #tell(id: string, fault: string): void {
    Promotion.#logger.error(
      `the recurring schedule ${showValue(id)} is broken, and does not run until it is changed (or its node starts again): ${fault}`,
    );
  }
}
