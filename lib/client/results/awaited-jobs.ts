/** Keeps track of which callers wait for which job, and gives a caller of `result()` its outcome. `ResultWaiter` uses this file. */
import { ratchetError } from '../../errors/catalogue.js';
import { JobCanceledError, JobFailedError } from '../../errors/result-errors.js';
import type { JobArrival } from '../../store/transactions/transaction-end.js';
import { cancelReasonOf } from '../../jobs/values/cancel-reason.js';
import { guardedResult, whyNotKept } from '../../jobs/values/result-codec.js';
import type { EndedJob } from '../../store/jobs/job-control.js';
import type { KnownJob } from './lane-waits.js';

/**
 * A caller that waits for a job, through `result()` or `watch()`. The wait finishes when `end`, `miss`, `abandon` or
 * `fail` is called.
 */
export interface Awaiter {
  /** True if a missing job may still appear, for example because its transaction is open or its insert is buffered. */
  readonly expectsArrival: boolean;
  /**
   * Called when the job has ended.
   *
   * @param shared - True if another awaiter has received the same `job` object.
   */
  end(job: EndedJob, shared: boolean): void;
  /** Called when the job does not exist. */
  miss(id: string, wasDiscarded: boolean): void;
  /** Called when the application shuts down. */
  abandon(id: string): void;
  /** Called when the wait times out or its signal is aborted. */
  fail(reason: unknown): void;
}

/** A pending call of `result()`. */
export class ResultCall implements Awaiter {
  constructor(
    /** Is set if the result type of the job handle came from a job definition. The job must then have this name. */
    private readonly known: KnownJob | undefined,
    private readonly within: JobArrival | undefined,
    private readonly resolve: (result: unknown) => void,
    readonly fail: (reason: unknown) => void,
  ) {}

  get expectsArrival(): boolean {
    return this.within?.isOver === false;
  }

  end(job: EndedJob, shared: boolean): void {
    const name = this.known?.name;
    const reason = whyNotKept(job.result);
    // Guards change the value, which later callers and watchers still have to copy.
    const isCopied = shared || job.resultGaps !== undefined;
    if (name !== undefined && name !== job.name)
      this.fail(ratchetError('RESULT_OF_OTHER_JOB', job.id, job.name, name));
    else if (job.unreadable) this.fail(job.unreadable);
    else if (job.status !== 'succeeded') this.fail(errorOf(job));
    else if (reason !== undefined) this.fail(ratchetError('RESULT_NOT_KEPT', job.id, job.name, reason));
    else this.resolve(guardedResult(isCopied ? { ...job, result: structuredClone(job.result) } : job));
  }

  miss(id: string, wasDiscarded: boolean): void {
    if (this.known?.dropsHistory && !wasDiscarded)
      this.fail(ratchetError('RESULT_OF_DROPPED_JOB', id, this.known.name));
    else this.fail(ratchetError('JOB_NOT_FOUND', id));
  }

  abandon(id: string): void {
    this.fail(ratchetError('RESULT_ABANDONED', id));
  }
}

/** Tracks the awaiters of each job. Each awaiter is stored with a function that removes its timers and listeners. */
export class AwaitedJobs {
  readonly #byId = new Map<string, Map<Awaiter, () => void>>();

  get size(): number {
    return this.#byId.size;
  }

  has(id: string): boolean {
    return this.#byId.has(id);
  }

  ids(): string[] {
    return [...this.#byId.keys()];
  }

  of(id: string): Awaiter[] {
    return [...(this.#byId.get(id)?.keys() ?? [])];
  }

  add(id: string, awaiter: Awaiter, stop: () => void): void {
    const all = this.#byId.get(id);
    if (all) all.set(awaiter, stop);
    else this.#byId.set(id, new Map([[awaiter, stop]]));
  }

  /** Removes an awaiter, together with its timers and listeners. */
  remove(id: string, awaiter: Awaiter): void {
    const all = this.#byId.get(id);
    const stop = all?.get(awaiter);
    // The awaiter may already be removed, because both the database's reply and a timeout can end a wait.
    if (!all?.delete(awaiter)) return;
    if (all.size === 0) this.#byId.delete(id);
    stop?.();
  }
}

function errorOf({ id, name, status, error, executions, failures, crashes }: EndedJob): unknown {
  if (status === 'canceled') return new JobCanceledError(id, name, cancelReasonOf(error));
  const facts = { jobId: id, jobName: name, executions, failures, crashes };
  return new JobFailedError({ ...facts, error: error ?? '' });
}
