/**
 * Reads the streams of all readers of a process with shared queries. `StreamReader` asks for one page at a time, so a slow
 * reader holds only that page. Readers at the same position share one range, and the rate of queries does not depend on the
 * number of readers. While nobody reads, there are no queries and no timers.
 */
import { describeError } from '../../errors/describe-error.js';
import type { EngineEvents } from '../../events/engine-events.js';
import { FaultLog } from '../../store/faults/fault-log.js';
import type { ReadEntry, StreamOutline, StreamRange, StreamStore } from '../../store/streams/stream-store.js';
import { Alarm, realTime } from '../../support/timing/clock.js';
import { faultDelayMs } from '../../support/timing/retry.js';

/** A stream is polled at a tenth of the time for which it has been quiet, within these bounds. */
const INTERVAL_MS = { min: 20, max: 250 };
/** The limits of one query. */
const POLL = { entries: 20_000, bytes: 4_000_000, outlines: 200 };
/** The limits of the page that one reader gets. A reader that has caught up asks for `minEntries`. */
const PAGE = { minEntries: 4, maxEntries: 2_000, bytes: 256_000 };
/** A failover can replace the entries that a reader has passed. So a quiet stream's last entry is read again this often. */
const RECHECK_MS = 3_000;
const POLL_OPERATION = 'the poll for streams';

export interface Page {
  /** The entries from the requested number on, without a gap. */
  readonly entries: readonly ReadEntry[];
  /** `all` if the stream had no further entry, `gap` if the next entry is missing although a later one exists. */
  readonly reaches: 'all' | 'part' | 'gap';
  /** The number of entries to ask for next. */
  readonly nextCount: number;
}

export interface PageRequest {
  readonly jobId: string;
  readonly from: number;
  readonly count?: number | undefined;
  /** If true, the request is answered only when there is an entry. Otherwise the next poll answers it. */
  readonly waits: boolean;
  /** The writer of the entry before `from`. A waiting request gets an empty page if that entry is lost or replaced. */
  readonly previousWriter: string;
}

/** A request that has not been answered. The store's closing answers it with `undefined`. */
type Reply<Answer> = (answer: Answer | undefined) => void;

interface SharedRange extends StreamRange {
  count: number;
  readonly replies: Map<Reply<Page>, PageRequest>;
  readonly sinceMs: number;
  /** `-Infinity` makes the range a part of the next poll. */
  polledMs: number;
  checkedMs: number;
}

export class StreamPolls {
  /** The wanted ranges by job and first number. A range that was polled moves to the end. */
  readonly #ranges = new Map<string, SharedRange>();
  readonly #outlines = new Map<Reply<StreamOutline>, string>();
  readonly #alarm = new Alarm(realTime);
  readonly #faults: FaultLog;
  #isPolling = false;
  #failures = 0;
  #notBeforeMs = -Infinity;

  constructor(
    private readonly store: Pick<StreamStore, 'outlines' | 'read'>,
    events: EngineEvents,
  ) {
    this.#faults = new FaultLog(realTime, events.logger.named('RatchetStreams'), events);
  }

  /** Calls `reply` once, also after an outage. Returns a function that withdraws the request. */
  outline(jobId: string, reply: Reply<StreamOutline>): () => void {
    this.#outlines.set(reply, jobId);
    this.#pollIn(0);
    return () => this.#outlines.delete(reply);
  }

