/**
 * Refuses the enqueue of a running job's successor under that job's own business key. With `onConflict: 'return'` the job
 * would get itself back, and its loop would end as a success. With `'interrupt'` it would cancel itself. The app's enqueue
 * calls submit their jobs through this file.
 *
 * Only the store knows whether the calling job still holds its key. So a job that may meet its caller is first sent with
 * `'reject'`, which writes nothing if the key is taken.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { BusinessKeyHeldError } from '../../errors/enqueue-errors.js';
import { currentJob } from '../../jobs/current-job.js';
import { bareKey } from '../../jobs/rules/job-rules.js';
import type { NewJob } from '../../store/jobs/new-job.js';
import { andThen, type MaybePromise } from '../../support/timing/maybe-promise.js';
import type { Intake, Submitted } from './intake/intake.js';

interface Caller {
  readonly id: string;
  mayHoldKeyOf(job: NewJob): boolean;
}

/**
 * Works like `Intake.submit`.
 *
 * @param parentId - The job of `ctx.enqueue`, which is not the current job if its handler takes chunks.
 */
export function submitJob(
  intake: Pick<Intake, 'submit'>,
  made: MaybePromise<NewJob>,
  transaction: unknown,
  parentId?: string,
): Promise<Submitted> {
  const caller = callerOf(parentId);
  if (!caller) return intake.submit(made, transaction);
  const probe = andThen(made, (job) => asProbe(job, caller));
  return intake.submit(probe, transaction).then(async (result) => {
    const job = await made;
    return mustSendAgain([job], [result], caller) ? await intake.submit(job, transaction) : result;
  });
}

/** Works like `Intake.submitMany`. */
export async function submitJobs(
  intake: Pick<Intake, 'submitMany'>,
  made: Promise<readonly NewJob[]>,
  transaction: unknown,
): Promise<readonly Submitted[]> {
  const caller = callerOf();
  if (!caller) return await intake.submitMany(made, transaction);
  const probes = made.then((jobs) => jobs.map((job) => asProbe(job, caller)));
  const results = await intake.submitMany(probes, transaction);
  return mustSendAgain(await made, results, caller) ? await intake.submitMany(made, transaction) : results;
}

/** Returns undefined if the calling code belongs to no job that can have a business key. */
function callerOf(parentId?: string): Caller | undefined {
  const context = currentJob();
  if (parentId !== undefined && parentId !== context?.jobId)
    return { id: parentId, mayHoldKeyOf: () => true };
  if (context?.businessKey === undefined) return undefined;
  const { jobId: id, name, businessKey } = context;
  return { id, mayHoldKeyOf: (job) => job.name === name && bareKey(job.businessKey) === businessKey };
}

function needsProbe(job: NewJob, caller: Caller): boolean {
  return (job.onConflict === 'return' || job.onConflict === 'interrupt') && caller.mayHoldKeyOf(job);
}

function asProbe(job: NewJob, caller: Caller): NewJob {
  return needsProbe(job, caller) ? { ...job, onConflict: 'reject' } : job;
}

/**
 * True if a probe has found another holder than the caller, so that the app's own `onConflict` must decide.
 *
 * @throws `OWN_BUSINESS_KEY`, or `BUSINESS_KEY_HELD` for the values of `onConflict` that always throw for a running job.
 */
function mustSendAgain(jobs: readonly NewJob[], results: readonly Submitted[], caller: Caller): boolean {
  let isHeldByOther = false;
  for (const [index, job] of jobs.entries()) {
    const result = results[index];
    if (result?.outcome !== 'held' || result.holderName !== undefined) continue;
    if (result.holder === caller.id) throw ownKeyError(job, caller.id);
    isHeldByOther ||= needsProbe(job, caller);
  }
  return isHeldByOther;
}

/** Returns the error for a job whose business key is held by its caller, the job `id`. */
export function ownKeyError(
  { name, businessKey, onConflict }: Pick<NewJob, 'name' | 'businessKey' | 'onConflict'>,
  id: string,
): Error {
  const key = bareKey(businessKey) ?? '';
  if (onConflict === 'return' || onConflict === 'interrupt')
    return ratchetError('OWN_BUSINESS_KEY', name, key, onConflict);
  const running = onConflict === 'replace';
  return new BusinessKeyHeldError(key, id, running, undefined, undefined, running, undefined, 'caller');
}
