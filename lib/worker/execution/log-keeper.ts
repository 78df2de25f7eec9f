/**
 * Writes the `ctx.logger` lines of jobs with `keepLogs` to the store, and reads them back. Each such execution opens a
 * log here. Handlers and outcomes never wait for these writes: if the store cannot keep up, lines are dropped and
 * counted. While there is nothing to write, no timer runs and no request is sent.
 *
 * Kept logs are not streams, because they promise the opposite: a log drops its oldest lines, never delays a job, and takes lines
 * after the claim has ended. The two only share their deletion.
 */
import { defined } from '../../support/collections/defined.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import { cleanText, counted } from '../../errors/wording.js';
import { errorMessage } from '../../errors/describe-error.js';
import { redactAndCut } from '../../errors/secret-text.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { LogTail } from '../../jobs/values/log-tail.js';
import type { EngineEvents } from '../../events/engine-events.js';
import { FaultLog } from '../../store/faults/fault-log.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import type { JobLogLevel, JobLogLine, LogLimits, StoredLogLine } from '../../store/jobs/job-logs.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import type { StreamStore } from '../../store/streams/stream-store.js';
import { isOutage } from '../../store/faults/store-fault.js';
import { Alarm, type Clock, inOwnContext, realTime, sleep, within } from '../../support/timing/clock.js';
import { faultDelayMs, retry } from '../../support/timing/retry.js';

/** The ids of succeeded jobs with `history: 'drop'`, whose logs, step records or stream must still be deleted. */
type Leftovers = Record<'logs' | 'steps' | 'stream', string[]>;
/** The errors of earlier executions are deleted with the steps. */
type Leftover = keyof Leftovers | 'errors';

export interface LogKeeperParts {
  readonly store: Pick<JobRecords, 'appendLogs' | 'deleteLogs' | 'deleteSteps' | 'logs'>;
  readonly streams: Pick<StreamStore, 'deleteDropped'>;
  /**
   * Provides the timestamps of the lines. Writes are scheduled in real time, because this clock may be frozen in tests.
   */
  readonly clock: Clock;
  readonly events: EngineEvents;
  readonly nodeId: string;
  readonly limits: LogLimits;
}

/** The log of one execution. */
export interface KeptLog {
  add(level: JobLogLevel, message: string, traceId: string | undefined): void;
  /**
   * Starts to write the buffered lines, because the handler has ended. Code that outlives the handler may still add
   * lines.
   */
  end(): void;
}

const WRITE_AFTER_MS = 500;
/** The maximum time for which `read` and `close` wait until the buffered lines are written. */
const FLUSH_TIMEOUT_MS = { read: 2_000, close: 250 };
/** The stream of a job with `history: 'drop'` stays this long, so that its readers get the last values. */
const STREAM_GRACE_MS = { running: 5_000, closing: 300 };
const MAX_LINE_BYTES = 16_000;
/** The approximate size of a line without its message. */
const LINE_OVERHEAD_BYTES = 250;
/** The limits for one write request. */
const BATCH = { executions: 250, bytes: 1_000_000 };
/**
 * The memory thresholds for buffered log lines, in bytes. Above `tight`, each execution keeps only its last line. Above
 * `full`, new lines are dropped.
 */
const MEMORY_BYTES = { tight: 16_000_000, full: 32_000_000 };
const WHERE = 'saving the logs of jobs';

type Tail = LogTail<StoredLogLine>;

export class LogKeeper {
  readonly #logger: EngineLogger;
  readonly #nextRound = new Alarm(realTime, { background: true });
  readonly #closed = new AbortController();
  readonly #faults: FaultLog;
  /** Maps the name of each job with `history: 'drop'` to the data that must be deleted after a success. */
  readonly #dropping = new Map<string, Set<Leftover>>();
  /** The buffered lines of each execution, which the next flush will write. */
  #waiting = new Map<KeptLog, Tail>();
  /** The jobs whose logs or step records the next flush will delete. */
  #toDelete: Leftovers = { logs: [], steps: [], stream: [] };
  /** The deleted jobs whose streams are still kept for their readers, with the time of each success. The oldest comes first. */
  readonly #lingering = new Map<string, number>();
  /** The size of all lines that are buffered or being written. */
  #bufferedBytes = 0;
  #lastRound: Promise<void> = Promise.resolve();
  #roundIsQueued = false;

