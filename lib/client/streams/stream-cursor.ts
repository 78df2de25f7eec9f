/**
 * Turns the entries of a stream into the events for one reader, and keeps that reader's position. `StreamReader` supplies the
 * entries in order. An event's id holds all that another process needs to continue. This file does no I/O.
 */
import { attemptsIn, changesIn, runsIn, type StreamAttempt } from '../../store/streams/entries.js';
import type { StreamEntry } from '../../store/streams/stream-entry.js';
import type { StreamOutline } from '../../store/streams/stream-store.js';
import type { StreamEvent } from './stream-events.js';

/** The fields of `Position`, in their order. The numbers fit into the columns of every store. */
export const EVENT_ID = /^(\d{1,9})-(\d{1,9})-(\d{1,9})-([0-9a-z]{0,16})$/;
/** A reader that has to start over is told to drop at most this many attempts, whatever its id claims. */
const MAX_DROPPED_ATTEMPTS = 100_000;

interface Position {
  /** The number of the entry in which the reader is, or 0 before the first. */
  no: number;
  /** How many values of that entry the reader has passed. */
  passed: number;
  /** The highest attempt of which the reader may hold values. */
  lastAttempt: number;
  writer: string;
}

export class StreamCursor {
  #at: Position = { no: 0, passed: 0, lastAttempt: 0, writer: '' };
  #attempts = new Map<number, StreamAttempt>();
  /** The attempts whose values this cursor has delivered. */
  readonly #shown = new Set<number>();
  /** The reader may hold values of the attempts up to this number from an earlier connection. */
  #resumedAttempt = 0;
  /** True until the rest of the entry in which an earlier connection has ended is delivered. */
  #isInsideEntry = false;

  constructor(lastEventId: string | undefined) {
    const [, no, passed, lastAttempt, writer] = EVENT_ID.exec(lastEventId ?? '') ?? [];
    if (writer === undefined || Number(no) === 0) return;
    this.#at = { no: Number(no), passed: Number(passed), lastAttempt: Number(lastAttempt), writer };
    this.#resumedAttempt = this.#at.lastAttempt;
    this.#isInsideEntry = true;
  }

  get entryNo(): number {
    return this.#at.no;
  }

  get writer(): string {
    return this.#at.writer;
  }

  /** True if the same execution has written `entry` and the entry in which the reader is. */
  hasWriterOf(entry: StreamEntry | undefined): boolean {
    return entry?.writer === this.#at.writer;
  }

  /** Takes the present state of all attempts, so that the reader never gets values that are already dropped. */
  learn({ changes }: StreamOutline): void {
    this.#attempts = attemptsIn(changes);
  }

  /** Returns the events of these entries. The first may be the entry in which the reader is. */
  eventsOf(entries: readonly StreamEntry[]): StreamEvent[] {
    const events: StreamEvent[] = [];
    const changes = entries.map((entry) => changesIn(entry.changes));
    for (const attempt of changes.flat())
      if (!this.#attempts.get(attempt.no)?.isDropped) this.#attempts.set(attempt.no, attempt);
    for (const [index, entry] of entries.entries()) {
      if (entry.no > this.#at.no) this.#enter(entry, changes[index] ?? [], events);
      else if (!this.#isInsideEntry) continue;
      this.#isInsideEntry = false;
      this.#addValues(entry, events);
    }
    return events;
  }

  /** Moves to the start of the stream, and returns the event that makes the reader drop all that it has. */
  startOver(): StreamEvent[] {
    const length = Math.min(this.#at.lastAttempt, MAX_DROPPED_ATTEMPTS);
    this.#at = { no: 0, passed: 0, lastAttempt: 0, writer: '' };
    this.#resumedAttempt = 0;
    this.#isInsideEntry = false;
    this.#shown.clear();
    const attempts = Array.from({ length }, (_, index) => index + 1);
    return length > 0 ? [this.event({ type: 'drop', attempts })] : [];
  }

  event(data: StreamEvent['data']): StreamEvent {
    const { no, passed, lastAttempt, writer } = this.#at;
    return { id: `${no}-${passed}-${lastAttempt}-${writer}`, data };
  }

  #enter({ no, writer }: StreamEntry, changes: readonly StreamAttempt[], events: StreamEvent[]): void {
    this.#at = { no, passed: 0, lastAttempt: this.#at.lastAttempt, writer };
    const attempts = changes
      .filter(
        (attempt) =>
          attempt.isDropped && (this.#shown.delete(attempt.no) || attempt.no <= this.#resumedAttempt),
      )
      .map((attempt) => attempt.no);
    if (attempts.length > 0) events.push(this.event({ type: 'drop', attempts }));
  }

  #addValues(entry: StreamEntry, events: StreamEvent[]): void {
    const at = this.#at;
    let index = 0;
    for (const [attempt, ...values] of runsIn(entry)) {
      const { step, isDropped } = this.#attempts.get(attempt) ?? {};
      for (const value of values) {
        if ((index += 1) <= at.passed) continue;
        at.passed = index;
        if (isDropped) continue;
        at.lastAttempt = Math.max(at.lastAttempt, attempt);
        this.#shown.add(attempt);
        const data = { type: 'value', value, attempt } as const;
        events.push(this.event(step === undefined ? data : { ...data, step }));
      }
    }
  }
}
