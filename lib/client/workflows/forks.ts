/**
 * Implements `JobScheduler.fork`: reads a job with its step records, and submits a new job that starts with the earlier ones.
 * `planFork` decides which records those are. This file only reads the original, and gives the fork none of the original's
 * keys, nor its parent, batch or schedule. fork-keys.ts handles the business key that the call may give.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { recorderOfCaller } from '../../jobs/current-job.js';
import { FAILURE_SUFFIX } from '../../jobs/definition/define-job.js';
import type { JobHandle } from '../../jobs/definition/enqueue-options.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { LAST_SUCCEEDED_KEY, RECURRENCE_KEYS, recurrenceOf } from '../../jobs/definition/recurrence.js';
import { readStepInput, readStepName } from '../../jobs/definition/steps.js';
import type { KeepNote } from '../../jobs/replayable-call.js';
import { permitsOfStored } from '../../jobs/rules/permits.js';
import { extrasOf, forkOf, ownMetadata, withExtras } from '../../jobs/values/job-extras.js';
import { jsonText } from '../../jobs/values/json-writer.js';
import { decodePayload } from '../../jobs/values/stored-payload.js';
import type { JobView } from '../../store/jobs/job-control.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import type { NewJob } from '../../store/jobs/new-job.js';
import { plainAttributesOf } from '../../store/rules/claims.js';
import { type ForkPlan, planFork } from '../../store/rules/fork-plan.js';
import type { ForkSource, StepStore } from '../../store/steps/step-store.js';
import { defined } from '../../support/collections/defined.js';
import { pick } from '../../support/collections/pick.js';
import { accept, type Input } from '../../support/input/reader.js';
import { newId } from '../../support/randomness.js';
import { realTime } from '../../support/timing/clock.js';
import { handleOf, replayedHandle } from '../enqueue/job-handle.js';
import { ENQUEUE_RULES, submitTraced } from '../enqueue/job-maker.js';
import { type SavedJob, savedJob } from '../enqueue/recorded-jobs.js';
import { transactionRule } from '../enqueue/transaction-option.js';
import { readJobId } from '../job-arguments.js';
import type { JobReaders, JobSchedulerParts } from '../job-scheduler-parts.js';
import { streamOfFork, withEmittingSteps } from '../streams/fork-stream.js';
import type { CallersJobs } from '../tenants/callers-jobs.js';
import { submitFork, withKey } from './fork-keys.js';
import { callNotes, companionsOf, itemRecords, noShiftOf, roundNotes } from './fork-notes.js';

/** The metadata keys with which a store ties a job to its schedule. */
const SCHEDULE_KEYS: readonly string[] = [...Object.values(RECURRENCE_KEYS), LAST_SUCCEEDED_KEY];
const HOLD_KEY = 'ratchet:hold';
/** The other extras say how the original was created, for example by a `ctx.call`. */
// prettier-ignore
const KEPT_EXTRAS = ['context', 'tenant', 'isNumericTenant', 'expiresInMs', 'inheritedTags', 'hasNoVersion', 'pins'] as const;

export interface Original {
  readonly job: JobView;
  readonly source: ForkSource;
  readonly plan: ForkPlan;
}

export async function forkJob(
  parts: JobSchedulerParts,
  caller: CallersJobs,
  givenId: unknown,
  options: unknown,
): Promise<JobHandle<never>> {
  const { intake, events, results, steps } = parts;
  const call = { id: newId(), calledAtMs: realTime.monotonicMs() };
  const originalId = readJobId('fork', givenId);
  const rules = {
    from: readFrom,
    ...pick(ENQUEUE_RULES, ['businessKey', 'onConflict']),
    transaction: transactionRule(() => intake.inTransaction()),
  };
  const {
    from,
    transaction: given,
    ...key
  } = readStepInput('fork', 'options', options, (input) => {
    const read = input.orEmpty().fields(rules, { required: ['from'] });
    if (read.onConflict && !read.businessKey) input.at('onConflict').refuse('needs a businessKey.');
    return read;
  });
  const readers = caller.readers();
  const build = async (): Promise<NewJob> => {
    const forkSource = async (id: string) =>
      withEmittingSteps(steps.streams, id, await steps.store.forkSource(id));
    const original = await readOriginal(readers, { forkSource }, originalId, from);
    return withKey(parts.maker, await newFork(parts, call, original), key);
  };
  const run = (keep?: KeepNote<SavedJob>): Promise<JobHandle<never>> =>
    intake.choose({ name: 'scheduler.fork' }, given, async (transaction) => {
      const building = build();
      const inserted = await submitTraced(events, building, (traced) =>
        submitFork(intake, traced, key, transaction),
      );
      const job = await building;
      const handle = handleOf(results, job, inserted);
      keep?.(savedJob(handle, job, inserted));
      return handle;
    });
  const recorder = recorderOfCaller();
  if (!recorder) return await run();
  const tenant = parts.maker.tenantOf({ tenant: caller.tenant() });
  const keys = JSON.stringify([from, key.businessKey]);
  const identity = { kind: 'scheduler.fork', name: originalId, keys, tenant, inputs: [] };
  return await recorder.makeOnce({ identity, run, answerOf: (saved) => replayedHandle(parts, saved) });
}

