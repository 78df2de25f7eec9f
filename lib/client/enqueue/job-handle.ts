/**
 * Submits the jobs of an enqueue, and converts the insert results into what the caller gets: a `JobHandle`, or an error.
 * `JobScheduler`, `ctx.enqueue` and `RecurringScheduler` call this file.
 */
import { types } from 'node:util';
import { ratchetError } from '../../errors/catalogue.js';
import { BusinessKeyHeldError } from '../../errors/enqueue-errors.js';
import type { Submitted } from './intake/intake.js';
import type { Buffered } from './intake/save-buffer.js';
import type { JobArrival } from '../../store/transactions/transaction-end.js';
import type { EnqueueManyItem, JobHandle, ResultOptions } from '../../jobs/definition/enqueue-options.js';
import type { JobStatus } from '../../jobs/job-status.js';
import type { NewJob } from '../../store/jobs/new-job.js';
import type { KnownJob } from '../results/lane-waits.js';
import type { AwaitedJob, Results } from '../results/result-waiter.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { newId } from '../../support/randomness.js';
import {
  type CallFacts,
  isBuffered,
  requireKeyless,
  submitOneTraced,
  submitTraced,
  transactionOf,
} from './job-maker.js';
import { submitJob, submitJobs } from './own-key.js';
import type { JobSchedulerParts } from '../job-scheduler-parts.js';
import { recorderOfCaller } from '../../jobs/current-job.js';
import type { KeepNote } from '../../jobs/replayable-call.js';
import {
  eachSavedJob,
  identityOfJobs,
  type SavedJob,
  savedJob,
  type SavedJobs,
  savedJobs,
} from './recorded-jobs.js';
import { bareKey } from '../../jobs/rules/job-rules.js';
import { withMoreExtras } from '../../jobs/values/job-extras.js';
import type { MaybePromise } from '../../support/timing/maybe-promise.js';

/**
 * Implements `JobScheduler.enqueue` and `enqueueNamed`.
 *
 * @param statesVersion - False if the call has neither a definition nor the option `version`.
 */
export function enqueueOne(
  parts: JobSchedulerParts,
  definition: JobDefinition,
  payload: unknown,
  options: unknown,
  allow: readonly string[] = ['transaction', 'durability'],
  statesVersion = true,
): Promise<JobHandle<never>> {
  // Create the id before the first await, so that ids increase in call order.
  const id = newId();
  const { maker, intake, results, events } = parts;
  const given = transactionOf(definition, options, () => intake.inTransaction());
  const buffered = isBuffered(definition, options, () => intake.inTransaction({ isBuffered: true }));
  const recorder = recorderOfCaller();
  const facts: CallFacts | undefined = recorder && {};
  const made = maker.make(id, definition, payload, options, allow, undefined, facts);
  const validating = statesVersion ? made : markIfVersionUnknown(definition, made);
  const run = (keep?: KeepNote<SavedJob>): Promise<JobHandle<never>> =>
    intake.choose({ name: 'scheduler.enqueue', isBuffered: buffered }, given, async (transaction) => {
      if (buffered) {
        const jobs = Promise.resolve(validating).then((job) => [job]);
        const [handle] = (await buffer(parts, jobs)) as [JobHandle<never>];
        keep?.(handle.saved.then(async () => savedJob(handle, await validating)));
        return handle;
      }
      const inserted = await submitOneTraced(events, validating, (job) =>
        submitJob(intake, job, transaction),
      );
      const job = await validating;
      const handle = inserted.isSpooled
        ? spooledHandle(parts.spooledResults, job)
        : handleOf(results, job, inserted);
      keep?.(savedJob(handle, job, inserted));
      return handle;
    });
  const identity = facts && identityOfJobs('job', facts);
  if (!recorder || !identity) return run();
  return recorder.makeOnce({ identity, run, answerOf: (saved) => replayedHandle(parts, saved) });
}

