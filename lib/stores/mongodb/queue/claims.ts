/**
 * Makes the writes that claim jobs safe, for normal claims and for admissions. MongoDB cannot check the bucket and claim
 * the jobs in one write, and a write can arrive long after its request has failed. So each request marks its jobs with a
 * token, and reads the bucket again after the write. Jobs that the worker will never learn about are released.
 */
import type { Document, UpdateFilter } from 'mongodb';
import type { BucketRef } from '../../../store/nodes/membership.js';
import { tolerate } from '../commands.js';
import { released } from '../../../store/rules/job-state.js';
import { isOutage, StoreError } from '../../../store/faults/store-fault.js';
import { realTime } from '../../../support/timing/clock.js';
import { type Database, DB_OPTIONS } from '../database.js';
import type { JobDocument, JobHead } from '../documents.js';
import { CODE, codeOf, writeErrorsOf } from '../faults.js';
import { changeJobs, LOCK_WAIT_MS } from '../jobs/change-jobs.js';
import { HEAD, newRevision } from '../jobs/job-document.js';
import { IN_DUE_ORDER } from './heads.js';
import { type BucketRead, type Pipeline, readWithBucket } from './ownership.js';

/** For this long after a claim has failed, its write may still arrive. Linux stops resending TCP data after about 15 minutes. */
const LATE_WRITE_MS = 20 * 60_000;
const CLAIMED_FIELDS = { closed: 0, stepLog: 0, branches: 0 };

/** Finds the jobs that must not start after all, because of a change between the caller's read and its write. */
export interface Veto {
  /** The pipelines are read after the write. They must return documents that have only an id. */
  readonly pipelines: readonly Pipeline[];
  applies(job: JobDocument, foundIds: ReadonlySet<string>): boolean;
}

/** One request that may claim jobs. */
export interface ClaimAttempt {
  /** Returns the update that claims a job. Without `begunAt`, the job is claimed for the node's buffer. */
  update(begunAt: Date | undefined, fields?: Partial<JobDocument>): UpdateFilter<JobDocument>;
  /**
   * Sends the write, and returns those of the jobs `ids` that it has won. The write may be an unordered bulk write, some
   * of whose operations a unique index refuses. `isCut` says that the write ran into its `maxTimeMS`.
   */
  write(
    ids: readonly string[],
    send: () => Promise<unknown>,
    veto?: Veto,
  ): Promise<BucketRead<JobDocument> & { isCut: boolean }>;
  /**
   * Claims and returns the oldest job that matches, with one command. The caller must read the bucket afterwards. If
   * the job must not start, the caller must pass it to `write` with a veto.
   */
  takeOldest(filter: Document): Promise<JobDocument | null>;
}

/** A request that failed after it had sent its write. */
interface FailedClaim {
  readonly bucket: BucketRef;
  readonly untilMs: number;
  /** The jobs of the request that `reconcile` has given to the worker. */
  readonly reconciledIds: Set<string>;
  /** Whether the bucket was allowed to claim. After `takeOldest`, this is unknown until `reconcile` reads the bucket. */
  wasAllowed: boolean | undefined;
}

export class ClaimWriter {
  readonly #failedClaims = new Map<string, FailedClaim>();
  readonly #underWay = new Set<Promise<unknown>>();
  #reconciling = 0;

  constructor(private readonly database: Database) {}

