/**
 * Where in its streams the claims of a bucket start. As a rule at their heads; but two things may lie there that each claim would have
 * to walk over: dead index entries ({@link Floors}), and jobs for other nodes ({@link PassOver}). Those two only reckon;
 * {@link StreamPlaces} asks the database for them, away from the hot path.
 */

import { isDeepStrictEqual } from 'node:util';
import type { PriorityRank } from '../jobs/priority.js';
import type {
  ClaimedJob,
  ExchangeRequest,
  ForeignStream,
  HandlerFilter,
  ProbeAnswer,
  StreamPlace,
} from '../store/exchange.js';
import type { JobQueue } from '../store/job-queue.js';
import type { BucketRef } from '../store/membership.js';
import type { Throttle } from '../support/logging/throttle.js';
import { Alarm } from '../support/timing/clock.js';
import { Suspects } from './slots.js';
import type { NodeBasics } from './node-basics.js';

/** A probe that takes less found nothing pinned. */
export const FAST_PROBE_MS = 1;
/** Slow answers in a row before a floor is set. */
const SLOW_BEFORE_FLOOR = 2;
const LEAST_INTERVAL_MS = 1_000;
/** Each claimed job leaves a dead entry: after so many, a bucket without floors does not wait for that interval. */
const JOBS_BEFORE_PROBE = 3_000;
/** A probe may use one twentieth of the time. */
const INTERVAL_BY_DURATION = 20;

export type Places = Partial<Record<PriorityRank, StreamPlace>>;

/** Where claims start, and when that was decided: claims sent before a floor was lowered must not raise it again. */
export interface FloorsInUse {
  readonly floors: Places;
  readonly generation: number;
}

export interface FloorProbe {
  readonly streams: readonly { readonly priority: PriorityRank; readonly upTo: StreamPlace }[];
}

export interface FloorChange {
  readonly priority: PriorityRank;
  readonly change: 'raised' | 'lowered' | 'dropped';
  readonly place: StreamPlace | undefined;
}

interface Stream {
  /** The place of the last claim. */
  noted: StreamPlace;
  floor: StreamPlace | undefined;
  /** How far claims had come when the floor was lowered. Probes read up to there, and lead the floor back. */
  high: StreamPlace | undefined;
  slowInRow: number;
}

/**
 * Where the claims of one bucket start in each stream. Somebody's long transaction keeps dead index entries at the head of
 * the streams, and every claim would walk over them; a floor skips them. Pure: it knows no clock and no database.
 *
 * - `quiet`: no floor. After claims that found work, a probe reads up to the last claimed place; fast means that nothing is pinned.
 * - `slow`: one slow probe.
 * - `floored`: two slow probes. Claims start at the floor and take it along; probes go on, idle or not, and lower the floor
 *   to any job that they find behind it. Only a fast probe drops the floor: the hot path never does, because under a
 *   trickle every answer is short and dropping it would bring the long walk back at each claim.
 */
export class Floors {
  readonly #streams = new Map<PriorityRank, Stream>();
  #generation = 0;
  #claimedSinceProbe = false;
  #jobsSinceProbe = 0;
  #behind = false;
  #probing = false;
  #lastEndMs = Number.NEGATIVE_INFINITY;
  #lastTookMs = 0;

