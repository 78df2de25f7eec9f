/**
 * Measures the clock origin: the database's time at the moment when `performance.now()` of this process was 0.
 * `JobInserter` uses the origin to give a buffered job the time of its `enqueue` call, instead of the time of its
 * insert. The time must be precise, because a job is compared with signals that may be sent microseconds later. An
 * estimate from the insert's own round trip would be too rough.
 */
import type { NewJob } from '../../../store/jobs/new-job.js';
import { faultKindOf, StoreError } from '../../../store/faults/store-fault.js';
import { realTime } from '../../../support/timing/clock.js';
import type { PostgresSession } from '../session.js';
import type { MakeStatement } from '../sql/statements.js';
import { isOrdered, SENT_AT } from './insert-jobs.js';

const MIN_PROBES = 4;
const MAX_PROBES = 24;
/** Buffered jobs wait for the measurement. So probes beyond `MIN_PROBES` are only sent within this time. */
const MAX_MEASURING_MS = 50;
/** A measurement is complete when this many probes agree with the best probe, including that probe itself. */
const AGREEING_PROBES = 3;
/** Two probes agree if they differ by at most this time, plus `TOLERANCE_SHARE` of the fastest round trip. */
const TOLERANCE_MS = 0.05;
const TOLERANCE_SHARE = 0.05;
/**
 * A measurement expires after this time, because clocks drift or are adjusted, and a failover switches to the clock of
 * another server.
 */
const MAX_AGE_MS = 1_000;
/**
 * If a new measurement of the database's clock is behind the previous one by this much or more, that clock was set
 * back. The new measurement is then used as it is, even though times appear to go backwards.
 */
const MAX_CORRECTION_MS = 1_000;

/**
 * Returns the database's time at the moment when `performance.now()` of this process was 0, in milliseconds since 1970.
 * `$1` is `SENT_AT`, the value of `performance.now()` when the query is sent.
 */
const selectOrigin: MakeStatement = () => ({
  name: 'ratchet-clock-origin',
  text: `select (extract(epoch from statement_timestamp()) * 1000 - $1::numeric)::text as origin`,
});

/** The result of one query of the database's clock. */
interface Probe {
  /** This value is too high by the query's travel time to the server, so the smallest value is the most accurate. */
  readonly originMs: number;
  readonly roundTripMs: number;
}

export class ClockOrigin {
  #originMs = 0;
  #measuredAtMs = Number.NEGATIVE_INFINITY;
  #lastOrdered: { readonly calledAtMs: number; readonly originMs: number } | undefined;

  constructor(private readonly session: PostgresSession) {}

  /**
   * Measures again how `performance.now()` relates to the database's clock, unless the last measurement is still fresh.
   * Call this before `originFor`.
   */
  async refresh(): Promise<void> {
    if (realTime.monotonicMs() - this.#measuredAtMs < MAX_AGE_MS) return;
    const probes: Probe[] = [];
    while (needsAnotherProbe(probes)) probes.push(await this.#probe());
    this.#originMs = bestOriginMs(probes);
    this.#measuredAtMs = realTime.monotonicMs();
  }

  /**
   * Returns the database time that corresponds to a `performance.now()` of 0, for one insert. A new measurement can
   * shift this time backwards. The result is corrected for that if jobs under an ordered limit would otherwise overtake
   * jobs that were enqueued earlier.
   */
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

  async #probe(): Promise<Probe> {
    const startedAtMs = realTime.monotonicMs();
    try {
      const [row] = await this.session.app(selectOrigin, [SENT_AT]);
      return { originMs: Number(row?.['origin']), roundTripMs: realTime.monotonicMs() - startedAtMs };
    } catch (error) {
      if (faultKindOf(error) !== 'unknown') throw error;
      // Report a lost reply as `unavailable` instead of `unknown`. No job has been sent yet, so it is certain that
      // none was inserted.
      const { message, sourceCode } = error as StoreError;
      throw new StoreError('unavailable', message, sourceCode, { cause: error });
    }
  }
}

/**
 * A busy machine can delay several probes in a row by milliseconds. The origin would then be too high, and a job would
 * seem newer than a signal that was sent just after it. Delays differ from probe to probe, so probes that agree were
 * probably not delayed.
 */
function needsAnotherProbe(probes: readonly Probe[]): boolean {
  if (probes.length < MIN_PROBES) return true;
  if (probes.reduce((sum, { roundTripMs }) => sum + roundTripMs, 0) >= MAX_MEASURING_MS) return false;
  const fastestMs = Math.min(...probes.map(({ roundTripMs }) => roundTripMs));
  const maxOriginMs = bestOriginMs(probes) + TOLERANCE_MS + TOLERANCE_SHARE * fastestMs;
  const agreeing = probes.filter(({ originMs }) => originMs <= maxOriginMs);
  return agreeing.length < AGREEING_PROBES && probes.length < MAX_PROBES;
}

function bestOriginMs(probes: readonly Probe[]): number {
  return Math.min(...probes.map(({ originMs }) => originMs));
}