  /** Takes the place of `Database.request` for a request that may claim jobs. */
  request<T>(bucket: BucketRef, work: (attempt: ClaimAttempt) => Promise<T>): Promise<T> {
    const token = newRevision();
    const state = { hasWritten: false, hasTaken: false, hasFailed: false };
    const beginWrite = (): void => {
      if (state.hasFailed)
        throw new StoreError(
          'unknown',
          'The claim was not sent, because its request had already failed.',
          undefined,
        );
      state.hasWritten = true;
    };
    const attempt: ClaimAttempt = {
      update: (begunAt, fields) => ({
        $set: {
          status: 'running',
          bucketId: bucket.id,
          node: bucket.node.id,
          begunAt,
          claimToken: token,
          revision: token,
          ...fields,
        },
        $inc: { claimSeq: 1, ...(begunAt && { executions: 1 }) },
        $unset: { queue: true },
      }),
      write: (ids, send, veto) => {
        beginWrite();
        return this.#write(bucket, token, ids, send, veto);
      },
      takeOldest: (filter) => {
        beginWrite();
        state.hasTaken = true;
        return this.#takeOldest(bucket, token, filter, attempt.update(this.database.now));
      },
    };
    const reply = this.database
      .request('claim', async () => {
        await this.#releaseLateClaims(bucket);
        return work(attempt);
      })
      .catch((error: unknown) => {
        state.hasFailed = true;
        if (!state.hasWritten) throw error;
        this.#failedClaims.set(token, {
          bucket,
          wasAllowed: state.hasTaken ? undefined : true,
          untilMs: realTime.monotonicMs() + LATE_WRITE_MS,
          reconciledIds: new Set(),
        });
        throw isOutage(error) ? asUnknown(error as StoreError) : error;
      })
      .finally(() => this.#underWay.delete(reply));
    this.#underWay.add(reply);
    return reply;
  }

  /** Runs the read of a `reconcile`. If the worker takes over the jobs that `read` returns, they are no longer released. */
  async reconcile(isReadOnly: boolean, read: () => Promise<JobDocument[]>): Promise<JobDocument[]> {
    this.#reconciling += 1;
    try {
      await Promise.allSettled(this.#underWay);
      const jobs = await this.#keepAllowed(await read());
      if (isReadOnly) return jobs;
      for (const { _id, claimToken = '' } of jobs) this.#failedClaims.get(claimToken)?.reconciledIds.add(_id);
      return jobs;
    } finally {
      this.#reconciling -= 1;
    }
  }

  /** Releases the jobs that a failed request has taken from a paused lane or for a drained bucket, and returns the others. */
  async #keepAllowed(jobs: readonly JobDocument[]): Promise<JobDocument[]> {
    const refused = new Set<JobDocument>();
    for (const job of jobs) {
      const failed = this.#failedClaims.get(job.claimToken ?? '');
      if (!failed) continue;
      const mayClaim = failed.wasAllowed ?? (await readWithBucket(this.database, failed.bucket)).mayClaim;
      // The first result counts, because a concurrent `reconcile` may already have given the job to the worker.
      failed.wasAllowed ??= mayClaim;
      if (!failed.wasAllowed) refused.add(job);
    }
    await this.#release([...refused]);
    return jobs.filter((job) => !refused.has(job));
  }

  async #write(
    bucket: BucketRef,
    claimToken: string,
    ids: readonly string[],
    send: () => Promise<unknown>,
    veto: Veto | undefined,
  ) {
    let isCut = false;
    try {
      await send();
    } catch (error) {
      const codes = [...(writeErrorsOf(error)?.values() ?? [codeOf(error)])];
      isCut = codes.includes(CODE.timeLimit);
      if (isCut) await this.database.awaitMajority();
      else if (codes.some((code) => code !== CODE.duplicateKey)) throw error;
    }
    const won = [{ $match: { _id: { $in: ids }, claimToken } }, { $project: CLAIMED_FIELDS }];
    const read = await readWithBucket<JobDocument>(this.database, bucket, [won, ...(veto?.pipelines ?? [])]);
    const jobs = read.rows.filter((row) => row.claimToken);
    const foundIds = new Set(read.rows.filter((row) => !row.claimToken).map(({ _id }) => _id));
    const refused = new Set(jobs.filter((job) => !read.mayClaim || veto?.applies(job, foundIds)));
    // The failure makes the worker look for the jobs, and later claims try the release again.
    if (refused.size > 0 && !(await this.#release([...refused])))
      throw new StoreError(
        'unknown',
        'A claim could not be released, because an open transaction holds its job.',
        undefined,
      );
    return { ...read, rows: jobs.filter((job) => !refused.has(job)), isCut };
  }

  async #takeOldest({ id: bucketId }: BucketRef, claimToken: string, query: Document, update: Document) {
    const { db, jobs, held } = this.database;
    // `findOneAndUpdate` is a retryable write, for which the server would also store the session and a copy of the job.
    const command = {
      findAndModify: jobs.collectionName,
      query,
      sort: IN_DUE_ORDER,
      hint: 'queue',
      fields: CLAIMED_FIELDS,
      update,
      new: true,
      maxTimeMS: LOCK_WAIT_MS,
      writeConcern: DB_OPTIONS.writeConcern,
    };
    const reply = await tolerate(CODE.timeLimit, db.command(command, jobs.bsonOptions));
    // The time limit has ended the wait for an open transaction, or the wait for the secondaries after the write.
    if (!reply) await Promise.all([this.database.awaitMajority(), held.noteWait()]);
    return reply
      ? (reply['value'] as JobDocument | null)
      : jobs.findOne({ bucketId, claimToken }, { projection: CLAIMED_FIELDS, hint: 'bucketId' });
  }

  async #releaseLateClaims({ id: bucketId }: BucketRef): Promise<void> {
    for (const [token, { untilMs }] of this.#failedClaims)
      if (untilMs < realTime.monotonicMs()) this.#failedClaims.delete(token);
    const tokens = [...this.#failedClaims]
      .filter(([, failed]) => failed.bucket.id === bucketId)
      .map(([token]) => token);
    if (tokens.length === 0 || this.#reconciling > 0) return;
    const filter = { bucketId, claimToken: { $in: tokens } };
    const jobs = await this.database.jobs.find(filter, { projection: HEAD, hint: 'bucketId' }).toArray();
    await this.#release(
      jobs.filter(
        ({ _id, claimToken = '' }) => this.#failedClaims.get(claimToken)?.reconciledIds.has(_id) === false,
      ),
    );
  }

  /** Releases jobs whose handlers were never called, so their claims do not count as executions. Returns false if a job is locked. */
  async #release(jobs: readonly JobHead[]): Promise<boolean> {
    const tokens = new Set(jobs.map(({ claimToken }) => claimToken));
    const { locked } = await changeJobs(this.database, jobs, (job) => {
      if (!tokens.has(job.claimToken)) return undefined;
      const executions = job.executions - (job.begunAt ? 1 : 0);
      return { state: { ...released(job), claimSeq: job.claimSeq + 1, executions } };
    });
    return locked.length === 0;
  }
}

/** An earlier command of the request has written, so the worker must not take the failure to mean that nothing changed. */
function asUnknown(error: StoreError): StoreError {
  const { kind, message, sourceCode, reason, cause } = error;
  return kind === 'unknown' ? error : new StoreError('unknown', message, sourceCode, { cause, reason });
}
