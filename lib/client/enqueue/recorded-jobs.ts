/**
 * Describes an enqueue to the workflow that makes it outside a step, and converts its handles to and from the notes
 * that the workflow stores. `JobScheduler` and `ctx.enqueue` share this file, so that both follow the same rules.
 */
import { propertyOf } from '../../errors/describe-error.js';
import type { JobHandle } from '../../jobs/definition/enqueue-options.js';
import type { CallIdentity, CallNote } from '../../jobs/replayable-call.js';
import { hashOfTexts } from '../../jobs/values/payload-hash.js';
import type { NewJob } from '../../store/jobs/new-job.js';
import type { Submitted } from './intake/intake.js';
import type { CallFacts } from './job-maker.js';

/** Describes one enqueued job, so that a replay can rebuild its handle. Release 0.4.0 stores a child in this form. */
export interface SavedJob extends CallNote, Pick<JobHandle, 'created' | 'status' | 'spooled'> {
  readonly id: string;
  readonly name: string;
  /** The name of the existing job that the call got instead of a new job. Older releases did not record this name. */
  readonly foundName?: string | undefined;
  readonly lane: string;
}

/** The jobs of one `enqueueMany`. A new job in the call's first lane needs only its id. */
export interface SavedJobs extends CallNote {
  readonly name: string;
  readonly lane: string;
  readonly jobs: readonly (string | SavedJob)[];
}

/** Returns undefined if the call is about to be refused for an argument. */
export function identityOfJobs(kind: 'job' | 'jobs', facts: CallFacts): CallIdentity | undefined {
  const { name, tenant, jobs = [] } = facts;
  const inputs = jobs.flatMap(({ payload }) => payload.json ?? []);
  if (name === undefined || inputs.length === 0 || inputs.length < jobs.length) return undefined;
  const keys = jobs.map(({ settings }) => keysOf(settings));
  return {
    kind,
    name,
    keys: kind === 'job' ? keys.join() : hashOfTexts(keys.filter((text) => text !== NO_KEYS)),
    tenant,
    inputs,
    isSafeToRepeat: jobs.every(({ settings }) => settings.idempotencyKey),
  };
}

const NO_KEYS = ',';

/** Calls with different keys ask for different jobs, even if their payloads are equal. This text is stored. */
function keysOf({ idempotencyKey, businessKey }: Pick<NewJob, 'idempotencyKey' | 'businessKey'>): string {
  if (!idempotencyKey && businessKey === undefined) return NO_KEYS;
  return [idempotencyKey?.key, businessKey]
    .map((key) => (key === undefined ? '' : JSON.stringify(key)))
    .join();
}

/** Returns undefined if the call cannot be recorded. */
export function savedJob(handle: JobHandle, job: NewJob, inserted?: Submitted): SavedJob | undefined {
  const needsCommit = inserted?.within && true;
  // A debounced job survives the rollback of a merge, so a replay could not tell whether the merge has happened.
  if (needsCommit && propertyOf(inserted, 'mergedDueInMs') !== undefined) return undefined;
  const { id, created, spooled } = handle;
  const found = !created && { status: handle.status, foundName: handle.name };
  return {
    id,
    created,
    spooled,
    ...found,
    name: job.name,
    lane: job.lane,
    isPlain: job.isPlain,
    needsCommit,
  };
}

/** Returns undefined if the call cannot be recorded. */
export function savedJobs(
  handles: readonly JobHandle[],
  jobs: readonly NewJob[],
  inserted: readonly Submitted[] = [],
): SavedJobs | undefined {
  const all = handles.flatMap((handle, at) => savedJob(handle, jobs[at] as NewJob, inserted[at]) ?? []);
  // Only a new job can prove that the call's transaction was committed.
  const proof = all.find(({ created }) => created) ?? all[0];
  if (!proof || all.length < handles.length) return undefined;
  const { id, name, lane, isPlain, needsCommit } = proof;
  const short = all.map((job) => (job.created && !job.spooled && job.lane === lane ? job.id : job));
  return { id, name, lane, isPlain, needsCommit, jobs: short };
}

export function eachSavedJob({ name, lane, jobs }: SavedJobs): SavedJob[] {
  return jobs.map((job) => (typeof job === 'string' ? { id: job, created: true, name, lane } : job));
}
