/**
 * Wraps the parts of a store that a worker uses: claims, outcomes, steps, streams and logs. `encryptedStore` calls this only if the
 * app has the option `encryption`.
 *
 * One request serves many jobs, so a value that cannot be decrypted must never make the request fail. A claimed job gets
 * the field `unreadable` instead, and `Execution` does not call its handler.
 */
import type { ClaimedJob, ExchangeRequest } from '../store/queue/exchange.js';
import type { JobQueue } from '../store/queue/job-queue.js';
import type { JobRecords } from '../store/jobs/job-records.js';
import type { LimitStore } from '../store/limits/limit-store.js';
import type { StepRecord, StepStore, StepWrite } from '../store/steps/step-store.js';
import type { StoreConnection } from '../store/store.js';
import type { Transactions } from '../store/transactions/transactions.js';
import { realTime, sleep } from '../support/timing/clock.js';
import type { MaybePromise } from '../support/timing/maybe-promise.js';
import type { Cipher, EncryptedStoreParts } from './cipher.js';
import { ENVELOPE_OVERHEAD } from './data-key.js';
import {
  readRecord,
  readRecordValue,
  readResult,
  storedEntry,
  storedJob,
  storedRecord,
  storedSettlement,
} from './records.js';
import { PLAIN_WRITER, type ValueReader, type ValueWriter } from './values.js';
import { type StoreWrappers, wrapStore } from './wrap-store.js';
import { readPinnedJob } from './read-pins.js';

type Wrappers = StoreWrappers<'worker uses'>;

/**
 * If a node has claimed only jobs that it cannot run without a key, it waits this long before its next claim. Otherwise
 * the node would delay a whole backlog within seconds, although other nodes could run those jobs.
 */
const BLOCKED_CLAIM_GAP_MS = 1_000;
/** Log lines and late outcomes can follow a job's outcome, so this many jobs are remembered after they have ended. */
const MAX_ENDED_JOBS = 10_000;
/** The end of a claim is not always seen here, for example after a cancel. The oldest claims are then forgotten. */
const MAX_CLAIMED_JOBS = 100_000;

/** Some methods take a whole record, but store none of its values. Removing the values costs less than encrypting them. */
const NO_INPUT = { payload: null, metadata: undefined, lastError: undefined, trace: undefined };
const NO_OUTPUT = { result: undefined, error: undefined, progress: undefined };
const NO_STEP_OUTPUT = { value: undefined, error: undefined };

export function forWorker(store: StoreConnection, parts: EncryptedStoreParts): StoreConnection {
  const { queue, jobs, limits, steps, streams, transactions, testing } = store;
  const claims = new Claims(parts);
  return wrapStore<'worker uses'>(store, {
    queue: workerQueue(queue, claims, parts.cipher),
    jobs: workerJobs(jobs, claims),
    limits: workerLimits(limits, claims),
    steps: workerSteps(steps, claims, parts.cipher),
    streams: {
      append(appends) {
        const writerOf = claims.writers();
        return streams.append(
          appends.map((one) => ({ ...one, entry: storedEntry(writerOf(one.id), one.entry) })),
        );
      },
    },
    transactions: transactions && workerTransactions(transactions, claims),
    testing: {
      keepPermits: (job, ...rest) => testing.keepPermits({ ...job, ...NO_INPUT }, ...rest),
    },
  });
}

/**
 * Decrypts claimed jobs, and remembers the jobs whose definitions have `encrypted: false`, because a job's output names
 * only the job's id. The output of a job that has been forgotten is encrypted.
 */
class Claims {
  readonly #plain = new Set<string>();
  readonly #endedPlain = new Set<string>();
  #wasUseless = false;

  constructor(private readonly parts: EncryptedStoreParts) {}

  /** Returns a promise to await before a claim, if this node may not be able to run the claimed jobs. */
  prepare(): Promise<unknown> | undefined {
    const { keys } = this.parts.cipher;
    if (keys.writeKey()) return undefined;
    return this.#wasUseless ? sleep(realTime, BLOCKED_CLAIM_GAP_MS) : undefined;
  }