function readFrom(input: Input): readonly string[] {
  if (Array.isArray(input.value) && input.value.length === 0)
    input.refuse('cannot be an empty array. Pass the name of a step.');
  return accept.oneOrMore(readStepName)(input);
}

/**
 * Reads the job before its records. If the job has ended by then, its records are final. Otherwise `planFork` allows only the
 * steps that the job can never undo.
 *
 * @throws `JOB_NOT_FOUND`, `STEP_NOT_FOUND`, `FORK_REFUSED`, or the error of a value that cannot be decrypted.
 */
export async function readOriginal(
  { store, scope }: Pick<JobReaders, 'scope'> & { readonly store: Pick<JobRecords, 'get'> },
  steps: Pick<StepStore, 'forkSource'>,
  id: string,
  from: readonly string[],
): Promise<Original> {
  const job = await store.get(id);
  if (!job && scope) {
    const owners = await scope.ownersOf([id]);
    if (owners.has(id) && owners.get(id) === undefined)
      throw ratchetError('JOB_NOT_FOUND', id, 'without tenant');
  }
  if (job?.unreadable) throw job.unreadable;
  const source = job && (await steps.forkSource(id));
  if (!source) throw ratchetError('JOB_NOT_FOUND', id);
  return { job, source, plan: planFork(job, source.records, from) };
}

async function newFork(
  { maker, store, steps }: JobSchedulerParts,
  call: Pick<NewJob, 'id' | 'calledAtMs'>,
  { job, source, plan }: Original,
): Promise<NewJob> {
  const { name, version, lane, priority, tags } = job;
  const { records, backoff, timeoutMs, limitKey } = source;
  const definition = maker.knownDefinition(name);
  const copied = [...plan.copied, ...companionsOf(records, plan)];
  const stream =
    extrasOf(job.metadata)?.hasStream && (await streamOfFork(steps.streams, job.id, call.id, copied));
  const hasStream = stream?.length ? true : undefined;
  return {
    ...call,
    ...{ name, version, lane, priority, tags, delayMs: 0 },
    ...defined({ ...plainAttributesOf(job), backoff, timeoutMs, limitKey }),
    ...(await settingsOf(definition, job, limitKey)),
    payload: jsonText(job.payload ?? null),
    metadata: metadataOf(job, call.id, plan.from.name, hasStream),
    fork: {
      originalId: job.id,
      records: copied.map((record) => ({ name: record.name, no: record.no })),
      stream: hasStream && stream,
      noShift: noShiftOf(plan),
      added: [
        ...callNotes(records, plan),
        ...roundNotes(records, plan),
        ...(await itemRecords(store, job.id, plan)),
      ],
    },
  };
}

/** Without the definition, the node that claims the fork computes its permits, as after `enqueueNamed`. */
async function settingsOf(
  definition: JobDefinition | undefined,
  job: JobView,
  limitKey: string | undefined,
): Promise<Partial<NewJob>> {
  if (!definition || definition.version < job.version || job.name.endsWith(FAILURE_SUFFIX))
    return { mayDropHistory: true };
  const permits = await permitsOfStored(definition, { ...job, limitKey }, () =>
    decodePayload(definition, job),
  );
  return {
    ...(permits && { limits: { turns: permits.turns, order: permits.order } }),
    ...(definition.history === 'drop' && { mayDropHistory: true, dropsHistory: true }),
    ...(definition.encrypted === false && { isPlain: true }),
  };
}

/** Keeps the app's metadata, the context, the tenant and the pins. A schedule's keys move to where no store finds them. */
function metadataOf(job: JobView, forkId: string, step: string, hasStream: true | undefined): string {
  let own = ownMetadata(job.metadata);
  let run = forkOf(job)?.run;
  if (recurrenceOf(own)) {
    const entries = Object.entries(own as object).filter(([key]) => key !== HOLD_KEY);
    const { ofSchedule = [], ofApp } = Object.groupBy(entries, ([key]) =>
      SCHEDULE_KEYS.includes(key) ? 'ofSchedule' : 'ofApp',
    );
    [own, run] = [ofApp && Object.fromEntries(ofApp), Object.fromEntries(ofSchedule)];
  }
  const fork = { id: forkId, originalId: job.id, step, run };
  const extras = jsonText({ ...pick(extrasOf(job.metadata) ?? {}, KEPT_EXTRAS), fork, hasStream });
  return withExtras(own === undefined ? undefined : jsonText(own), extras);
}