  constructor(private readonly parts: LogKeeperParts) {
    this.#logger = parts.events.logger.named('RatchetLogs');
    this.#faults = new FaultLog(realTime, this.#logger, parts.events);
  }

  open(
    { id: jobId, claimSeq, executions: execution }: Pick<ClaimedJob, 'id' | 'claimSeq' | 'executions'>,
    definition: JobDefinition,
  ): KeptLog {
    const { clock, nodeId: node, limits } = this.parts;
    if (definition.history === 'drop') this.deleteAfterSuccess(definition.name, 'logs');
    let number = 0;
    let gap = 0;
    const log: KeptLog = {
      add: (level, text, traceId) => {
        number += 1;
        const maxBytes = Math.min(MAX_LINE_BYTES, limits.logBytes);
        const message = cleanText(redactAndCut(text, maxBytes), maxBytes, text.length);
        const line = {
          jobId,
          claimSeq,
          number,
          gap,
          at: clock.now(),
          execution,
          node,
          level,
          message,
          traceId,
        };
        gap = this.#buffer(log, line) ? 0 : gap + 1;
      },
      end: () => {
        if (this.#waiting.has(log)) void this.flush();
      },
    };
    return log;
  }

  /** Returns the stored lines of a job, oldest first. A warning line is inserted wherever lines were dropped. */
  async read(id: string): Promise<JobLogLine[]> {
    if (this.#bufferedBytes > 0) await within(realTime, FLUSH_TIMEOUT_MS.read, this.flush());
    const lines = await this.parts.store.logs(id);
    return lines.flatMap(
      ({ at, execution, node, level, message, traceId, unreadable, gap }): JobLogLine[] => {
        const line = defined({ at, execution, node, level, message, traceId, unreadable });
        if (gap === 0) return [line];
        const note =
          `${counted(gap, 'line was', 'lines were')} dropped here. ` +
          'The log exceeded limits.logLines or limits.logBytes, or the database could not keep up.';
        return [{ at, execution, node, level: 'warn', message: note, dropped: gap }, line];
      },
    );
  }

  /** Resolves when every line logged so far is written or dropped. Only one flush runs at a time. Never rejects. */
  flush(): Promise<void> {
    this.#nextRound.clear();
    if (!this.#roundIsQueued) {
      this.#roundIsQueued = true;
      this.#lastRound = inOwnContext(() => this.#lastRound.then(() => this.#round()));
    }
    return this.#lastRound;
  }

  async close(): Promise<void> {
    if (this.#lingering.size > 0) await sleep(realTime, STREAM_GRACE_MS.closing);
    this.#expireStreams(0);
    await within(realTime, FLUSH_TIMEOUT_MS.close, this.flush());
    this.#closed.abort();
    if (this.#bufferedBytes > 0) this.#warn('close', 'The app closed before the lines could be written.');
  }

  /** Buffers a line. Returns false if the line was dropped, because the buffer is full or the keeper is closed. */
  #buffer(log: KeptLog, line: StoredLogLine): boolean {
    if (this.#closed.signal.aborted) return false;
    const isTight = this.#bufferedBytes > MEMORY_BYTES.tight;
    if (isTight)
      this.#warn(
        'memory',
        `More than ${MEMORY_BYTES.tight / 1e6} MB of lines are waiting to be written. ` +
          'If the database is available, log less.',
      );
    if (this.#bufferedBytes > MEMORY_BYTES.full) return false;
    const { logLines, logBytes } = this.parts.limits;
    const tail = this.#waiting.get(log) ?? new LogTail<StoredLogLine>();
    this.#waiting.set(log, tail);
    this.#bufferedBytes -= weightOf(tail);
    tail.add(line, isTight ? 1 : logLines, logBytes);
    this.#bufferedBytes += weightOf(tail);
    this.#flushSoon();
    return true;
  }

  /**
   * Registers a job name, so that the logs, steps, errors or streams of such jobs are deleted after they succeed. The deletion
   * uses its own database request. As part of the request that saves outcomes, it would also slow down jobs that have
   * no logs or steps.
   */
  deleteAfterSuccess(jobName: string, what: Leftover): void {
    if (this.#dropping.size === 0) {
      this.parts.events.on('settled', ({ jobId, name, outcome, claimSeq }) => {
        const left = outcome === 'succeeded' && this.#dropping.get(name);
        if (!left) return;
        if (left.has('logs')) this.#toDelete.logs.push(jobId);
        if (left.has('steps') || (left.has('errors') && claimSeq !== '1')) this.#toDelete.steps.push(jobId);
        if (left.has('stream')) this.#lingering.set(jobId, realTime.monotonicMs());
        this.#flushSoon();
      });
    }
    this.#dropping.set(jobName, (this.#dropping.get(jobName) ?? new Set<Leftover>()).add(what));
  }

  #flushSoon(): void {
    if (!this.#nextRound.isSet) this.#nextRound.set(WRITE_AFTER_MS, () => void this.flush());
  }

  #expireStreams(graceMs: number): void {
    for (const [jobId, succeededMs] of this.#lingering) {
      if (realTime.monotonicMs() - succeededMs < graceMs) return this.#flushSoon();
      this.#lingering.delete(jobId);
      this.#toDelete.stream.push(jobId);
    }
  }

  async #round(): Promise<void> {
    const { store, streams, limits } = this.parts;
    this.#expireStreams(STREAM_GRACE_MS.running);
    const tails = [...this.#waiting.values()];
    const toDelete = this.#toDelete;
    this.#waiting = new Map();
    this.#toDelete = { logs: [], steps: [], stream: [] };
    this.#roundIsQueued = false;
    while (tails.length > 0) {
      const { lines, bytes } = takeBatch(tails);
      await this.#send(() => store.appendLogs(lines, limits));
      this.#bufferedBytes -= bytes;
    }
    if (toDelete.logs.length > 0) await this.#send(() => store.deleteLogs(toDelete.logs));
    if (toDelete.steps.length > 0) await this.#send(() => store.deleteSteps(toDelete.steps));
    if (toDelete.stream.length > 0) await this.#send(() => streams.deleteDropped(toDelete.stream));
  }

  /**
   * Sends one write, and retries while the database is unavailable. After any other error, the write is dropped with a
   * warning.
   */
  async #send(write: () => Promise<void>): Promise<void> {
    const { signal } = this.#closed;
    const delayMs = (error: unknown, failures: number): number | undefined => {
      if (signal.aborted || !isOutage(error)) return undefined;
      const ms = faultDelayMs(failures);
      this.#faults.failed(WHERE, error, ms);
      return ms;
    };
    try {
      await retry(write, { clock: realTime, delayMs, signal });
      this.#faults.worked(WHERE);
    } catch (error) {
      if (!signal.aborted) this.#warn('refused', `The write failed: ${errorMessage(error)}`);
    }
  }

  #warn(kind: 'close' | 'memory' | 'refused', why: string): void {
    this.#logger.warn('LOG_LINES_DROPPED', { kind, why });
  }
}

function weightOf({ lines, bytes }: Tail): number {
  return bytes + lines.length * LINE_OVERHEAD_BYTES;
}

function takeBatch(tails: Tail[]): { lines: StoredLogLine[]; bytes: number } {
  let count = 0;
  let bytes = 0;
  for (const tail of tails) {
    if (count === BATCH.executions || bytes >= BATCH.bytes) break;
    count += 1;
    bytes += weightOf(tail);
  }
  return { lines: tails.splice(0, count).flatMap(({ lines }) => lines), bytes };
}
