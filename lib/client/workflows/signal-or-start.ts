/**
 * Implements `JobScheduler.signalOrStart`: appends a signal to the inbox of a business key, and enqueues the key's job if it
 * has none. No lock keeps that job from ending in between. `InboxKeeper` starts another job for the signals that are left.
 */
import { recorderOfCaller } from '../../jobs/current-job.js';
import type { JobHandle } from '../../jobs/definition/enqueue-options.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { readStepInput, SIGNAL_RULES } from '../../jobs/definition/steps.js';
import type { CallNote, KeepNote } from '../../jobs/replayable-call.js';
import { JOB_RULES } from '../../jobs/rules/job-rules.js';
import { tenantInText, withMoreExtras } from '../../jobs/values/job-extras.js';
import type { NewJob } from '../../store/jobs/new-job.js';
import { twinKeyOf } from '../../store/rules/keys.js';
import { inboxIdentityOf, inboxOf, type InboxSignal } from '../../store/steps/inbox.js';
import { accept, isPlainObject } from '../../support/input/reader.js';
import { newId } from '../../support/randomness.js';
import { AwaitableHandle, handleOf } from '../enqueue/job-handle.js';
import { type CallFacts, submitOneTraced } from '../enqueue/job-maker.js';
import { transactionRule } from '../enqueue/transaction-option.js';
import type { JobSchedulerParts } from '../job-scheduler-parts.js';
import { readSignal } from './signals.js';

/** The options that the started job takes as in `enqueue`. The others would not fit a job that is started again later. */
const JOB_OPTIONS = ['priority', 'lane', 'tags', 'metadata', 'maxRetries', 'backoff', 'timeout', 'limitKey'];

interface SavedPost extends CallNote, Pick<JobHandle, 'created'> {
  readonly jobId: string;
  /** Set if the call has joined a transaction. A replay then sends the signal again with this id, as `sendSignal` does. */
  readonly uncertainId?: string | undefined;
}

export function signalOrStart(
  parts: JobSchedulerParts,
  signal: unknown,
  payload: unknown,
  options: unknown,
): Promise<JobHandle<never>> {
  const { maker, results, steps } = parts;
  const { intake } = steps;
  const { name, scope, capture, checkPayload } = readSignal(steps, 'signalOrStart', signal);
  const given = readOptions(name, options, () => intake.inTransaction());
  const { job: definition, businessKey, id: givenId, transaction } = given;
  // A signal with `perTenant` needs a tenant here too, although only the job's key decides who receives it.
  scope();
  const facts: CallFacts = {};
  const jobOptions = { ...given.jobOptions, businessKey, onConflict: 'return' };
  const making = maker.make(newId(), definition, given.payload, jobOptions, [], undefined, facts);
  const checking = checkPayload(payload);
  const send = (id: string): Promise<JobHandle<never>> =>
    intake.choose({ name: 'scheduler.signalOrStart', isSignal: true }, transaction, (chosen) => {
      const pinned = intake.pin(chosen);
      // A call needs up to three requests, and a later call must not overtake it.
      const joined = chosen === false ? undefined : (chosen ?? intake.surroundingTransaction());
      const turn = joined ?? JSON.stringify([definition.name, businessKey, facts.tenant]);
      return steps.sending.run(turn, async () =>
        deliver(parts, await making, { signal: name, id, payload: await checking }, pinned),
      );
    });
  const id = givenId ?? newId();
  const recorder = recorderOfCaller();
  const json = recorder && capture(payload);
  if (!recorder || json === undefined || facts.name === undefined) return send(id);
  const isJoined = Boolean(transaction ?? intake.inTransaction());
  const uncertainId = isJoined ? id : undefined;
  return recorder.makeOnce({
    identity: {
      kind: 'signal',
      name,
      keys: JSON.stringify([definition.name, businessKey, givenId]),
      tenant: facts.tenant,
      inputs: [json],
      isSafeToRepeat: givenId !== undefined,
    },
    run: async (keep?: KeepNote<SavedPost>) => {
      const handle = await send(id);
      keep?.({ jobId: handle.id, created: handle.created, uncertainId });
      return handle;
    },
    answerOf: async ({ jobId, created, uncertainId: sentId }) => {
      if (sentId !== undefined) await send(sentId);
      return new AwaitableHandle(results, { id: jobId, created, name: definition.name }, definition);
    },
  });
}

/** Usually the key has a live job, and the first request is the only one. */
async function deliver(
  { steps: { intake, store, waker }, results, events }: JobSchedulerParts,
  made: NewJob,
  { signal, id, payload }: Pick<InboxSignal, 'signal' | 'payload'> & { readonly id: string },
  transaction: unknown,
): Promise<JobHandle<never>> {
  const job = { ...made, metadata: withMoreExtras(made.metadata, { hasInbox: true }) };
  const { name, businessKey: ownKey = '' } = job;
  const tenant = tenantInText(job.metadata);
  const start = JSON.stringify({ ...job, id: undefined, calledAtMs: undefined });
  const identity = inboxIdentityOf({ name, businessKey: ownKey, tenant, signal }, id);
  const post = (to: InboxSignal['to'], businessKey = ownKey): Promise<string | undefined> =>
    intake.within(
      transaction,
      (inside) => store.post({ name, businessKey, signal, identity, tenant, payload, start, to }, inside),
      () => waker.posted(inboxOf(name, businessKey)),
    );
  const holderId = await post('holder');
  if (holderId) return new AwaitableHandle(results, { id: holderId, created: false, name }, job);
  // The enqueue applies all rules of keys and tenants, so a call that it refuses stores no signal.
  const first = { ...job, metadata: withMoreExtras(job.metadata, { startedBy: { signal, identity } }) };
  const inserted = await submitOneTraced(events, first, (traced) => intake.submit(traced, transaction));
  const handle = handleOf(results, first, inserted);
  const twinKey = handle.created ? undefined : twinKeyOf(ownKey, tenant);
  const isWithTwin = twinKey !== undefined && (await post({ id: handle.id, orNothing: true }, twinKey));
  if (!isWithTwin) await post({ id: handle.id });
  return handle;
}

function readOptions(signal: string, options: unknown, inTransaction: () => boolean) {
  const isDefinition = (value: unknown): value is JobDefinition =>
    isPlainObject(value) && typeof value['name'] === 'string' && typeof value['version'] === 'number';
  const rules = {
    job: accept.when(isDefinition, 'a job definition from defineJob()'),
    payload: accept.anything,
    businessKey: JOB_RULES.key,
    id: SIGNAL_RULES.key,
    transaction: transactionRule(inTransaction),
  };
  return readStepInput(`signalOrStart(${JSON.stringify(signal)})`, 'options', options, (input) => {
    const read = input.fields(rules, {
      also: JOB_OPTIONS,
      allowed: 'an object such as { job, payload, businessKey }',
      onUnknown: (unknown, key) => {
        if (key === 'key')
          unknown.refuse('is not a known key. The signal goes to the job of the businessKey.');
        if (key === 'idempotencyKey')
          unknown.refuse('is not a known key. To drop repeats of a signal, pass id.');
      },
    });
    if (read.job?.atMostOnce)
      input
        .at('job')
        .refuse(
          'cannot have atMostOnce, because such a job cannot wait for a signal. Set atMostOnce on its steps.',
        );
    const given = Object.entries(options as object).filter(([key]) => JOB_OPTIONS.includes(key));
    return {
      ...read,
      job: read.job ?? rules.job(input.at('job')),
      businessKey: read.businessKey ?? rules.businessKey(input.at('businessKey')),
      jobOptions: Object.fromEntries(given),
    };
  });
}