/** Implements `JobScheduler.enqueueMany`. */
export async function enqueueMany(
  parts: JobSchedulerParts,
  definition: JobDefinition,
  items: readonly EnqueueManyItem<unknown>[],
  options: object | undefined,
): Promise<JobHandle<never>[]> {
  const { maker, intake, events } = parts;
  const given = transactionOf(definition, options, () => intake.inTransaction());
  const buffered = isBuffered(definition, options, () => intake.inTransaction({ isBuffered: true }));
  const recorder = recorderOfCaller();
  const facts: CallFacts | undefined = recorder && {};
  const validating = maker.makeMany(definition, items, options, facts);
  const run = (keep?: KeepNote<SavedJobs>): Promise<JobHandle<never>[]> =>
    intake.choose({ name: 'scheduler.enqueueMany', isBuffered: buffered }, given, async (transaction) => {
      if (buffered) {
        const handles = await buffer(parts, validating);
        keep?.(handles[0]?.saved.then(async () => savedJobs(handles, await validating)));
        return handles;
      }
      const inserted = await submitTraced(events, validating, (all) => submitJobs(intake, all, transaction));
      const jobs = await validating;
      const handles = inserted[0]?.isSpooled
        ? jobs.map((job) => spooledHandle(parts.spooledResults, job))
        : handlesOf(parts.results, jobs, inserted);
      keep?.(savedJobs(handles, jobs, inserted));
      return handles;
    });
  const identity = facts && identityOfJobs('jobs', facts);
  if (!recorder || !identity) return await run();
  const answerOf = (saved: SavedJobs) => eachSavedJob(saved).map((job) => replayedHandle(parts, job));
  return await recorder.makeOnce({ identity, run, answerOf });
}

/** Returns the handle of a job that an earlier execution of the calling workflow has enqueued. */
export function replayedHandle(
  { results, spooledResults = results }: { results: Results; spooledResults?: Pick<Results, 'result'> },
  saved: SavedJob,
): JobHandle<never> {
  return new AwaitableHandle(
    saved.spooled ? spooledResults : results,
    { ...saved, name: saved.foundName },
    saved,
  );
}

async function buffer(
  parts: JobSchedulerParts,
  validating: Promise<readonly NewJob[]>,
): Promise<JobHandle<never>[]> {
  const keyless = validating.then((jobs) =>
    requireKeyless(jobs).map((job) => Object.assign(job, { isBuffered: true } as const)),
  );
  const { intake, events } = parts;
  const buffered = await submitTraced(events, keyless, (jobs) => intake.submitBuffered(jobs));
  return bufferedHandles(parts.results, await keyless, buffered);
}

type HandleFields = Pick<JobHandle, 'id' | 'created' | 'spooled' | 'name' | 'status'>;

/**
 * Implements `JobHandle`. An app may hold a hundred thousand handles, so a handle keeps only the job's id, name and
 * lane, and never its payload.
 */
export class AwaitableHandle implements JobHandle<never> {
  readonly id: string;
  readonly created: boolean;
  declare readonly spooled?: true;
  readonly #results: Pick<Results, 'result'>;
  readonly #name: string | undefined;
  readonly #status: JobStatus | undefined;
  readonly #job: AwaitedJob;
  readonly #saved: Promise<void> | undefined;

  constructor(
    results: Pick<Results, 'result'>,
    { id, created, spooled, name, status }: HandleFields,
    about: KnownJob | undefined,
    within?: JobArrival,
    saved?: Promise<void>,
  ) {
    this.id = id;
    this.created = created;
    if (spooled) this.spooled = true;
    this.#name = created ? about?.name : name;
    this.#status = created && !spooled ? 'pending' : status;
    this.#results = results;
    const known = about && { name: about.name, lane: about.lane, dropsHistory: about.dropsHistory };
    this.#job = { id, about: known, within };
    this.#saved = saved;
  }

  get saved(): Promise<void> {
    return this.#saved ?? Promise.resolve();
  }

  result(options?: ResultOptions): Promise<never> {
    return this.#results.result(this.#job, options) as Promise<never>;
  }

  /** Getters keep the name and the status out of the JSON of a handle, and out of comparisons of handles. */
  get name(): string | undefined {
    return this.#name;
  }

  get status(): JobStatus | undefined {
    return this.#status;
  }
}

