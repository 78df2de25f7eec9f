/**
 * Reads the streams of the jobs that emit. Each job has one live reader, which acts like a browser: it connects to any process, and
 * continues elsewhere with its last event id. Late readers use the observer's app. `checks/streams.ts` judges what they all get.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import type { INestApplicationContext } from '@nestjs/common';
import { JobScheduler, type StreamEvent, type StreamValue } from '../../../lib/index.js';
import type { Store } from '../../../lib/store/store.js';
import type { StreamStore } from '../../../lib/store/streams/stream-store.js';
import { realTime, sleep, within } from '../../../lib/support/timing/clock.js';
import { Random } from '../../support/random.js';
import type { History } from '../history.js';
import type { Emitted, Reading } from '../stream-history.js';
import type { Workload } from '../workload/workload.js';
import type { RunningApp } from './cluster.js';

/** After these errors, a reader connects again. Its own timeout stands for a connection that breaks. */
const DISCONNECTS = ['RESULT_TIMEOUT', 'STREAM_ABANDONED'];
/** After this time, a reader pauses for longer and longer, so that a job that waits for hours does not slow the run down. */
const EAGER_MS = 120_000;
/** How long a reader of an ended job may take, once the faults have stopped. */
const PATIENCE_MS = 30_000;
/** The stream of a job with `history: 'drop'` stays for 5 s, and is deleted in the background. */
export const DELETION_MS = 8_000;

/** What a reader keeps from one connection to the next. */
class Reader {
  values: StreamValue<Emitted>[] = [];
  drops = 0;
  connections = 0;
  lastEventId: string | undefined;
  /** Set while a live reader has not got the end or an error. */
  reading: Promise<void> | undefined;

  constructor(readonly jobId: string) {}

  take({ id, data }: StreamEvent<Emitted>): void {
    this.lastEventId = id;
    if (data.type === 'value') this.values.push(data);
    if (data.type !== 'drop') return;
    this.drops++;
    this.values = this.values.filter(({ attempt }) => !data.attempts.includes(attempt));
  }
}

export class StreamReaders {
  readonly #readers = new Map<string, Reader>();
  readonly #choose: Random;
  /** A reader must not inherit the tenant or the transaction of the code that starts it. */
  readonly #detached = AsyncLocalStorage.snapshot();
  readonly #finishing = new AbortController();
  #isClosed = false;
  #observer!: JobScheduler;
  #stored!: StreamStore;

  constructor(
    private readonly workload: Workload,
    private readonly history: History,
    private readonly appOf: (node: string) => RunningApp,
  ) {
    this.#choose = new Random(Math.imul(workload.seed, 0xc2b2ae35));
  }

  /** Creates the observer's app. The API does not show the stream of a deleted job, so this also keeps the app's connection. */
  async observeWith(store: Store, create: (store: Store) => Promise<INestApplicationContext>) {
    const app = await create({
      connect: async (context) => {
        const connection = await store.connect(context);
        this.#stored = connection.streams;
        return connection;
      },
    });
    this.#observer = app.get(JobScheduler);
    return app;
  }

