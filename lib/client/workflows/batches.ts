/**
 * Enqueues the jobs of a batch in chunks, and creates the handles with which an app follows or cancels a batch.
 * `JobScheduler.enqueueBatch`, `ctx.all` and `ctx.call` call this file.
 * The payloads of a generator are never all in memory at once. When a parent job runs again, only the missing jobs are enqueued.
 */
import { setImmediate } from 'node:timers';
import { isRatchetError, ratchetError } from '../../errors/catalogue.js';
import { UNREADABLE } from '../../encryption/values.js';
import { JOB_DELETED } from '../../errors/table/result-errors.js';
import { BatchFailedError } from '../../errors/step-errors.js';
import { OwnTransaction } from '../../jobs/own-transaction.js';
import { resultOutsideCallback } from '../results/callback-result.js';
import { splitBySize } from '../../support/collections/split-by-size.js';
import { rejectTransactions } from '../../support/input/no-transaction.js';
import { accept } from '../../support/input/reader.js';
import { isAbortSignal } from '../../support/input/values.js';
import type { Intake } from '../enqueue/intake/intake.js';
import {
  type BatchCounts,
  type BatchHandle,
  type BatchItem,
  type BatchItems,
  type BatchPage,
  type BatchResult,
  childId,
  MAX_BATCH_JOBS,
  newBatchId,
} from '../../jobs/definition/batches.js';
import type { BatchParent, ChildBatches, PageReader, SendBatch } from '../../jobs/handler-registry.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { recorderOfCaller, withoutRecording } from '../../jobs/current-job.js';
import type { CallNote, KeepNote } from '../../jobs/replayable-call.js';
import type { CapturedPayload } from '../../jobs/values/captured-payload.js';
import { withoutResult, withResult } from '../../jobs/values/result-codec.js';
import { readStepInput } from '../../jobs/definition/steps.js';
import type { EngineEvents } from '../../events/engine-events.js';
import { withMoreExtras } from '../../jobs/values/job-extras.js';
import type { EndedJob } from '../../store/jobs/job-control.js';
import type { NewJob } from '../../store/jobs/new-job.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import type { StepStore } from '../../store/steps/step-store.js';
import type { WaitGraph } from '../../store/steps/wait-graph.js';
import { realTime, sleep } from '../../support/timing/clock.js';
import { captureItem, inputsOf } from './batch-payloads.js';
import { type BatchRequest, readBatchRequest, readCallRequest } from './batch-request.js';
import { refuseHeldQueues } from './held-queues.js';
import { printOf, sentPrints } from './payload-prints.js';
import { ResumedBatch } from './resumed-batch.js';
import { filterRefusal } from '../job-arguments.js';
import { type JobMaker, submitTraced } from '../enqueue/job-maker.js';
import type { ResultWaiter } from '../results/result-waiter.js';
import { transactionRule } from '../enqueue/transaction-option.js';
import type { Waker } from './waker.js';

/** The maximum number of jobs that one insert of a batch carries. `CHUNK_BYTES` roughly caps their payloads. */
const CHUNK_JOBS = 1_000;
const CHUNK_BYTES = 8_000_000;
/** One query reads the steps of this many children, so that a large batch does not reach the time limit of a query. */
const JOBS_PER_ONCE_CHECK = 1_000;
const DEFAULT_PAGE_SIZE = 100;
const MAX_PAGE_SIZE = 1_000;
/** `result()` polls for the end of the batch. The delay starts at this value and grows to `MAX_POLL_MS`. */
const FIRST_POLL_MS = 10;
const MAX_POLL_MS = 500;

export interface BatchesParts {
  readonly store: StepStore;
  readonly jobs: JobRecords;
  readonly waitGraph: WaitGraph;
  readonly intake: Intake;
  readonly maker: JobMaker;
  readonly events: EngineEvents;
  readonly results: Pick<ResultWaiter, 'hasEndedWaits'>;
}

export class Batches implements ChildBatches {
  constructor(
    private readonly parts: BatchesParts,
    private readonly waker: Waker,
    private readonly usedIterators = new WeakSet<object>(),
  ) {}

  /** Returns a copy that reads or enqueues as one tenant. */
  with(parts: Pick<BatchesParts, 'store'> | Pick<BatchesParts, 'maker'>): Batches {
    return new Batches({ ...this.parts, ...parts }, this.waker, this.usedIterators);
  }

