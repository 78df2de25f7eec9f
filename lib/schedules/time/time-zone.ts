/**
 * Converts between instants and wall times (the times that local clocks show) in a time zone. `CronRule` uses this. All
 * times are in seconds since 1970-01-01.
 */
import { LAST_SECOND } from './calendar.js';

/** A period in which a time zone's UTC offset does not change. `start` and `end` are in Unix seconds. */
export interface ZoneSpan {
  readonly start: number;
  /** The first second after the span. */
  readonly end: number;
  /** The UTC offset during the span, in seconds east of UTC. */
  readonly offset: number;
  /**
   * The UTC offset just before `start`. It is less than `offset` if the clocks were put forward, and equal if they did
   * not change.
   */
  readonly before: number;
}

const HOUR = 3_600;
/** An upper bound for any zone's UTC offset. The largest historical offset, a local mean time, is 15 h 13 min. */
const MAX_OFFSET_SECONDS = 16 * HOUR;
/** An upper bound for how far clocks were ever put back. The largest change was one day, when the date line moved. */
const MAX_OVERLAP_SECONDS = 26 * HOUR;
/**
 * Clock changes are found by sampling the UTC offset at this interval. The interval must be shorter than the time
 * between any two clock changes of a zone. The shortest such time since 1970 is just under a week (Brazil, October
 * 2000).
 */
const STEP = 4 * 24 * HOUR;
/**
 * The length of the period whose offsets are loaded at once. It is short, so that a yearly schedule does not load whole
 * years.
 */
const CHUNK = 7 * STEP;
const MAX_CACHED_CHUNKS = 1_024;
const MAX_CACHED_ZONES = 1_000;

const zones = new Map<string, TimeZone>();

/**
 * The clock changes of one time zone, exact to the second. They are read from `Intl` on demand and cached, so most
 * conversions need only arithmetic.
 */
export class TimeZone {
  private readonly offsets: ZoneOffsets;
  private readonly chunks = new Map<number, readonly ZoneSpan[]>();
  private last: ZoneSpan | undefined;

  private constructor(name: string) {
    this.offsets = new ZoneOffsets(name);
  }

  /**
   * Returns the shared instance for a time zone.
   *
   * @throws RangeError if `Intl` does not know the zone. Callers validate the name first with `zoneName`, which has a
   * clearer error.
   */
  static named(name: string): TimeZone {
    let zone = zones.get(name);
    if (!zone) {
      if (zones.size >= MAX_CACHED_ZONES) zones.clear();
      zone = new TimeZone(name);
      zones.set(name, zone);
    }
    return zone;
  }

  /**
   * Returns the period of constant UTC offset that contains an instant. Offsets are loaded in chunks of four weeks, and
   * periods are split at the end of each chunk. So the start or end of a period is not always a clock change.
   */
  spanAt(second: number): ZoneSpan {
    if (this.last && second >= this.last.start && second < this.last.end) return this.last;
    const number = Math.floor(second / CHUNK);
    let chunk = this.chunks.get(number);
    if (!chunk) {
      if (this.chunks.size >= MAX_CACHED_CHUNKS) this.chunks.clear();
      chunk = this.loadChunk(number * CHUNK);
      this.chunks.set(number, chunk);
    }
    const span = chunk.find(({ end }) => second < end) ?? lastOf(chunk);
    this.last = span;
    return span;
  }

  /**
   * Returns the latest local time that the clocks have shown up to this instant. For example, if the clocks were put
   * back from 03:00 to 02:00, the result stays at the end of that hour while the hour repeats.
   */
  reached(second: number): number {
    let span = this.spanAt(second);
    let reached = second + span.offset;
    while (span.start > second - MAX_OVERLAP_SECONDS) {
      reached = Math.max(reached, span.start - 1 + span.before);
      span = this.spanAt(span.start - 1);
    }
    return reached;
  }

  /**
   * Returns the first instant at which the clocks show this wall time. If the clocks skip the wall time, returns the
   * first instant after the jump.
   */
  firstReaching(wall: number): number {
    let span = this.spanAt(wall - MAX_OFFSET_SECONDS);
    while (wall - span.offset >= span.end) span = this.spanAt(span.end);
    return Math.max(span.start, wall - span.offset);
  }

  private loadChunk(start: number): readonly ZoneSpan[] {
    const spans: ZoneSpan[] = [];
    let offset = this.offsets.at(start);
    let open = { start, offset, before: this.offsets.at(start - 1) };
    for (let from = start; from < start + CHUNK; from += STEP) {
      // Stop at the last second of this chunk. A clock change at the first second of the next chunk belongs to that
      // chunk.
      const to = Math.min(from + STEP, start + CHUNK - 1);
      const later = this.offsets.at(to);
      if (later === offset) continue;
      const change = this.changeBetween(from, to, offset);
      spans.push({ ...open, end: change });
      open = { start: change, offset: later, before: offset };
      offset = later;
    }
    spans.push({ ...open, end: start + CHUNK });
    return spans;
  }

  /**
   * Finds the first second with a different offset, by binary search. There must be at most one change between `before`
   * and `after`.
   */
  private changeBetween(before: number, after: number, offset: number): number {
    let [same, other] = [before, after];
    while (other - same > 1) {
      const middle = Math.floor((same + other) / 2);
      if (this.offsets.at(middle) === offset) same = middle;
      else other = middle;
    }
    return other;
  }
}

function lastOf(chunk: readonly ZoneSpan[]): ZoneSpan {
  const span = chunk.at(-1);
  if (!span) throw new Error('A time zone lookup found no UTC offset. This is a bug in Ratchet.');
  return span;
}

/** 1850-01-01 in Unix seconds. Before that date, zones use local mean time, and their offsets never change. */
const FIRST_SECOND = -3_786_825_600;

/**
 * Reads a time zone's UTC offset from the `Intl` data of Node.js. Each call takes several microseconds, so `TimeZone`
 * only calls this to fill its cache.
 */
class ZoneOffsets {
  private readonly format: Intl.DateTimeFormat;

  constructor(name: string) {
    this.format = new Intl.DateTimeFormat('en-US', {
      timeZone: name,
      calendar: 'gregory',
      numberingSystem: 'latn',
      hourCycle: 'h23',
      year: 'numeric',
      month: '2-digit',
      day: '2-digit',
      hour: '2-digit',
      minute: '2-digit',
      second: '2-digit',
    });
  }

  /** Returns the UTC offset at the given Unix time, in seconds east of UTC. */
  at(second: number): number {
    const instant = Math.min(Math.max(second, FIRST_SECOND), LAST_SECOND - 86_400);
    // The format is "03/08/2026, 03:00:00". Its fields have fixed positions, because all years in range have four
    // digits.
    const shown = this.format.format(instant * 1_000);
    const part = (from: number, to: number) => Number(shown.slice(from, to));
    const wall = Date.UTC(part(6, 10), part(0, 2) - 1, part(3, 5), part(12, 14), part(15, 17), part(18, 20));
    return wall / 1_000 - instant;
  }
}
