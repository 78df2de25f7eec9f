/**
 * Implements `JobScheduler.stream`: checks the options, and gives each subscription or `for await` loop a `StreamReader`. All
 * readers of a process share their queries.
 */
import { setImmediate } from 'node:timers/promises';
import type { Subscriber } from 'rxjs';
import { isRatchetError, ratchetError } from '../../errors/catalogue.js';
import type { EngineEvents } from '../../events/engine-events.js';
import { GuardedObservable } from '../../events/guarded-observable.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import type { StreamStore } from '../../store/streams/stream-store.js';
import { accept, type ReadFields, readInput, type RulesFor } from '../../support/input/reader.js';
import { abortReason, isAborted } from '../../support/input/values.js';
import { callersContext, type Clock, type InContext, inOwnContext } from '../../support/timing/clock.js';
import { type JobScope, refusalOf, type ResultWaiter, WATCH_RULES } from '../results/result-waiter.js';
import { SsePace } from './sse-pace.js';
import { EVENT_ID } from './stream-cursor.js';
import type { JobStream, StreamEvent, StreamOptions } from './stream-events.js';
import { StreamPolls } from './stream-polls.js';
import { StreamReader } from './stream-reader.js';

export interface JobStreamsParts {
  readonly store: Pick<StreamStore, 'outlines' | 'read'>;
  readonly jobs: Pick<JobRecords, 'ended'>;
  readonly results: Pick<ResultWaiter, 'watch' | 'reportSubscriber'>;
  /** The clock for the callers' timeouts. */
  readonly clock: Clock;
  readonly events: EngineEvents;
}

/** A page can hold so many short tokens that Nest 12 would drop the client as too slow, if they came at once. */
const EVENTS_PER_TICK = 200;

const isEventId = (value: unknown): value is string | null =>
  value === null || value === '' || (typeof value === 'string' && EVENT_ID.test(value));

const STREAM_RULES = {
  ...WATCH_RULES,
  lastEventId: accept.when(isEventId, 'the id of an event of this stream, such as the header Last-Event-ID'),
} satisfies RulesFor<StreamOptions>;

/** An event id comes from a request, so a wrong one is the client's mistake. */
const refusal: ReturnType<typeof refusalOf> = (path, value, allowed, thrown) =>
  path.endsWith('lastEventId')
    ? ratchetError('INVALID_EVENT_ID', 'stream', 'lastEventId', value, allowed)
    : refusalOf('stream')(path, value, allowed, thrown);

type StreamSettings = ReadFields<typeof STREAM_RULES>;

/** A reader, with the function that frees all that the reader holds. */
type OpenReader = readonly [reader: StreamReader, close: () => void];

export class JobStreams {
  readonly #polls: StreamPolls;
  /** The jobs whose existence the readers have asked about in this tick. */
  #lookup: { readonly ids: Set<string>; readonly absentIds: Promise<Set<string>> } | undefined;

  constructor(private readonly parts: JobStreamsParts) {
    this.#polls = new StreamPolls(parts.store, parts.events);
  }

  /** @throws `INVALID_RESULT_OPTION` or `INVALID_EVENT_ID` */
  stream(jobId: string, options: unknown, scope: JobScope | undefined): JobStream {
    const settings = readInput(options, 'options', refusal, (input) =>
      input.orEmpty().fields(STREAM_RULES, {
        allowed: 'an object with the optional keys lastEventId, timeout, signal and appearWithin',
      }),
    );
    const open = (): OpenReader => inOwnContext(() => this.#open(jobId, settings, scope));
    const inCallersContext = callersContext();
    const observable = new GuardedObservable<StreamEvent>((subscriber) => {
      const [reader, close] = open();
      void inOwnContext(() => push(reader, subscriber, inCallersContext));
      return close;
    }, this.parts.results.reportSubscriber);
    return Object.assign(observable, { [Symbol.asyncIterator]: () => iterate(open) });
  }

  /** The timeout and the signal also cover the pages that are read after the job has ended, so the watch gets neither. */
  #open(
    jobId: string,
    { lastEventId, timeout, signal, appearWithin }: StreamSettings,
    scope?: JobScope,
  ): OpenReader {
    const { results, clock } = this.parts;
    const reader = new StreamReader(
      {
        jobId,
        polls: this.#polls,
        watch: (onVanished) => results.watch(jobId, { appearWithin }, scope, () => (onVanished(), true)),
        exists: () => this.#exists(jobId),
      },
      lastEventId ?? undefined,
    );
    const abort = (): void => signal && reader.stop(abortReason(signal));
    if (signal && isAborted(signal)) abort();
    signal?.addEventListener('abort', abort);
    const cancelTimer =
      timeout === undefined
        ? undefined
        : clock.timer(timeout, () => reader.stop(ratchetError('RESULT_TIMEOUT', jobId, timeout)), true);
    const { meter } = this.parts.events;
    meter?.readersChanged?.(1);
    const close = (): void => {
      meter?.readersChanged?.(-1);
      cancelTimer?.();
      signal?.removeEventListener('abort', abort);
      reader.close();
    };
    return [reader, close];
  }

  /** One poll can make many readers ask, so they share this query too. */
  async #exists(jobId: string): Promise<boolean> {
    const lookUp = async (ids: Set<string>): Promise<Set<string>> => {
      await setImmediate();
      this.#lookup = undefined;
      return new Set((await this.parts.jobs.ended([...ids], true)).absent);
    };
    const ids = this.#lookup?.ids ?? new Set<string>();
    const { absentIds } = (this.#lookup ??= { ids, absentIds: inOwnContext(() => lookUp(ids)) });
    ids.add(jobId);
    return !(await absentIds).has(jobId);
  }
}

async function* iterate(open: () => OpenReader): AsyncGenerator<StreamEvent> {
  const [reader, close] = open();
  try {
    for await (const events of reader.pages()) {
      for (const event of events) {
        reader.throwIfStopped();
        yield event;
      }
    }
  } finally {
    close();
  }
}

/** At a shutdown the Observable completes without an error, so that a browser reconnects to another process. Never rejects. */
async function push(
  reader: StreamReader,
  subscriber: Subscriber<StreamEvent>,
  inCallersContext: InContext,
): Promise<void> {
  const pace = new SsePace();
  try {
    for await (const events of reader.pages()) {
      for (let from = 0; from < events.length; from += EVENTS_PER_TICK) {
        if (from > 0) await reader.waitFor(setImmediate());
        const group = events.slice(from, from + EVENTS_PER_TICK);
        const taking = inCallersContext(() => pace.deliver(group, (event) => subscriber.next(event)));
        if (taking) await reader.waitFor(taking);
      }
    }
  } catch (error) {
    if (!isRatchetError(error, 'STREAM_ABANDONED')) return inCallersContext(() => subscriber.error(error));
  }
  inCallersContext(() => subscriber.complete());
}