  /** Works like `outline`. */
  page(request: PageRequest, reply: Reply<Page>): () => void {
    const { jobId, from, count = 4 * PAGE.minEntries } = request;
    const key = `${jobId} ${from}`;
    const range = this.#ranges.getOrInsertComputed(key, () => {
      const sinceMs = realTime.monotonicMs();
      return { jobId, from, count, replies: new Map(), sinceMs, polledMs: -Infinity, checkedMs: sinceMs };
    });
    range.replies.set(reply, request);
    if (!request.waits) range.polledMs = -Infinity;
    this.#pollIn(0);
    return () => {
      if (range.replies.delete(reply) && range.replies.size === 0) this.#ranges.delete(key);
      if (this.#ranges.size + this.#outlines.size === 0) this.#alarm.clear();
    };
  }

  #pollIn(ms: number): void {
    if (!this.#isPolling)
      this.#alarm.setIfSooner(
        Math.max(ms, this.#notBeforeMs - realTime.monotonicMs()),
        () => void this.#poll(),
      );
  }

  /** Never rejects. */
  async #poll(): Promise<void> {
    const startedMs = realTime.monotonicMs();
    this.#isPolling = true;
    try {
      await this.#readOutlines();
      const isBehind = await this.#readRanges(startedMs);
      this.#failures = 0;
      this.#faults.worked(POLL_OPERATION);
      this.#notBeforeMs = isBehind ? startedMs : startedMs + INTERVAL_MS.min;
    } catch (error) {
      const delayMs = faultDelayMs((this.#failures += 1));
      if (describeError(error).code === 'STORE_CLOSED') this.#abandon();
      else this.#faults.failed(POLL_OPERATION, error, delayMs);
      this.#notBeforeMs = realTime.monotonicMs() + delayMs;
    }
    this.#isPolling = false;
    const nowMs = realTime.monotonicMs();
    let dueMs = this.#outlines.size > 0 ? nowMs : Infinity;
    for (const range of this.#ranges.values())
      dueMs = Math.min(dueMs, range.polledMs + intervalOf(range, nowMs));
    if (dueMs < Infinity) this.#pollIn(dueMs - nowMs);
  }

  async #readOutlines(): Promise<void> {
    const asked = [...this.#outlines];
    const jobIds = [...new Set(this.#outlines.values())].slice(0, POLL.outlines);
    if (jobIds.length === 0) return;
    const found = await this.store.outlines(jobIds, 'app');
    const outlines = new Map(jobIds.map((id, index) => [id, found[index]]));
    for (const [reply, jobId] of asked)
      if (outlines.has(jobId) && this.#outlines.delete(reply)) reply(outlines.get(jobId));
  }

  /** Returns true if a reader has more entries to catch up on. */
  async #readRanges(nowMs: number): Promise<boolean> {
    // A request that arrives during the query must not take the reply for the present state.
    const asked: (readonly [key: string, range: SharedRange, replies: Reply<Page>[]])[] = [];
    let entryCount = 0;
    for (const [key, range] of this.#ranges) {
      // A range that is half due joins the poll, so that quiet streams are polled together.
      if (nowMs - range.polledMs < intervalOf(range, nowMs) / 2) continue;
      asked.push([key, range, [...range.replies.keys()]]);
      if ((entryCount += range.count) >= POLL.entries) break;
    }
    if (asked.length === 0) return false;
    const rechecks = ({ from, checkedMs }: SharedRange): boolean =>
      from > 1 && nowMs - checkedMs >= RECHECK_MS;
    const ranges = asked.map(([, range]) => {
      const earlier = Number(rechecks(range));
      return { jobId: range.jobId, from: range.from - earlier, count: range.count + earlier };
    });
    const { entries, isCut } = await this.store.read(ranges, POLL.bytes);
    const byJob = Map.groupBy(entries, ({ jobId }) => jobId);
    let isBehind = isCut;
    for (const [key, range, replies] of asked) {
      const ofJob = byJob.get(range.jobId) ?? [];
      const page = pageOf(range, ofJob, isCut);
      const isEmpty = page.entries.length === 0;
      if (isEmpty && isCut) continue;
      isBehind ||= page.reaches === 'part';
      const wasChecked = rechecks(range);
      if (wasChecked) range.checkedMs = nowMs;
      const keepsWaiting = ({ waits, previousWriter }: PageRequest): boolean =>
        waits &&
        (!wasChecked || ofJob.some(({ no, writer }) => no === range.from - 1 && writer === previousWriter));
      for (const reply of replies) {
        const request = range.replies.get(reply);
        if (!request || (isEmpty && keepsWaiting(request))) continue;
        range.replies.delete(reply);
        reply(page);
      }
      if (this.#ranges.get(key) !== range) continue;
      this.#ranges.delete(key);
      if (range.replies.size === 0) continue;
      const isOnlyWaiting = isEmpty && range.replies.values().every(({ waits }) => waits);
      if (isOnlyWaiting) range.count = PAGE.minEntries;
      range.polledMs = isOnlyWaiting ? nowMs : -Infinity;
      this.#ranges.set(key, range);
    }
    return isBehind;
  }

  #abandon(): void {
    const replies = [
      ...this.#outlines.keys(),
      ...[...this.#ranges.values()].flatMap((range) => [...range.replies.keys()]),
    ];
    this.#outlines.clear();
    this.#ranges.clear();
    for (const reply of replies) reply(undefined);
  }
}

function intervalOf({ sinceMs }: SharedRange, nowMs: number): number {
  return Math.min(Math.max((nowMs - sinceMs) / 10, INTERVAL_MS.min), INTERVAL_MS.max);
}

/** @param ofJob - The entries that the query has found for any range of this job. */
function pageOf({ from, count }: StreamRange, ofJob: readonly ReadEntry[], isCut: boolean): Page {
  const found = new Map<number, ReadEntry>();
  for (const entry of ofJob) if (entry.no >= from && entry.no < from + count) found.set(entry.no, entry);
  const entries: ReadEntry[] = [];
  let bytes = 0;
  for (let entry = found.get(from); entry; entry = found.get(entry.no + 1)) {
    if (bytes >= PAGE.bytes) return { entries, reaches: 'part', nextCount: entries.length + 1 };
    entries.push(entry);
    bytes += entry.values.length;
  }
  if (isCut) return { entries, reaches: 'part', nextCount: entries.length + 1 };
  if (entries.length === count)
    return { entries, reaches: 'part', nextCount: Math.min(4 * count, PAGE.maxEntries) };
  return { entries, reaches: entries.length < found.size ? 'gap' : 'all', nextCount: PAGE.minEntries };
}