  /**
   * Enqueues a batch that has no parent job. On an error the batch is stopped, so that no half-enqueued batch stays
   * open.
   */
  async enqueue(definition: JobDefinition, payloads: unknown, options: unknown): Promise<BatchHandle> {
    const { intake, maker } = this.parts;
    const given = readBatchRequest(maker, 'enqueueBatch', definition, payloads, options, ['transaction']);
    const rule = transactionRule(() => intake.inTransaction());
    const passed = readStepInput(given.call, 'transaction', given.transaction, rule);
    const origin = maker.originOf(definition);
    const run = (keep?: KeepNote<CallNote>): Promise<BatchHandle> =>
      intake.choose({ name: 'scheduler.enqueueBatch', isBatch: true }, passed, async (chosen) => {
        const needsCommit = keep && Boolean(chosen ?? intake.inTransaction());
        const request = { ...given, transaction: intake.pin(chosen), origin };
        const id = newBatchId();
        try {
          // A replay does not read the payloads, so it repeats none of the calls that a generator makes.
          await withoutRecording(() => this.#send(id, request, undefined, () => false));
        } catch (error) {
          await this.#close(id, 'stopped', request.transaction).catch(() => undefined);
          throw error;
        }
        keep?.({ batchId: id, needsCommit });
        return this.handle(id);
      });
    const recorder = recorderOfCaller();
    if (!recorder) return await run();
    const inputs = inputsOf(given.payloads);
    const identity = {
      kind: 'batch',
      name: definition.name,
      keys: '',
      tenant: maker.tenantOf(origin),
      inputs,
    };
    return await recorder.makeOnce({ identity, run, answerOf: ({ batchId = '' }) => this.handle(batchId) });
  }

  prepare(call: string, definition: JobDefinition, payloads: unknown, options: unknown): SendBatch {
    return this.#senderOf(
      readBatchRequest(this.parts.maker, call, definition, payloads, options, ['formerly']),
    );
  }

  prepareCall(call: string, definition: JobDefinition, payload: unknown, options: unknown): SendBatch {
    return this.#senderOf(readCallRequest(this.parts.maker, call, definition, payload, options));
  }

  async childOf(id: string): ReturnType<ChildBatches['childOf']> {
    const ids = [childId(id, 0)];
    let answer = await this.parts.jobs.ended(ids);
    if (answer.absent.length > 0) answer = await this.parts.jobs.ended(ids, true);
    const [job] = answer.ended;
    requireReadableEnd(job);
    return job ?? (answer.absent.length > 0 ? 'deleted' : 'live');
  }

