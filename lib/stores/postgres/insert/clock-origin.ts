/**
 * Measures the database's time at which this process's monotonic clock was 0. `JobInserter` uses it to date buffered jobs back to their call.
 * A signal can follow such a call within microseconds, so the trip of one insert to the server is too rough a measure.
 */
import { performance } from 'node:perf_hooks';
import type { NewJob } from '../../../store/new-job.js';
import { faultKindOf, StoreError } from '../../../store/store-fault.js';
import type { PostgresSession } from '../session.js';
import type { MakeStatement } from '../sql.js';
import { isOrdered, SENT_AT } from './insert-jobs.js';

/** Each probe is too late by its own trip to the server, so the earliest answer is the best. */
const PROBES = 4;
/** Clocks drift apart and are adjusted, and a failover brings another clock. */
const MAX_AGE_MS = 1_000;
/** A larger difference between two measurements means that the database's clock was set back. */
const MAX_CORRECTION_MS = 1_000;

/** `$1` `SENT_AT`. Returns milliseconds since 1970. */
const selectOrigin: MakeStatement = () => ({
  name: 'ratchet-clock-origin',
  text: `select (extract(epoch from statement_timestamp()) * 1000 - $1::numeric)::text as origin`,
});

export class ClockOrigin {
  #originMs = 0;
  #measuredAtMs = Number.NEGATIVE_INFINITY;
  #lastOrdered: { readonly calledAtMs: number; readonly originMs: number } | undefined;

  constructor(private readonly session: PostgresSession) {}

  /** Measures again, unless the last measurement is fresh. Call it before {@link ClockOrigin.originFor}. */
  async refresh(): Promise<void> {
    if (performance.now() - this.#measuredAtMs < MAX_AGE_MS) return;
    const origins: number[] = [];
    while (origins.length < PROBES) origins.push(await this.#probe());
    this.#originMs = Math.min(...origins);
    this.#measuredAtMs = performance.now();
  }

  /** The origin for one insert. It is raised where a new measurement would put ordered jobs ahead of those of an earlier call. */
  originFor(jobs: readonly NewJob[]): number {
    const calls = jobs.filter(isOrdered).flatMap(({ calledAtMs }) => calledAtMs ?? []);
    const [first, last] = [calls[0], calls.at(-1)];
    if (first === undefined || last === undefined) return this.#originMs;
    const before = this.#lastOrdered;
    let originMs = this.#originMs;
    if (before && first >= before.calledAtMs && before.originMs - originMs < MAX_CORRECTION_MS)
      originMs = Math.max(originMs, before.originMs - Math.floor(first - before.calledAtMs));
    this.#lastOrdered = { calledAtMs: last, originMs };
    return originMs;
  }

  async #probe(): Promise<number> {
    try {
      const [row] = await this.session.app(selectOrigin, [SENT_AT]);
      return Number(row?.['origin']);
    } catch (error) {
      if (faultKindOf(error) !== 'unknown') throw error;
      // A lost reply leaves no doubt here, because no job has been sent yet.
      const { message, sourceCode } = error as StoreError;
      throw new StoreError('unavailable', message, sourceCode, { cause: error });
    }
  }
}
