/**
 * Decides where a bucket's claims start to scan each stream. A stream is the pending jobs of one lane and priority,
 * sorted by due time. Claims normally start at the oldest job, but two things can pile up there and slow down every
 * claim. `ScanCursors` skips dead index entries, and `PassOver` skips jobs that this node has no handler for.
 *
 * Each bucket has one `StreamCursors`, which runs the background queries for both classes. One of these queries, the
 * probe, finds the oldest runnable job of a stream, so that a job that claims have skipped is always found again.
 */

import { isDeepStrictEqual } from 'node:util';
import type { PriorityRank } from '../../jobs/definition/priority.js';
import type {
  ClaimedJob,
  ExchangeRequest,
  ForeignStream,
  ProbeAnswer,
  StreamCursor,
} from '../../store/queue/exchange.js';
import type { JobQueue } from '../../store/queue/job-queue.js';
import type { BucketRef } from '../../store/nodes/membership.js';
import { Alarm } from '../../support/timing/clock.js';
import { Suspects } from './slots.js';
import type { ServedHandlers } from './served-handlers.js';
import type { NodeBasics } from '../basics/node-basics.js';

/**
 * A probe (the query for the oldest runnable job) that is faster than this did not have to read past many dead index
 * entries.
 */
export const FAST_PROBE_MS = 1;
/**
 * After this many slow probes (queries for the oldest runnable job) in a row, claims start to skip the dead index
 * entries.
 */
const SLOW_PROBES_BEFORE_CURSOR = 2;
const MIN_PROBE_INTERVAL_MS = 1_000;
/**
 * Each claimed job leaves a dead index entry, which slows down later claims. After this many claimed jobs, the bucket
 * measures the slowdown without waiting for `MIN_PROBE_INTERVAL_MS`. This only applies while claims do not skip dead
 * entries yet.
 */
const JOBS_BEFORE_PROBE = 3_000;
/**
 * The pause after a probe (the query for the oldest runnable job) is at least this many times its duration, so probes
 * use at most about 5 % of the time.
 */
const INTERVAL_BY_DURATION = 20;

export type Positions = Partial<Record<PriorityRank, StreamCursor>>;

/**
 * `cursors` holds the index positions at which a claim starts to look for jobs. `generation` is a counter that rises
 * whenever a position is moved back because a job was skipped. The counter keeps the reply to an older claim from
 * moving the position forward again.
 */
export interface CursorsInUse {
  readonly cursors: Positions;
  readonly generation: number;
}

export interface CursorProbe {
  readonly streams: readonly { readonly priority: PriorityRank; readonly upTo: StreamCursor }[];
}

export interface CursorChange {
  readonly priority: PriorityRank;
  readonly change: 'raised' | 'lowered' | 'dropped';
  readonly cursor: StreamCursor | undefined;
}

interface Stream {
  /** The index position of the last job that was claimed from this lane and priority. */
  lastClaimed: StreamCursor;
  /** The index position at which claims start to look for jobs, or `undefined` if they start at the beginning. */
  cursor: StreamCursor | undefined;
  /**
   * The furthest position that claims had reached before `cursor` was moved back to a skipped job. The search for more
   * skipped jobs stops here. When it finds none, `cursor` can move forward again.
   */
  highWaterMark: StreamCursor | undefined;
  slowInRow: number;
}

/**
 * Computes the cursors of one bucket: the index positions at which its claims start. While any long transaction is
 * open, PostgreSQL keeps the dead index entries of claimed jobs, and every claim would have to read past them. A cursor
 * skips them. This class uses no clock and no database. Each priority goes through three stages:
 *
 * 1. There is no cursor. After claims that found jobs, a test query (the probe) reads up to the last claimed position.
 *    A fast probe means that no dead entries have piled up.
 * 2. One probe was slow. There is still no cursor.
 * 3. Two probes in a row were slow. Claims start at the cursor and move it forward. Probes continue even while the
 *    bucket is idle, and move the cursor back to any job that they find before it.
 *
 * Only a fast probe drops the cursor. A claim that finds few jobs does not: at low load every claim finds few jobs, and
 * each claim would have to read past the dead entries again.
 */
export class ScanCursors {
  readonly #streams = new Map<PriorityRank, Stream>();
  #generation = 0;
  #claimedSinceProbe = false;
  #jobsSinceProbe = 0;
  #behind = false;
  #probing = false;
  #lastEndMs = Number.NEGATIVE_INFINITY;
  #lastTookMs = 0;