  read(jobs: readonly ClaimedJob[]): MaybePromise<readonly ClaimedJob[]> {
    if (jobs.length === 0) return jobs;
    const { cipher, handlers } = this.parts;
    const isPlain = ({ name }: ClaimedJob): boolean => handlers.find(name)?.definition.encrypted === false;
    for (const job of jobs) if (isPlain(job)) addBounded(this.#plain, job.id, MAX_CLAIMED_JOBS);
    const readAll = () => cipher.read((reader) => jobs.map((job) => readPinnedJob(reader, job)));
    if (cipher.keys.writeKey() || jobs.every(isPlain)) return readAll();
    // Even a job with a plain payload must wait, because its result and its errors could not be encrypted.
    return cipher.keys.writeKeyFault().then(async (unreadable) => {
      this.#wasUseless = unreadable !== undefined && !jobs.some(isPlain);
      return (await readAll()).map((job) => (unreadable && !isPlain(job) ? { ...job, unreadable } : job));
    });
  }

  noteEnded(ids: readonly string[]): void {
    if (this.#plain.size === 0) return;
    for (const id of ids) if (this.#plain.delete(id)) addBounded(this.#endedPlain, id, MAX_ENDED_JOBS);
  }

  /** Returns a function that picks the writer for the output of a job. */
  writers(): (jobId: string) => ValueWriter {
    const writer = this.parts.cipher.outputWriter();
    return (id) => (this.#plain.has(id) || this.#endedPlain.has(id) ? PLAIN_WRITER : writer);
  }
}

/** Drops the older half of a full set at once, because V8 is slow to find the first entry after many deletions. */
function addBounded(ids: Set<string>, id: string, maxSize: number): void {
  if (ids.size >= maxSize) for (const oldest of [...ids].slice(0, maxSize / 2)) ids.delete(oldest);
  ids.add(id);
}

function workerQueue(queue: JobQueue, claims: Claims, cipher: Cipher): Wrappers['queue'] {
  return {
    async exchange(request) {
      const preparing = request.want > 0 && request.settle.length === 0 ? claims.prepare() : undefined;
      if (preparing) await preparing;
      const hasOutput = request.settle.length + request.progress.length > 0;
      const answer = await queue.exchange(hasOutput ? withStoredOutput(request, claims.writers()) : request);
      claims.noteEnded(answer.recorded);
      claims.noteEnded(answer.lost);
      return answer.claimed.length === 0 ? answer : { ...answer, claimed: await claims.read(answer.claimed) };
    },
    async reconcile(request) {
      const answer = await queue.reconcile(request);
      const jobs = await claims.read(answer.orphanedClaims.map(({ job }) => job));
      return {
        ...answer,
        orphanedClaims: answer.orphanedClaims.map((orphan, at) => ({
          ...orphan,
          job: jobs[at] as ClaimedJob,
        })),
      };
    },
    recordLate: (late) =>
      queue.recordLate(
        late.error ? { ...late, error: claims.writers()(late.jobId).error(late.error) } : late,
      ),
    async insertClaimed(bucket, jobs) {
      const writer = cipher.writerNow();
      if (!writer) return [];
      const stored = jobs.map((job) => storedJob(writer, job));
      return claims.read(await queue.insertClaimed(bucket, stored));
    },
  };
}

function withStoredOutput(
  request: ExchangeRequest,
  writerOf: (jobId: string) => ValueWriter,
): ExchangeRequest {
  return {
    ...request,
    settle: request.settle.map((settlement) => storedSettlement(writerOf(settlement.id), settlement)),
    progress: request.progress.map((report) => ({
      ...report,
      value: writerOf(report.id).json('progress', report.value),
    })),
  };
}

function workerLimits(limits: LimitStore, claims: Claims): Wrappers['limits'] {
  return {
    async admit(request) {
      const answer = await limits.admit(request);
      return { ...answer, claimed: await claims.read(answer.claimed) };
    },
  };
}

function workerJobs(jobs: JobRecords, claims: Claims): Wrappers['jobs'] {
  return {
    pinPayloads(pinned) {
      const writerOf = claims.writers();
      return jobs.pinPayloads(
        pinned.map((job) => ({ ...job, pins: writerOf(job.id).text('metadata', job.pins) })),
      );
    },
    appendLogs(lines, limits) {
      const writerOf = claims.writers();
      const stored = lines.map((line) => ({
        ...line,
        message: writerOf(line.jobId).text('log line', line.message),
      }));
      // The store measures the envelopes. The limit is raised, so that a job keeps at least as many lines as without them.
      const isEncrypted = lines.some(({ jobId }) => writerOf(jobId).encrypts);
      const logBytes = Math.ceil((limits.logBytes * 4) / 3) + limits.logLines * ENVELOPE_OVERHEAD;
      return jobs.appendLogs(stored, isEncrypted ? { ...limits, logBytes } : limits);
    },
  };
}

function workerTransactions(transactions: Transactions, claims: Claims): Wrappers['transactions'] {
  const { forHandlers } = transactions;
  return {
    forHandlers: forHandlers && {
      settle: (transaction, settlement) =>
        forHandlers.settle(transaction, storedSettlement(claims.writers()(settlement.id), settlement)),
      noteCommitted(settlement) {
        claims.noteEnded([settlement.id]);
        forHandlers.noteCommitted?.({ ...settlement, ...NO_OUTPUT });
      },
    },
  };
}

/**
 * If a job's records cannot be decrypted, a request for many jobs sends that job to `loadPage`, which serves only one job
 * and so can reject with the reason.
 */
function workerSteps(steps: StepStore, claims: Claims, cipher: Cipher): Wrappers['steps'] {
  const stored = (write: StepWrite): StepWrite => {
    const writer = claims.writers()(write.id);
    // A plain job may store the hash of a child's encrypted payload, from which a short payload could be guessed.
    const writerOf = ({ isSecret }: StepRecord): ValueWriter => (isSecret ? cipher.outputWriter() : writer);
    return { ...write, records: write.records.map((record) => storedRecord(writerOf(record), record)) };
  };
  const readOrReject = async <T>(convert: (reader: ValueReader) => T): Promise<T> => {
    const [value, fault] = await cipher.read((reader) => [convert(reader), reader.takeFault()] as const);
    if (fault) throw fault;
    return value;
  };
  return {
    write: (writes) => steps.write(writes.map(stored)),
    writeWithin: (transaction, write) => steps.writeWithin(transaction, stored(write)),
    noteCommitted:
      steps.noteCommitted &&
      ((write) =>
        steps.noteCommitted?.({
          ...write,
          records: write.records.map((record) => ({ ...record, ...NO_STEP_OUTPUT })),
        })),
    async load(wanted) {
      const loaded = await steps.load(wanted);
      const readAll = (reader: ValueReader, records: readonly StepRecord[] | 'large') => {
        const read = records === 'large' ? records : records.map((record) => readRecord(reader, record));
        return reader.takeFault() ? 'large' : read;
      };
      return cipher.read(
        (reader) => new Map([...loaded].map(([id, records]) => [id, readAll(reader, records)])),
      );
    },
    async loadPage(claim, after, known) {
      const page = await steps.loadPage(claim, after, known);
      const { encrypts } = claims.writers()(claim.id);
      return (
        page &&
        readOrReject((reader) => ({
          ...page,
          records: page.records.map((record) =>
            readRecord(reader, encrypts ? withPlainSize(record) : record),
          ),
        }))
      );
    },
    async loadResults(claim, names) {
      const results = await steps.loadResults(claim, names);
      return (
        results &&
        readOrReject(
          (reader) =>
            new Map([...results].map(([name, value]) => [name, value && readResult(reader, name, value)])),
        )
      );
    },
    async endWaits(jobs) {
      const answer = await steps.endWaits(jobs);
      return cipher.read((reader) => {
        const values = new Map<string, ReadonlyMap<string, string>>();
        // A job that counts as lost is released, and its next execution loads the ended wait with its other records.
        const lost = [...answer.lost];
        for (const [id, waits] of answer.values) {
          const read = [...waits].map(
            ([name, value]) => [name, readRecordValue(reader, { name, kind: 'wait' }, value)] as const,
          );
          if (reader.takeFault()) lost.push(id);
          else values.set(id, new Map(read));
        }
        return { ...answer, lost, values };
      });
    },
  };
}

/** The store measures the envelope of a result that it leaves out, but `limits.stepBytes` counts the plain result. */
function withPlainSize(record: StepRecord): StepRecord {
  const { unloadedBytes } = record;
  if (unloadedBytes === undefined) return record;
  return { ...record, unloadedBytes: Math.max(1, Math.floor(((unloadedBytes - ENVELOPE_OVERHEAD) * 3) / 4)) };
}