/** Tells `result()` that a buffered job is not in the database yet, so that the job is not reported as missing. */
class BufferedArrival implements JobArrival {
  readonly reason = "the job is not saved yet, because it was enqueued with durability: 'buffered'";
  isOver = false;

  constructor(buffered: Buffered) {
    const end = (): void => void (this.isOver = !buffered.isSpooled);
    buffered.saved.then(end, end);
  }

  holds(): boolean {
    return false;
  }
}

/** Returns the handles for a call with `durability: 'buffered'`. The jobs are not saved yet at this point. */
function bufferedHandles(results: Results, jobs: readonly NewJob[], buffered: Buffered): JobHandle<never>[] {
  const { saved } = buffered;
  const arrival = new BufferedArrival(buffered);
  return jobs.map((job) => new AwaitableHandle(results, { id: job.id, created: true }, job, arrival, saved));
}

/** Returns the handle for a job in the spool. `results` waits for the job's restore, and then for its result. */
function spooledHandle(results: Pick<Results, 'result'>, job: NewJob): JobHandle<never> {
  return new AwaitableHandle(results, { id: job.id, created: true, spooled: true }, job);
}

/**
 * Converts the insert results of `enqueueMany` into handles.
 *
 * @throws BusinessKeyHeldError, `CLAIM_LOST` for the first job that was rejected.
 */
export function handlesOf(
  results: Results,
  jobs: readonly NewJob[],
  inserted: readonly Submitted[],
): JobHandle<never>[] {
  for (const [index, job] of jobs.entries()) {
    const answer = inserted[index];
    if (answer?.outcome !== 'held') continue;
    // Two jobs of this same call may have the same business key. Neither was saved, so the error names their indexes in
    // the list instead of a job id.
    const holderIndex = jobs.findIndex(({ id }) => id === answer.holder);
    if (holderIndex >= 0)
      throw new BusinessKeyHeldError(bareKey(job.businessKey) ?? '', undefined, false, [holderIndex, index]);
    throw heldError(job, answer);
  }
  return jobs.map((job, index) => handleOf(results, job, inserted[index]));
}

function heldError(
  job: NewJob,
  { holder, running, holderName }: Extract<Submitted, { outcome: 'held' }>,
): BusinessKeyHeldError {
  const hasFailedToReplace = running && job.onConflict === 'replace';
  return new BusinessKeyHeldError(
    bareKey(job.businessKey) ?? '',
    holder,
    hasFailedToReplace,
    undefined,
    undefined,
    running,
    holderName,
  );
}

/**
 * Converts the insert result of a job into a handle.
 *
 * @throws BusinessKeyHeldError, `CLAIM_LOST`
 */
export function handleOf(results: Results, job: NewJob, inserted: Submitted | undefined): JobHandle<never> {
  switch (inserted?.outcome) {
    case 'created':
      inserted.within?.bring(inserted.id);
      return new AwaitableHandle(results, { id: inserted.id, created: true }, job, inserted.within);
    case 'existing': {
      const { id, status, within, holderName: name = job.name } = inserted;
      return new AwaitableHandle(results, { id, created: false, name, status }, job, within);
    }
    case 'held':
      throw heldError(job, inserted);
    case 'fenced':
      throw ratchetError('CLAIM_LOST', job.parent?.id ?? '', job.parent?.claimSeq ?? '');
    case 'left_out':
      throw new TypeError('The job store skipped a job of an insert, although it rejected no job.');
    case undefined:
      throw new TypeError('The job store returned fewer results than the number of jobs to insert.');
  }
}

/** Lets the worker find out the version of a job whose definition this process does not have. */
function markIfVersionUnknown({ history }: JobDefinition, made: MaybePromise<NewJob>): MaybePromise<NewJob> {
  // Only a placeholder definition gives a job `mayDropHistory` without asking for it. It has no schema, so a promise is a refusal.
  if (types.isPromise(made) || !made.mayDropHistory || history === 'drop') return made;
  return { ...made, metadata: withMoreExtras(made.metadata, { hasNoVersion: true }) };
}
