/** Validates the arguments of `enqueueBatch`, `ctx.all` and `ctx.call` for `Batches`, and captures their payloads. */
import { ratchetError } from '../../errors/catalogue.js';
import { type BatchPayloads, MAX_BATCH_JOBS } from '../../jobs/definition/batches.js';
import { PLAIN_ATTRIBUTES } from '../../jobs/definition/job-attributes.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { readStepInput } from '../../jobs/definition/steps.js';
import type { NewBatch } from '../../store/steps/step-store.js';
import { accept, type Input } from '../../support/input/reader.js';
import type { ChunkMaker, JobMaker } from '../enqueue/job-maker.js';
import type { JobOrigin } from '../enqueue/job-origin.js';
import { captureList } from './batch-payloads.js';

/** The enqueue options that can be set for a whole batch. Each option applies to every job of the batch. */
const SHARED_OPTIONS = [
  'priority',
  'lane',
  'tags',
  ...PLAIN_ATTRIBUTES,
  'backoff',
  'timeout',
  'expiresIn',
  'metadata',
  'limitKey',
];

const CALL_OPTIONS = [...SHARED_OPTIONS, 'delay', 'runAt'];

const OWN_JOB =
  'because a call always creates its own job, and does so only once. To share a job by its key, use ctx.enqueue.';
const OWN_COMMIT = 'because the parent waits for the job, which must therefore be committed at once.';
/** Says why a call does not take these options of `enqueue` and `ctx.all`. */
const REFUSED_IN_CALL = new Map([
  ['businessKey', OWN_JOB],
  ['idempotencyKey', OWN_JOB],
  ['onConflict', OWN_JOB],
  ['transaction', OWN_COMMIT],
  ['durability', OWN_COMMIT],
  ['onFailure', "because a call throws its job's failure. Catch that error instead."],
]);

/** The validated arguments of one call to `enqueueBatch`, `ctx.all` or `ctx.call`. */
export interface BatchRequest extends Pick<NewBatch, 'maxFailures' | 'failsFast'> {
  readonly call: string;
  readonly definition: JobDefinition;
  readonly payloads: BatchPayloads<unknown>;
  readonly makeJobs: ChunkMaker;
  readonly origin?: JobOrigin | undefined;
  readonly transaction: unknown;
  /** True for `ctx.call`, whose batch never has more than one job. */
  readonly isCall?: true;
}

export function readBatchRequest(
  maker: JobMaker,
  call: string,
  definition: JobDefinition,
  payloads: unknown,
  given: unknown,
  also: readonly string[],
): BatchRequest {
  const isIterable = (value: unknown): value is BatchPayloads<unknown> =>
    typeof value === 'object' &&
    value !== null &&
    (Symbol.iterator in value || Symbol.asyncIterator in value);
  const read = (input: Input) => {
    const rules = {
      onFailure: accept.oneOf(['fail', 'failFast', 'continue']),
      maxFailures: accept.integer(0, MAX_BATCH_JOBS),
    };
    const { onFailure, maxFailures } = input.orEmpty().fields(rules, { also: [...SHARED_OPTIONS, ...also] });
    if (onFailure && maxFailures !== undefined)
      input.at('maxFailures').refuse('cannot be combined with onFailure. Pass only one of them.');
    return {
      maxFailures: onFailure === 'continue' ? undefined : (maxFailures ?? 0),
      failsFast: onFailure === 'failFast' || maxFailures !== undefined,
    };
  };
  const failurePolicy = readStepInput(call, 'options', given, read);
  refuseDebounced(
    call,
    definition,
    'a batch needs one job for each payload. Use enqueueMany, or ctx.enqueue.',
  );
  const all = (given ?? {}) as Record<string, unknown>;
  const rule = accept.when(isIterable, 'an array, an iterable or an async iterable');
  const iterable = readStepInput(call, 'payloads', payloads, rule);
  return {
    call,
    definition,
    makeJobs: maker.forBatch(definition, Object.fromEntries(SHARED_OPTIONS.map((key) => [key, all[key]]))),
    payloads: captureList(maker, definition, iterable),
    transaction: all['transaction'],
    ...failurePolicy,
  };
}

/** Reads the arguments of a `ctx.call`. */
export function readCallRequest(
  maker: JobMaker,
  call: string,
  definition: JobDefinition,
  payload: unknown,
  given: unknown,
): BatchRequest {
  const options = readCallOptions(call, definition, given);
  const makeJobs = maker.forBatch(definition, options);
  const payloads = [maker.capture(definition, payload)];
  return {
    call,
    definition,
    makeJobs,
    payloads,
    transaction: undefined,
    maxFailures: 0,
    failsFast: false,
    isCall: true,
  };
}

/** Returns the enqueue options of a `ctx.call`, whose values the enqueue validates. */
export function readCallOptions(call: string, definition: JobDefinition, given: unknown): object {
  const onUnknown = (input: Input, key: string): void => {
    if (REFUSED_IN_CALL.has(key)) input.refuse(`cannot be used here, ${REFUSED_IN_CALL.get(key)}`);
  };
  const all = readStepInput(call, 'options', given, (input) =>
    input.orEmpty().object([...CALL_OPTIONS, 'formerly'], { onUnknown }),
  );
  refuseDebounced(call, definition, 'a call needs a job of its own. Use ctx.enqueue.');
  return Object.fromEntries(CALL_OPTIONS.flatMap((key) => (all[key] === undefined ? [] : [[key, all[key]]])));
}

function refuseDebounced(call: string, definition: JobDefinition, why: string): void {
  if ((definition as Partial<JobDefinition> | undefined)?.debounce)
    throw ratchetError(
      'INVALID_STEP',
      call,
      'definition',
      definition.name,
      `cannot be debounced, because ${why}`,
    );
}