  /** Starts the live reader of a job. After a redrive, the old reader continues behind the end that it has got. */
  follow(jobId: string): void {
    const reader = this.#readers.getOrInsertComputed(jobId, () => new Reader(jobId));
    reader.reading ??= this.#detached(() => this.#readLive(reader)).catch(
      (error: unknown) => void this.history.surprises.push(`reader: ${(error as Error).stack}`),
    );
  }

  /** Waits for the live readers, reads each job once more, and looks for the streams of deleted jobs. */
  async finish(): Promise<void> {
    const { history } = this;
    if (this.#readers.size === 0) return;
    this.#finishing.abort();
    const readers = [...this.#readers.values()];
    await within(realTime, PATIENCE_MS, Promise.all(readers.map(async ({ reading }) => reading)));
    for (const reader of readers) if (reader.reading) this.#note(reader, { fromMs: history.nowMs });
    await Promise.all(readers.map(({ jobId }) => this.#readLate(jobId)));
    for (const { jobId } of readers)
      if (!(await this.#observer.get(jobId))) history.streams.deletedIds.add(jobId);
    const deletedIds = [...history.streams.deletedIds];
    const leftoverIds = async (): Promise<string[]> => {
      const outlines = deletedIds.length > 0 ? await this.#stored.outlines(deletedIds, 'app') : [];
      return deletedIds.filter((_, index) => outlines[index]!.lastNo > 0);
    };
    if ((await leftoverIds()).length > 0) await sleep(realTime, DELETION_MS);
    history.streams.leftoverIds.push(...(await leftoverIds()));
  }

  close(): void {
    this.#isClosed = true;
    this.#finishing.abort();
  }

  async #readLive(reader: Reader): Promise<void> {
    const { history, workload } = this;
    const choose = this.#choose;
    const { signal: finishing } = this.#finishing;
    const unitMs = workload.settings.graceMs / 100;
    const nodes = ['web', ...workload.nodes.map(({ id }) => id)];
    const [startMs, maxUnits, eventMs] = [
      history.nowMs,
      choose.one([3, 20, 300]),
      choose.one([0, 0, unitMs]),
    ];
    while (!this.#isClosed) {
      const { app, process } = this.appOf(choose.one(nodes));
      const timeout = finishing.aborted ? PATIENCE_MS : Math.ceil(choose.between(0.1, maxUnits) * unitMs);
      const end = await this.#connect(app.get(JobScheduler), reader, { timeout }, async () => {
        await process.sleep(eventMs);
        return !process.isKilled;
      });
      if (end.status ?? !(process.isKilled || DISCONNECTS.includes(end.errorCode ?? ''))) {
        this.#note(reader, end);
        if (end.status) await this.#readLate(reader.jobId, end.fromMs);
        reader.reading = undefined;
        return;
      }
      const ageMs = history.nowMs - startMs;
      // A connection that began before `finish` can still time out. A long pause would then outlast the patience.
      const pauseMs = ageMs > EAGER_MS && !finishing.aborted ? ageMs / 2 : choose.one([0, 0, 1, 10]) * unitMs;
      await sleep(realTime, pauseMs + 1, finishing.aborted ? undefined : finishing);
    }
  }

  /** @param fromMs - A redrive since this time may have made the job live again. */
  async #readLate(jobId: string, fromMs = this.history.nowMs): Promise<Reading> {
    const reader = new Reader(jobId);
    const end = await this.#connect(this.#observer, reader, { timeout: PATIENCE_MS, appearWithin: 1 });
    const steps = end.status ? await this.#observer.steps(jobId) : [];
    const recordedWorkIds = steps.flatMap(({ kind, state, value }) =>
      kind === 'step' && state === 'succeeded'
        ? ((value as { workId?: number } | undefined)?.workId ?? [])
        : [],
    );
    return this.#note(reader, { ...end, fromMs, isLate: true, recordedWorkIds });
  }

  /** @param deliver - Resolves to false if the event does not reach the reader. */
  async #connect(
    scheduler: JobScheduler,
    reader: Reader,
    options: { timeout: number; appearWithin?: number },
    deliver?: () => Promise<boolean>,
  ): Promise<Pick<Reading, 'fromMs' | 'status' | 'errorCode'>> {
    const { jobId, lastEventId } = reader;
    const fromMs = this.history.nowMs;
    reader.connections++;
    try {
      for await (const event of scheduler.stream<Emitted>(jobId, { ...options, lastEventId })) {
        if ((await deliver?.()) === false) break;
        reader.take(event);
        if (event.data.type === 'end') return { fromMs, status: event.data.status };
      }
      return { fromMs, errorCode: 'no end' };
    } catch (error) {
      return { fromMs, errorCode: (error as { code?: string }).code ?? String(error) };
    }
  }

  #note(
    { jobId, values, drops, connections }: Reader,
    end: Pick<Reading, 'fromMs'> & Partial<Reading>,
  ): Reading {
    const { nowMs: toMs, streams } = this.history;
    const reading = { jobId, isLate: false, values: [...values], drops, connections, toMs, ...end };
    streams.readings.push(reading);
    return reading;
  }
}