  inUse(): CursorsInUse {
    const cursors: Positions = {};
    for (const [priority, stream] of this.#streams)
      if (stream.cursor !== undefined) cursors[priority] = stream.cursor;
    return { cursors, generation: this.#generation };
  }

  /** Notes the reply to a claim. `last` has the position of the last claimed job of each priority. */
  claimed(used: CursorsInUse, last: Positions, jobs = 0): void {
    this.#jobsSinceProbe += jobs;
    for (const [priority, cursor] of entries(last)) {
      const stream = this.#streams.get(priority);
      this.#claimedSinceProbe = true;
      if (!stream)
        this.#streams.set(priority, {
          lastClaimed: cursor,
          cursor: undefined,
          highWaterMark: undefined,
          slowInRow: 0,
        });
      else {
        stream.lastClaimed = cursor;
        // A claim that was sent before the cursor was moved back has not seen the job at the new position, so it must
        // not move the cursor forward.
        if (stream.cursor !== undefined && used.generation === this.#generation) stream.cursor = cursor;
      }
    }
  }

  /**
   * Requests a probe (the query for the oldest runnable job) as soon as possible, because a job may have become
   * claimable before the position at which claims start.
   */
  behind(): void {
    if (this.#hasCursor()) this.#behind = true;
  }

  /**
   * Returns the milliseconds until the next query for the oldest runnable job (the probe), or `undefined` if none is
   * needed.
   */
  nextProbeInMs(nowMs: number): number | undefined {
    if (this.#probing || this.#streams.size === 0) return undefined;
    const since = nowMs - this.#lastEndMs;
    // Even when a probe query is needed at once, wait as long as the last one took, so that these queries use the
    // connection at most half of the time.
    if (this.#behind) return Math.max(0, this.#lastTookMs - since);
    if (!this.#claimedSinceProbe && !this.#hasCursor()) return undefined;
    const minMs = this.#jobsSinceProbe >= JOBS_BEFORE_PROBE && !this.#hasCursor() ? 0 : MIN_PROBE_INTERVAL_MS;
    return Math.max(0, Math.max(minMs, INTERVAL_BY_DURATION * this.#lastTookMs) - since);
  }

  /** Begins a query for the oldest runnable job. The caller must pass the reply to `probed`, or call `probeFailed`. */
  beginProbe(): CursorProbe {
    this.#probing = true;
    this.#jobsSinceProbe = 0;
    this.#claimedSinceProbe = false;
    this.#behind = false;
    return {
      streams: [...this.#streams].map(([priority, { highWaterMark: high, lastClaimed: noted }]) => ({
        priority,
        upTo: high ?? noted,
      })),
    };
  }

  probeFailed(nowMs: number): void {
    this.#probing = false;
    this.#lastEndMs = nowMs;
    this.#claimedSinceProbe = true;
  }

  probed(probe: CursorProbe, answer: ProbeAnswer, nowMs: number): readonly CursorChange[] {
    this.#probing = false;
    this.#lastEndMs = nowMs;
    this.#lastTookMs = answer.tookMs;
    const fast = answer.tookMs < FAST_PROBE_MS;
    return probe.streams.flatMap(({ priority, upTo }) => {
      const stream = this.#streams.get(priority);
      if (!stream) return [];
      return fast
        ? this.#afterFastProbe(priority, stream)
        : this.#afterSlowProbe(priority, stream, upTo, answer.oldest[priority]);
    });
  }

  #afterFastProbe(priority: PriorityRank, stream: Stream): readonly CursorChange[] {
    const hadCursor = stream.cursor !== undefined;
    stream.slowInRow = 0;
    stream.cursor = undefined;
    stream.highWaterMark = undefined;
    return hadCursor ? [{ priority, change: 'dropped', cursor: undefined }] : [];
  }

  #afterSlowProbe(
    priority: PriorityRank,
    stream: Stream,
    upTo: StreamCursor,
    oldest: StreamCursor | undefined,
  ): CursorChange[] {
    stream.slowInRow += 1;
    if (stream.slowInRow < SLOW_PROBES_BEFORE_CURSOR) return [];
    const before = stream.cursor;
    if (oldest !== undefined) {
      stream.cursor = oldest;
      stream.highWaterMark ??= upTo;
      this.#generation += 1;
      return before === oldest
        ? []
        : [{ priority, change: before === undefined ? 'raised' : 'lowered', cursor: oldest }];
    }
    // The probe found no job up to `upTo`, so the cursor can move there. But claims that ran in the meantime may
    // already have moved the cursor further, and then it stays.
    if (before === undefined || stream.highWaterMark === upTo || stream.lastClaimed === upTo)
      stream.cursor = upTo;
    stream.highWaterMark = undefined;
    return before === stream.cursor ? [] : [{ priority, change: 'raised', cursor: stream.cursor }];
  }

  #hasCursor(): boolean {
    for (const { cursor } of this.#streams.values()) if (cursor !== undefined) return true;
    return false;
  }
}

function entries(cursors: Positions): [PriorityRank, StreamCursor][] {
  return Object.entries(cursors).map(([priority, cursor]) => [Number(priority) as PriorityRank, cursor]);
}

/**
 * A scan finds the jobs that this node cannot run, and claims then skip those jobs for at most this long. After that, a
 * new scan must start from the oldest pending job.
 */
export const PASS_OVER_MS = 30_000;
/** Every claim is followed within this time by a scan for jobs that this node cannot run. */
const SCAN_INTERVAL_MS = 1_000;
/**
 * The shortest interval between two scans for jobs that this node cannot run. It applies when such jobs are in the way
 * and claims get fewer jobs than requested.
 */
const MIN_SCAN_INTERVAL_MS = 100;
/**
 * Limits the cost of full scans for jobs that this node cannot run. The interval between two full scans is the duration
 * of the last one times this factor, up to `PASS_OVER_MS`. In between, each scan continues where the previous scan
 * ended.
 */
const RESCAN_FACTOR = 20;

/**
 * Computes where claims start, so that they skip the jobs that this node has no handler for. Many such jobs would slow
 * down every claim, and would hide the runnable jobs behind them. After claims, a scan checks which jobs are first in
 * the queue of each priority. This class uses no clock and no database.
 */
export class PassOver {
  #positions: Positions = {};
  #hidden = 0;
  #untilMs = Number.NEGATIVE_INFINITY;
  #lastScanMs = Number.NEGATIVE_INFINITY;
  #gapAfterShortMs = SCAN_INTERVAL_MS;
  #fromHeadsAtMs = Number.NEGATIVE_INFINITY;
  /**
   * Where the current scan for jobs that this node cannot run has started: at the oldest pending jobs, or where the
   * previous scan ended.
   */
  #scan: 'from_heads' | 'onward' = 'from_heads';

  /**
   * Returns the positions at which claims start, in order to skip jobs that this node cannot run. Returns no positions
   * if the last scan is too old.
   */
  positions(nowMs: number): Positions {
    if (nowMs >= this.#untilMs) this.#forget();
    return this.#positions;
  }

  /** The number of extra rows that a claim must read before it reaches jobs that this node can run. */
  get hidden(): number {
    return this.#hidden;
  }

  /**
   * Returns the time of the next scan for jobs that this node cannot run. A scan is needed even after a claim that got
   * all the jobs it asked for. Those jobs may all have one priority, while another priority is blocked.
   */
  nextScanAtMs(short: boolean): number {
    return this.#lastScanMs + (short ? this.#gapAfterShortMs : SCAN_INTERVAL_MS);
  }

  /** Begins a scan, and returns the positions at which it starts. */
  beginScan(nowMs: number): Positions {
    this.#lastScanMs = nowMs;
    this.#scan = nowMs >= this.#fromHeadsAtMs ? 'from_heads' : 'onward';
    return this.#scan === 'onward' ? { ...this.positions(nowMs) } : {};
  }

  /** Applies the result of a scan. Returns true if a new claim may find more jobs than the last claim did. */
  scanned(streams: readonly ForeignStream[], nowMs: number, tookMs: number): boolean {
    const before = { ...this.#positions };
    const worthMs = RESCAN_FACTOR * tookMs;
    if (this.#scan === 'from_heads') {
      this.#forget();
      this.#untilMs = nowMs + PASS_OVER_MS;
      // If `clear` was called during this scan, this time stays in the past, so the next scan starts at the oldest job
      // again.
      this.#fromHeadsAtMs = this.#lastScanMs + Math.min(worthMs, PASS_OVER_MS);
    }
    for (const stream of streams) {
      this.#positions[stream.priority] = stream.resumeAt;
      this.#hidden = Math.max(this.#hidden, stream.hidden);
    }
    this.#gapAfterShortMs =
      streams.length === 0
        ? SCAN_INTERVAL_MS
        : Math.min(SCAN_INTERVAL_MS, Math.max(MIN_SCAN_INTERVAL_MS, worthMs));
    return streams.some(({ own }) => own) || !isDeepStrictEqual(this.#positions, before);
  }

  /** Moves the start positions forward to the last claimed jobs. */
  claimed(last: Positions): void {
    for (const [priority, cursor] of entries(last)) {
      if (this.#positions[priority] !== undefined) this.#positions[priority] = cursor;
    }
  }

  /** Forgets the start positions, because a job that this node can run may be among the skipped jobs. */
  clear(): void {
    this.#forget();
    this.#lastScanMs = Number.NEGATIVE_INFINITY;
    this.#fromHeadsAtMs = Number.NEGATIVE_INFINITY;
  }

  #forget(): void {
    this.#positions = {};
    this.#hidden = 0;
  }
}

export interface StreamCursorsParts extends Pick<
  NodeBasics,
  'clock' | 'events' | 'debug' | 'logger' | 'faults'
> {
  readonly queue: Pick<JobQueue, 'probe' | 'foreign'>;
  readonly served: Pick<ServedHandlers, 'runnable' | 'isHeldBack'>;
}

/**
 * Combines `ScanCursors` and `PassOver` for a bucket, and sends their background queries separately from the claims.
 */
export class StreamCursors {
  readonly #cursors = new ScanCursors();
  readonly #passOver = new PassOver();
  readonly #probeAlarm: Alarm;
  readonly #scanAlarm: Alarm;
  /**
   * Set if a scan for jobs that this node cannot run is pending, which is the case after every claim. The value is
   * `short` if any claim since the last scan got fewer jobs than requested.
   */
  #pendingScan: 'short' | 'full' | undefined;
  /** True if the last scan found that no claim is being slowed down by jobs that this node cannot run. */
  #isClear = false;
  /**
   * The last claimed job of each priority. With its id, the next claim can continue after that job, even among
   * thousands of jobs that have the same due time.
   */
  readonly #lastClaimed = new Map<PriorityRank, { id: string; cursor: StreamCursor; generation: number }>();
  #scanning = false;
  #stopped = false;

  /** @param onChange - Called when the start positions have changed, so that another claim may find jobs. */
  constructor(
    private readonly parts: StreamCursorsParts,
    private readonly bucket: BucketRef,
    private readonly onChange: () => void,
  ) {
    this.#probeAlarm = new Alarm(parts.clock);
    this.#scanAlarm = new Alarm(parts.clock);
  }

  /** Returns where the next claim starts, and how many jobs it may have to read past. */
  inUse(): CursorsInUse & Pick<ExchangeRequest, 'cursorIds' | 'readPast' | 'readAll'> {
    const { cursors: own, generation } = this.#cursors.inUse();
    const cursors = { ...own, ...this.#passOver.positions(this.#nowMs()) };
    const cursorIds: Partial<Record<PriorityRank, string>> = {};
    for (const [priority, last] of this.#lastClaimed) {
      // The id of the last claimed job is no longer a valid start position once a skipped job was found before it.
      // `generation` rises when that happens.
      if (this.#isClear && last.cursor === own[priority] && last.generation === generation)
        cursorIds[priority] = last.id;
    }
    return {
      cursors,
      cursorIds,
      generation,
      readPast: this.#passOver.hidden,
      readAll: this.#isClear,
    };
  }

  /**
   * Notes the reply to a claim, and plans the next probe and the next scan for jobs that this node cannot run. A scan
   * that would come too soon is delayed, but never skipped.
   */
  claimed(used: CursorsInUse, claimed: readonly ClaimedJob[], short: boolean): void {
    // A job that was running in repeated crashes is claimed out of order, so earlier jobs may still be pending. Such a
    // job must not move the position at which the next claim starts.
    const lastByPriority = new Map<PriorityRank, ClaimedJob>();
    for (const job of claimed) if (!Suspects.is(job)) lastByPriority.set(job.priority, job);
    const last: Positions = {};
    for (const [priority, { id, cursor }] of lastByPriority) {
      this.#lastClaimed.set(priority, { id, cursor, generation: used.generation });
      last[priority] = cursor;
    }
    this.#cursors.claimed(used, last, claimed.length);
    this.#passOver.claimed(last);
    if (this.#pendingScan !== 'short') this.#pendingScan = short ? 'short' : 'full';
    this.#planProbe();
    this.#planScan();
  }

  /**
   * Notes that a job may have become claimable before the position at which claims start, so that claims would miss it.
   */
  behind(): void {
    // Clearing causes another scan for jobs that this node cannot run. That scan is only needed if claims are skipping
    // such jobs, or if a scan is running and may find some.
    if (!this.#isClear || this.#scanning) this.#passOver.clear();
    this.#cursors.behind();
    this.#planProbe();
  }

  stop(): void {
    this.#stopped = true;
    this.#probeAlarm.clear();
    this.#scanAlarm.clear();
  }

  #nowMs(): number {
    return this.parts.clock.monotonicMs();
  }

  #planProbe(): void {
    if (!this.parts.queue.probe) return;
    const inMs = this.#cursors.nextProbeInMs(this.#nowMs());
    if (inMs !== undefined && !this.#stopped) this.#probeAlarm.setIfSooner(inMs, () => void this.#probe());
  }

  async #probe(): Promise<void> {
    const { queue, served, events, debug, faults } = this.parts;
    const { id: bucket, lane } = this.bucket;
    if (!queue.probe) return;
    const probe = this.#cursors.beginProbe();
    try {
      const answer = await queue.probe({ lane, handlers: served.runnable, streams: probe.streams });
      await debug.reach('probe.answered', bucket);
      if (this.#stopped) return;
      const changes = this.#cursors.probed(probe, answer, this.#nowMs());
      events.emit('probe', { bucket, lane, streams: probe.streams.length, tookMs: answer.tookMs });
      for (const change of changes) events.emit('cursor_moved', { bucket, lane, ...change });
      // Claim again even if no start position has moved. The job that was found can have the same due time as the start
      // position but a lower id, and so may have been skipped.
      const behind = Object.keys(answer.oldest).some((priority) => priority in this.#cursors.inUse().cursors);
      if (behind || changes.some(({ change }) => change !== 'raised')) this.onChange();
    } catch (error) {
      this.#cursors.probeFailed(this.#nowMs());
      faults.failed('probe', error);
    }
    this.#planProbe();
  }

  #planScan(): void {
    if (this.#pendingScan === undefined || this.#scanning || this.#stopped) return;
    const inMs = this.#passOver.nextScanAtMs(this.#pendingScan === 'short') - this.#nowMs();
    if (inMs > 0) this.#scanAlarm.setIfSooner(inMs, () => void this.#scan());
    else void this.#scan();
  }

  async #scan(): Promise<void> {
    const { queue, served, faults } = this.parts;
    const { lane, priority } = this.bucket;
    this.#scanAlarm.clear();
    this.#pendingScan = undefined;
    this.#scanning = true;
    try {
      const beganMs = this.#nowMs();
      const from = this.#passOver.beginScan(beganMs);
      const fromHeads = Object.keys(from).length === 0;
      const cursors = { ...this.#cursors.inUse().cursors, ...from };
      const streams = await queue.foreign({
        lane,
        handlers: served.runnable,
        cursors,
        ...(priority === undefined ? {} : { priority }),
      });
      if (this.#stopped) return;
      const nowMs = this.#nowMs();
      if (this.#passOver.scanned(streams, nowMs, nowMs - beganMs)) this.onChange();
      this.#isClear = streams.length === 0 && fromHeads;
      if (streams.length > 0) this.#reportPassedOver(streams);
    } catch (error) {
      faults.failed('scan for jobs without a handler', error);
    }
    this.#scanning = false;
    this.#planScan();
  }

  #reportPassedOver(streams: readonly ForeignStream[]): void {
    const { events, logger, served } = this.parts;
    const { lane } = this.bucket;
    const names = [...new Set(streams.flatMap((stream) => stream.names))];
    const jobs = streams.reduce((sum, stream) => sum + stream.foreign, 0);
    events.emit('passed_over', { lane, names, jobs });
    for (const jobName of names.toSorted())
      if (!served.isHeldBack(jobName)) logger.warn('JOBS_WITHOUT_HANDLER', { lane, jobName, jobs });
  }
}