  inUse(): FloorsInUse {
    const floors: Places = {};
    for (const [priority, stream] of this.#streams)
      if (stream.floor !== undefined) floors[priority] = stream.floor;
    return { floors, generation: this.#generation };
  }

  /** A claim was answered: `last` has the last claimed place per stream, in claim order. */
  claimed(used: FloorsInUse, last: Places, jobs = 0): void {
    this.#jobsSinceProbe += jobs;
    for (const [priority, place] of entries(last)) {
      const stream = this.#streams.get(priority);
      this.#claimedSinceProbe = true;
      if (!stream)
        this.#streams.set(priority, { noted: place, floor: undefined, high: undefined, slowInRow: 0 });
      else {
        stream.noted = place;
        // A claim that left before the floor was lowered has not seen the job for which it was lowered.
        if (stream.floor !== undefined && used.generation === this.#generation) stream.floor = place;
      }
    }
  }

  /** Something may have become claimable behind a floor: look at once. */
  behind(): void {
    if (this.#floored()) this.#behind = true;
  }

  /** Milliseconds until the next probe is due; `undefined` while none is needed. */
  nextProbeInMs(nowMs: number): number | undefined {
    if (this.#probing || this.#streams.size === 0) return undefined;
    const since = nowMs - this.#lastEndMs;
    // Even a probe asked for at once leaves the connection to others half of the time.
    if (this.#behind) return Math.max(0, this.#lastTookMs - since);
    if (!this.#claimedSinceProbe && !this.#floored()) return undefined;
    const leastMs = this.#jobsSinceProbe >= JOBS_BEFORE_PROBE && !this.#floored() ? 0 : LEAST_INTERVAL_MS;
    return Math.max(0, Math.max(leastMs, INTERVAL_BY_DURATION * this.#lastTookMs) - since);
  }

  /** Begins a probe; the answer goes to {@link Floors.probed}, a failure to {@link Floors.probeFailed}. */
  beginProbe(): FloorProbe {
    this.#probing = true;
    this.#jobsSinceProbe = 0;
    this.#claimedSinceProbe = false;
    this.#behind = false;
    return {
      streams: [...this.#streams].map(([priority, { high, noted }]) => ({ priority, upTo: high ?? noted })),
    };
  }

  probeFailed(nowMs: number): void {
    this.#probing = false;
    this.#lastEndMs = nowMs;
    this.#claimedSinceProbe = true;
  }

  probed(probe: FloorProbe, answer: ProbeAnswer, nowMs: number): readonly FloorChange[] {
    this.#probing = false;
    this.#lastEndMs = nowMs;
    this.#lastTookMs = answer.tookMs;
    const fast = answer.tookMs < FAST_PROBE_MS;
    return probe.streams.flatMap(({ priority, upTo }) => {
      const stream = this.#streams.get(priority);
      if (!stream) return [];
      return fast
        ? this.#calm(priority, stream)
        : this.#slow(priority, stream, upTo, answer.oldest[priority]);
    });
  }

  #calm(priority: PriorityRank, stream: Stream): readonly FloorChange[] {
    const stood = stream.floor !== undefined;
    stream.slowInRow = 0;
    stream.floor = undefined;
    stream.high = undefined;
    return stood ? [{ priority, change: 'dropped', place: undefined }] : [];
  }

  #slow(
    priority: PriorityRank,
    stream: Stream,
    upTo: StreamPlace,
    oldest: StreamPlace | undefined,
  ): FloorChange[] {
    stream.slowInRow += 1;
    if (stream.slowInRow < SLOW_BEFORE_FLOOR) return [];
    const before = stream.floor;
    if (oldest !== undefined) {
      stream.floor = oldest;
      stream.high ??= upTo;
      this.#generation += 1;
      return before === oldest
        ? []
        : [{ priority, change: before === undefined ? 'raised' : 'lowered', place: oldest }];
    }
    // Nothing waits up to the asked place. Claims that came in meanwhile may have taken the floor further already.
    if (before === undefined || stream.high === upTo || stream.noted === upTo) stream.floor = upTo;
    stream.high = undefined;
    return before === stream.floor ? [] : [{ priority, change: 'raised', place: stream.floor }];
  }

  #floored(): boolean {
    for (const { floor } of this.#streams.values()) if (floor !== undefined) return true;
    return false;
  }
}

function entries(places: Places): [PriorityRank, StreamPlace][] {
  return Object.entries(places).map(([priority, place]) => [Number(priority) as PriorityRank, place]);
}

/** The longest that claims start behind jobs of other nodes without a look from the heads of the streams. */
export const PASS_OVER_MS = 30_000;
/** A look follows every claim within this time. */
const LOOK_EVERY_MS = 1_000;
/** Sooner where claims come back short while theirs stand in the way. */
const LOOK_AGAIN_MS = 100;
/** A look is worth so many times its own duration: until then the next ones go on from where it ended. */
const LOOK_AGAIN_FACTOR = 20;

/**
 * A lane full of jobs that this node has no handler for would cost each claim a long walk, and would hide our own jobs
 * behind it. After claims somebody looks what stands at the heads of the streams; claims then start behind it. Pure.
 */
export class PassOver {
  #places: Places = {};
  #hidden = 0;
  #untilMs = Number.NEGATIVE_INFINITY;
  #lookedMs = Number.NEGATIVE_INFINITY;
  #gapAfterShortMs = LOOK_EVERY_MS;
  #fromHeadsAtMs = Number.NEGATIVE_INFINITY;
  /** The look that is under way. */
  #look: 'from_heads' | 'onward' = 'from_heads';

  /** Where claims start instead, while it holds. */
  places(nowMs: number): Places {
    if (nowMs >= this.#untilMs) this.#forget();
    return this.#places;
  }

  /** Jobs that a claim must read, beyond what it wants, to come to ours. */
  get hidden(): number {
    return this.#hidden;
  }

  /** When to look after a claim. Also after a full one: another stream may have filled it. */
  lookAtMs(short: boolean): number {
    return this.#lookedMs + (short ? this.#gapAfterShortMs : LOOK_EVERY_MS);
  }

  /** Returns where the look starts. */
  beginLook(nowMs: number): Places {
    this.#lookedMs = nowMs;
    this.#look = nowMs >= this.#fromHeadsAtMs ? 'from_heads' : 'onward';
    return this.#look === 'onward' ? { ...this.places(nowMs) } : {};
  }

  /** What the look found, and how long it took. True: a claim may find more now. */
  looked(streams: readonly ForeignStream[], nowMs: number, tookMs: number): boolean {
    const before = { ...this.#places };
    const worthMs = LOOK_AGAIN_FACTOR * tookMs;
    if (this.#look === 'from_heads') {
      this.#forget();
      this.#untilMs = nowMs + PASS_OVER_MS;
      // Stays in the past when all was cleared during this look.
      this.#fromHeadsAtMs = this.#lookedMs + Math.min(worthMs, PASS_OVER_MS);
    }
    for (const stream of streams) {
      this.#places[stream.priority] = stream.resumeAt;
      this.#hidden = Math.max(this.#hidden, stream.hidden);
    }
    this.#gapAfterShortMs =
      streams.length === 0 ? LOOK_EVERY_MS : Math.min(LOOK_EVERY_MS, Math.max(LOOK_AGAIN_MS, worthMs));
    return streams.some(({ own }) => own) || !isDeepStrictEqual(this.#places, before);
  }

  /** Claims took the place further. */
  claimed(last: Places): void {
    for (const [priority, place] of entries(last)) {
      if (this.#places[priority] !== undefined) this.#places[priority] = place;
    }
  }

  /** Something of ours may stand among the passed-over ones. */
  clear(): void {
    this.#forget();
    this.#lookedMs = Number.NEGATIVE_INFINITY;
    this.#fromHeadsAtMs = Number.NEGATIVE_INFINITY;
  }

  #forget(): void {
    this.#places = {};
    this.#hidden = 0;
  }
}

export interface StreamPlacesParts extends Pick<
  NodeBasics,
  'clock' | 'events' | 'debug' | 'logger' | 'faults'
> {
  readonly queue: Pick<JobQueue, 'probe' | 'foreign'>;
  readonly runnable: readonly HandlerFilter[];
  /** Is shared by all buckets, so that each name without a handler is logged once. */
  readonly passedOver: Throttle;
}

export class StreamPlaces {
  readonly #floors = new Floors();
  readonly #passOver = new PassOver();
  readonly #probeAlarm: Alarm;
  readonly #lookAlarm: Alarm;
  /** How the claims came back that no look has followed yet. */
  #owed: 'short' | 'full' | undefined;
  /** As of the last look, no jobs of other nodes stand in the way. */
  #isClear = false;
  /** Of each stream, for floors within thousands of jobs that are due at the same time. */
  readonly #lastClaimed = new Map<PriorityRank, { id: string; place: StreamPlace; generation: number }>();
  #looking = false;
  #stopped = false;

  /** @param onChange - claims start elsewhere now, so that another is worth it. */
  constructor(
    private readonly parts: StreamPlacesParts,
    private readonly bucket: BucketRef,
    private readonly onChange: () => void,
  ) {
    this.#probeAlarm = new Alarm(parts.clock);
    this.#lookAlarm = new Alarm(parts.clock);
  }

  /** Where the next claim starts, and how many jobs it may have to read past. */
  inUse(): FloorsInUse & Pick<ExchangeRequest, 'floorIds' | 'readPast' | 'readAll'> {
    const { floors: own, generation } = this.#floors.inUse();
    const floors = { ...own, ...this.#passOver.places(this.#nowMs()) };
    const floorIds: Partial<Record<PriorityRank, string>> = {};
    for (const [priority, last] of this.#lastClaimed) {
      // Until a probe has found a job behind the floor.
      if (this.#isClear && last.place === own[priority] && last.generation === generation)
        floorIds[priority] = last.id;
    }
    return { floors, floorIds, generation, readPast: this.#passOver.hidden, readAll: this.#isClear };
  }

  /** A claim was answered. A look for jobs of other nodes that would come too soon is put off, never left out. */
  claimed(used: FloorsInUse, claimed: readonly ClaimedJob[], short: boolean): void {
    // A suspect is taken from anywhere in its stream: what stands before it was passed over by nobody.
    const ofStream = new Map<PriorityRank, ClaimedJob>();
    for (const job of claimed) if (!Suspects.is(job)) ofStream.set(job.priority, job);
    const last: Places = {};
    for (const [priority, { id, place }] of ofStream) {
      this.#lastClaimed.set(priority, { id, place, generation: used.generation });
      last[priority] = place;
    }
    this.#floors.claimed(used, last, claimed.length);
    this.#passOver.claimed(last);
    if (this.#owed !== 'short') this.#owed = short ? 'short' : 'full';
    this.#planProbe();
    this.#planLook();
  }

  /** Something may have become claimable behind these places. */
  behind(): void {
    this.#passOver.clear();
    this.#floors.behind();
    this.#planProbe();
  }

  stop(): void {
    this.#stopped = true;
    this.#probeAlarm.clear();
    this.#lookAlarm.clear();
  }

  #nowMs(): number {
    return this.parts.clock.monotonicMs();
  }

  #planProbe(): void {
    if (!this.parts.queue.probe) return;
    const inMs = this.#floors.nextProbeInMs(this.#nowMs());
    if (inMs !== undefined && !this.#stopped) this.#probeAlarm.setIfSooner(inMs, () => void this.#probe());
  }

  async #probe(): Promise<void> {
    const { queue, runnable: handlers, events, debug, faults } = this.parts;
    const { id: bucket, lane } = this.bucket;
    if (!queue.probe) return;
    const probe = this.#floors.beginProbe();
    try {
      const answer = await queue.probe({ lane, handlers, streams: probe.streams });
      await debug.reach('probe.answered', bucket);
      if (this.#stopped) return;
      const changes = this.#floors.probed(probe, answer, this.#nowMs());
      events.emit('probe', { bucket, lane, streams: probe.streams.length, tookMs: answer.tookMs });
      for (const change of changes) events.emit('floor', { bucket, lane, ...change });
      // A job may also lie behind a floor by its id alone.
      const behind = Object.keys(answer.oldest).some((priority) => priority in this.#floors.inUse().floors);
      if (behind || changes.some(({ change }) => change !== 'raised')) this.onChange();
    } catch (error) {
      this.#floors.probeFailed(this.#nowMs());
      faults.failed('probe', error);
    }
    this.#planProbe();
  }

  #planLook(): void {
    if (this.#owed === undefined || this.#looking || this.#stopped) return;
    const inMs = this.#passOver.lookAtMs(this.#owed === 'short') - this.#nowMs();
    if (inMs > 0) this.#lookAlarm.setIfSooner(inMs, () => void this.#look());
    else void this.#look();
  }

  async #look(): Promise<void> {
    const { queue, runnable: handlers, faults } = this.parts;
    const { lane, priority } = this.bucket;
    this.#lookAlarm.clear();
    this.#owed = undefined;
    if (!queue.foreign) return;
    this.#looking = true;
    try {
      const beganMs = this.#nowMs();
      const from = this.#passOver.beginLook(beganMs);
      const fromHeads = Object.keys(from).length === 0;
      const floors = { ...this.#floors.inUse().floors, ...from };
      const streams = await queue.foreign({
        lane,
        handlers,
        floors,
        ...(priority === undefined ? {} : { priority }),
      });
      if (this.#stopped) return;
      const nowMs = this.#nowMs();
      if (this.#passOver.looked(streams, nowMs, nowMs - beganMs)) this.onChange();
      this.#isClear = streams.length === 0 && fromHeads;
      if (streams.length > 0) this.#tellPassedOver(streams);
    } catch (error) {
      faults.failed('look for jobs of other nodes', error);
    }
    this.#looking = false;
    this.#planLook();
  }

  #tellPassedOver(streams: readonly ForeignStream[]): void {
    const { events, logger, passedOver } = this.parts;
    const { lane } = this.bucket;
    const names = [...new Set(streams.flatMap((stream) => stream.names))];
    const jobs = streams.reduce((sum, stream) => sum + stream.foreign, 0);
    events.emit('passed_over', { lane, names, jobs });
    const fresh = names.filter((name) => passedOver.allows(`${lane}\n${name}`));
    if (fresh.length === 0) return;
    logger.warn(
      `lane "${lane}": due jobs that this node has no handler for (or only an older version of it) are passed over: ` +
        `${fresh.sort().join(', ')} (${jobs} or more in all); run a node that has their handlers, give them a lane of their own, or cancel them`,
    );
  }
}
