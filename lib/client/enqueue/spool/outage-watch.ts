/**
 * Knows whether the database is away, and probes it to find the end of an outage. `Spool` owns this class, and reports
 * the outcome of its inserts. A probe only reads the database's clock, so a reply does not prove that writes work.
 */
import { clockSkew } from '../../../store/findings/finding.js';
import type { JobRecords } from '../../../store/jobs/job-records.js';
import type { EngineLogger } from '../../../support/logging/engine-logger.js';
import { Alarm, inOwnContext, inTime, realTime, within } from '../../../support/timing/clock.js';
import { guessOrigin, measureOrigin, type ProcessOrigin, refineOrigin, skewMsOf } from './process-origin.js';

const PROBE_GAP_MS = 500;
/** While the database is there, a probe only keeps the measurement of its clock fresh. */
const IDLE_PROBE_GAP_MS = 60_000;
const FIRST_HOLD_MS = 1_000;
const MAX_HOLD_MS = 16_000;
const RECOVERED = 'The database is available again, so new jobs skip the spool.';

export class OutageWatch {
  readonly #probe = new Alarm(realTime, { background: true });
  readonly #closing = new AbortController();
  #origin: ProcessOrigin | undefined;
  /** The origin that the entries carried while `#origin` was unknown. */
  #guess: ProcessOrigin | undefined;
  #checking: Promise<boolean> | undefined;
  #isAway = false;
  /** When a probe ended the last outage. Undefined once an insert has proved the probe right. */
  #endedAtMs: number | undefined;
  /** The minimum length of the current outage. It grows while the database answers probes but takes no jobs. */
  #holdMs = 0;
  #beganAtMs = 0;

  constructor(
    private readonly store: Pick<JobRecords, 'now'>,
    private readonly afterMs: number,
    private readonly logger: EngineLogger,
    private readonly onRecovery: () => void,
  ) {}

  get isAway(): boolean {
    return this.#isAway;
  }

  get isClosed(): boolean {
    return this.#closing.signal.aborted;
  }

  /** Returns the origin for a new entry, which is a guess if this process has never reached the database. */
  origin(): ProcessOrigin {
    return this.#origin ?? (this.#guess = guessOrigin());
  }

  /** Sends a probe, and resolves to true if the reply arrives within `spool.after`. Concurrent calls share the probe. */
  check(): Promise<boolean> {
    return (this.#checking ??= this.#check().finally(() => (this.#checking = undefined)));
  }

  noteSaved(): void {
    if (this.#holdMs > 0 && !this.#isAway) this.logger.log(RECOVERED);
    this.#endedAtMs = undefined;
    this.#holdMs = 0;
  }

  noteLost(): void {
    if (this.#isAway) return;
    this.#isAway = true;
    this.#beganAtMs = realTime.monotonicMs();
    const isRelapse = this.#endedAtMs !== undefined && this.#beganAtMs - this.#endedAtMs < IDLE_PROBE_GAP_MS;
    this.#holdMs = isRelapse ? Math.min(Math.max(2 * this.#holdMs, FIRST_HOLD_MS), MAX_HOLD_MS) : 0;
    if (!isRelapse || this.#holdMs === FIRST_HOLD_MS) {
      const problem = isRelapse
        ? 'The database has saved no job since its last outage, so new jobs go to the spool again. If the database is up, check whether it is read-only, out of disk space or blocked by a lock.'
        : 'The database is not available or has not replied in time, so new jobs go to the spool. They run after they have been restored.';
      this.logger.warn('SPOOL_ACTIVE', { problem });
    }
    this.#planProbe();
  }

  close(): void {
    this.#closing.abort();
    this.#probe.clear();
  }

  async #check(): Promise<boolean> {
    const probing = inOwnContext(() => this.#sendProbe());
    return (await within(realTime, this.afterMs, probing)) && (await probing);
  }

  #planProbe(): void {
    if (this.isClosed) return;
    const gapMs = this.#isAway || !this.#origin ? PROBE_GAP_MS : IDLE_PROBE_GAP_MS;
    this.#probe.set(gapMs, () => void this.#sendProbe());
  }

  /** Resolves to true if the database has replied. Never rejects. */
  async #sendProbe(): Promise<boolean> {
    // A reply says nothing about an outage that began after the probe was sent.
    const wasAway = this.#isAway;
    const timedOut = (): Error => new Error('The probe got no reply.');
    const timeoutMs = Math.max(this.afterMs, 5_000);
    const measuring = inTime(realTime, timeoutMs, measureOrigin(this.store), timedOut, this.#closing.signal);
    const measured = await measuring.catch(() => undefined);
    if (measured) this.#noteOrigin(measured);
    if (measured && wasAway && this.#isAway) this.#endOutageUnlessHeld();
    this.#planProbe();
    return measured !== undefined;
  }

  #endOutageUnlessHeld(): void {
    const nowMs = realTime.monotonicMs();
    if (nowMs - this.#beganAtMs < this.#holdMs) return;
    this.#isAway = false;
    this.#endedAtMs = nowMs;
    this.onRecovery();
    if (this.#holdMs === 0) this.logger.log(RECOVERED);
  }

  #noteOrigin(measured: ProcessOrigin): void {
    this.#origin = refineOrigin(this.#origin, measured);
    const [skew] = this.#guess ? clockSkew('This process', skewMsOf(this.#guess, measured)) : [];
    this.#guess = undefined;
    if (skew) this.logger.warn('SPOOL_CLOCK_SKEW', { sentence: skew.sentence, fix: skew.fix });
  }
}