  #senderOf(request: BatchRequest): SendBatch {
    // The context is captured now, because the returned function may be called outside the handler's async context.
    const captured = this.parts.maker.originOf(request.definition);
    return (id, parent, isOver) =>
      this.#send(
        id,
        { ...request, origin: this.parts.maker.origins.inherit(captured, parent.extras) },
        parent,
        isOver,
      ).catch((error: unknown) => {
        // Throw the underlying database error, so that the parent job treats it like any other database outage. The
        // parent's next execution reads how many jobs were saved, and continues from there.
        throw isRatchetError(error, 'ENQUEUE_IN_DOUBT') || isRatchetError(error, 'ENQUEUE_CONFLICT')
          ? error.cause
          : error;
      });
  }

  async exists(id: string): Promise<boolean> {
    return (await this.parts.store.batch(id)) !== undefined;
  }

  async stop(id: string): Promise<boolean> {
    if (!(await this.exists(id))) return false;
    await this.parts.store.closeBatch(id, 'stopped');
    this.waker.check(id);
    return true;
  }

  async endOf(id: string): ReturnType<ChildBatches['endOf']> {
    const batch = await this.parts.store.batch(id);
    if (!batch) throw ratchetError('BATCH_NOT_FOUND', id);
    return batch.counts && { isGood: batch.status === 'succeeded', counts: batch.counts };
  }

  async hasOnceWork(id: string, total: number): Promise<boolean> {
    for (let first = 0; first < total; first += JOBS_PER_ONCE_CHECK) {
      const last = Math.min(first + JOBS_PER_ONCE_CHECK, total) - 1;
      if (await this.parts.store.hasOnceWork(childId(id, first), childId(id, last))) return true;
    }
    return false;
  }

  result(id: string, counts: BatchCounts, pages?: PageReader): BatchResult {
    return { ...counts, ...this.#items(id, pages) };
  }

  handle(id: string): BatchHandle {
    const handle: BatchHandle = {
      ...this.#items(id),
      progress: async () =>
        (await this.parts.store.batchProgress(id)) ?? Promise.reject(ratchetError('BATCH_NOT_FOUND', id)),
      result: (options) => resultOutsideCallback(id, undefined, () => this.#awaitEnd(id, options)),
      cancel: async () => {
        this.parts.intake.warnCannotJoin('batch.cancel');
        if (!(await this.stop(id))) throw ratchetError('BATCH_NOT_FOUND', id);
      },
    };
    return rejectTransactions(handle, ['cancel'], () => filterRefusal('batch.cancel'));
  }

  /**
   * Opens the batch, enqueues the jobs and closes the batch. Skips the payloads that an earlier execution has enqueued.
   * Returns false if the parent job has lost its claim, or if the parent's execution has ended.
   */
  async #send(
    id: string,
    request: BatchRequest,
    parent: BatchParent | undefined,
    isOver: () => boolean,
  ): Promise<boolean> {
    const { store, intake, maker } = this.parts;
    const { call, definition, payloads, maxFailures, failsFast, transaction } = request;
    const tenant = request.origin?.tenant;
    const batch = { id, name: definition.name, parentId: parent?.id, maxFailures, failsFast, tenant };
    const { sent, status } = await intake.within(transaction, (inside) => store.openBatch(batch, inside));
    if (status !== 'sending') return true;
    // The call has its job, even if this execution has passed another payload.
    if (request.isCall && sent > 0) return this.#close(id, 'sent', transaction).then(() => true);
    this.#requireUnread(request);
    const resumed = parent && (await this.#resume(id, sent, call, parent, isOver));
    if (resumed && isOver()) return false;
    let readCount = 0;
    let jobCount = sent;
    let chunk: CapturedPayload[] = [];
    const flush = async (): Promise<boolean> => {
      const items = chunk;
      chunk = [];
      return !isOver() && (await this.#sendChunk(id, jobCount - items.length, items, request, parent));
    };
    for await (const item of payloads) {
      const captured = captureItem(maker, definition, item, readCount++);
      for (const missing of resumed?.take(captured) ?? [captured]) {
        if (jobCount++ === MAX_BATCH_JOBS) {
          const allowed = `is too long. A batch can have at most ${MAX_BATCH_JOBS} jobs.`;
          throw ratchetError('INVALID_STEP', call, 'payloads', jobCount, allowed);
        }
        if (chunk.push(missing) === CHUNK_JOBS && !(await flush())) return this.#isStopped(id, transaction);
      }
      if (!resumed || readCount % CHUNK_JOBS > 0) continue;
      // Skipping sends nothing to the database, and would block the event loop.
      await new Promise(setImmediate);
      if (isOver()) return false;
    }
    resumed?.finish();
    if (chunk.length > 0 && !(await flush())) return this.#isStopped(id, transaction);
    await this.#close(id, 'sent', transaction);
    return true;
  }

  /**
   * Returns what recognizes the payloads of a batch's jobs, or undefined if it has none. If the execution ends meanwhile,
   * the result is incomplete, and must not be used.
   */
  async #resume(
    id: string,
    sent: number,
    call: string,
    { sentNotes }: BatchParent,
    isOver: () => boolean,
  ): Promise<ResumedBatch | undefined> {
    await sentNotes.forgetFrom(sent);
    if (sent === 0) return undefined;
    return new ResumedBatch(call, await sentPrints(this.parts.jobs, { id, sent }, sentNotes.read(), isOver));
  }

  /**
   * Rejects an iterator that an earlier batch or execution has read. Such an iterator would silently yield too few
   * payloads.
   */
  #requireUnread({ call, payloads }: BatchRequest): void {
    if (!('next' in payloads)) return;
    if (this.usedIterators.has(payloads)) {
      const allowed =
        'is an iterator that was already read. Each batch and each execution needs a new iterator, ' +
        'so call the generator function inside the handler.';
      throw ratchetError('INVALID_STEP', call, 'payloads', 'an iterator that was read before', allowed);
    }
    this.usedIterators.add(payloads);
  }

  async #sendChunk(
    id: string,
    from: number,
    items: readonly CapturedPayload[],
    request: BatchRequest,
    parent: BatchParent | undefined,
  ): Promise<boolean> {
    const { intake, events } = this.parts;
    const made = await request.makeJobs(items, request.origin, (at) => childId(id, from + at));
    if (parent) await refuseHeldQueues(this.parts.waitGraph, parent, made, request.call);
    const claim = parent && { id: parent.id, claimSeq: parent.claimSeq };
    const jobs = made.map((job, at): NewJob =>
      Object.assign(job, { parent: claim, batch: { id, index: from + at } }),
    );
    if (request.isCall)
      for (const job of jobs)
        Object.assign(job, { metadata: withMoreExtras(job.metadata, { isCalled: true }) });
    let offset = 0;
    for (const part of splitBySize(jobs, ({ payload }) => payload.length, CHUNK_BYTES)) {
      // A job that is deleted after its success cannot tell a later execution which payload it had.
      if (parent && part[0]?.mayDropHistory && !request.isCall) {
        const prints = part.map(({ payload }) => printOf(payload));
        await parent.sentNotes.write(from + offset, prints, part[0].isPlain === true);
      }
      offset += part.length;
      const inserted = await submitTraced(events, Promise.resolve(part), (all) =>
        intake.submitMany(all, request.transaction),
      );
      if (inserted.some(({ outcome }) => outcome !== 'created')) return false;
    }
    return true;
  }

  /**
   * True if the batch no longer accepts jobs, for example because it was stopped after a job failed. It is then not the
   * caller's mistake if the store rejects further jobs.
   */
  async #isStopped(id: string, transaction: unknown): Promise<boolean> {
    return !transaction && (await this.parts.store.batch(id))?.status !== 'sending';
  }

  #close(id: string, how: 'sent' | 'stopped', transaction: unknown): Promise<void> {
    const { store, intake } = this.parts;
    return intake.within(
      transaction,
      (inside) => store.closeBatch(id, how, inside),
      () => this.waker.check(id),
    );
  }

  async #awaitEnd(id: string, options: unknown): Promise<BatchResult> {
    const rules = { timeout: accept.positiveDuration, signal: accept.when(isAbortSignal, 'an AbortSignal') };
    const { timeout = Infinity, signal } = readStepInput('batch.result', 'options', options, (input) =>
      input.orEmpty().fields(rules),
    );
    const own = OwnTransaction.current();
    if (own?.holds(id)) throw ratchetError('RESULT_OF_UNCOMMITTED', id, own.jobName);
    const { results } = this.parts;
    const untilMs = realTime.monotonicMs() + timeout;
    for (let waitMs = FIRST_POLL_MS; ; waitMs = Math.min(waitMs * 1.5, MAX_POLL_MS)) {
      signal?.throwIfAborted();
      const end = await this.endOf(id).catch((error: unknown) => {
        // The store may have been closed since the last poll.
        if (!results.hasEndedWaits || isRatchetError(error, 'BATCH_NOT_FOUND')) throw error;
      });
      if (end?.isGood) return this.result(id, end.counts);
      if (end) throw new BatchFailedError(id, end.counts);
      if (results.hasEndedWaits) throw ratchetError('RESULT_ABANDONED', id, 'batch');
      const leftMs = untilMs - realTime.monotonicMs();
      if (leftMs <= 0)
        throw new DOMException(
          `Batch ${id} did not end within ${timeout} ms. Its jobs keep running.`,
          'TimeoutError',
        );
      await sleep(realTime, Math.min(waitMs, leftMs), signal);
    }
  }

  /** @param read - Reads the items. By default, they come from the jobs of the batch. */
  #items(id: string, read: PageReader = (from, limit) => this.#page(id, from, limit)): BatchItems {
    const page: BatchItems['page'] = async (options) => {
      const rules = { from: accept.integer(0, MAX_BATCH_JOBS), limit: accept.integer(1, MAX_PAGE_SIZE) };
      const { from = 0, limit = DEFAULT_PAGE_SIZE } = readStepInput(
        'batch.page',
        'options',
        options,
        (input) => input.orEmpty().fields(rules),
      );
      return await read(from, limit);
    };
    return {
      id,
      page,
      async *[Symbol.asyncIterator]() {
        for (let from: number | undefined = 0; from !== undefined;) {
          const { items, next }: BatchPage = await page({ from, limit: MAX_PAGE_SIZE });
          yield* items;
          from = next;
        }
      },
    };
  }

  async #page(id: string, from: number, limit: number): Promise<BatchPage> {
    const { store, jobs } = this.parts;
    const batch = await store.batch(id);
    if (!batch) throw ratchetError('BATCH_NOT_FOUND', id);
    let ids = Array.from({ length: Math.max(0, Math.min(limit, batch.sent - from)) }, (_, at) =>
      childId(id, from + at),
    );
    while (ids.length > 0) {
      const found = await jobs.find({ ids }, { limit: ids.length });
      if (!found.more) {
        const byId = new Map(found.jobs.map((job) => [job.id, job]));
        const items = ids.map((jobId, at): BatchItem => {
          const job = byId.get(jobId);
          requireReadableEnd(job);
          const item = {
            index: from + at,
            id: jobId,
            status: job?.status,
            error: job?.status === 'succeeded' ? undefined : job?.error,
          };
          return job
            ? withResult(item, job)
            : withoutResult(item, { id: jobId, name: batch.name }, JOB_DELETED);
        });
        return { items, next: from + ids.length < batch.sent ? from + ids.length : undefined };
      }
      // The store returned only some of the jobs, because they were too large for one reply. It returns the newest jobs
      // first, but this page must start with the oldest, so query again with fewer ids.
      ids = ids.slice(0, Math.min(found.jobs.length, ids.length - 1));
    }
    return { items: [], next: undefined };
  }
}

/** Only the result and the error are read, so a job of which only the payload is unreadable passes. */
function requireReadableEnd(job: Pick<EndedJob, 'result' | 'error' | 'unreadable'> | undefined): void {
  if (job?.unreadable && (job.result === UNREADABLE || job.error?.endsWith(UNREADABLE))) throw job.unreadable;
}
