/**
 * Records how the child job of a `ctx.call` has ended, and builds the result or the error that the handler gets.
 * `BatchSteps` calls this file, which does no I/O.
 *
 * A call is a batch of one job. The value of a batch's record is never encrypted, so the child's result has a record of
 * its own. Every replay reads these copies, because the child can be redriven or deleted.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { JobCanceledError, JobFailedError } from '../../errors/result-errors.js';
import { JOB_DELETED } from '../../errors/table/result-errors.js';
import { childId } from '../../jobs/definition/batches.js';
import { cancelReasonOf } from '../../jobs/values/cancel-reason.js';
import { withGaps } from '../../jobs/values/gaps.js';
import { jsonText } from '../../jobs/values/json-writer.js';
import { whyNotKept } from '../../jobs/values/result-codec.js';
import { showValue } from '../../errors/wording.js';
import type { EndedChild } from '../../jobs/handler-registry.js';
import { type CallValue, callValueOf, resultNameOf } from '../../store/steps/call-records.js';
import type { StepRecord } from '../../store/steps/step-store.js';
import { type AnswerRecord, readStored } from './step-value.js';

/**
 * Returns the final record of a call, and after a success the record of its result.
 *
 * @param job - The child, which has ended. Undefined if it is no longer stored.
 */
export function endedCall(
  open: StepRecord,
  job: EndedChild | undefined,
): [call: StepRecord, result?: StepRecord] {
  const call = callValueOf(open) as CallValue;
  const notKept = job ? whyNotKept(job.result) : JOB_DELETED;
  const ended = (end: Partial<CallValue>, error?: string): StepRecord => ({
    ...open,
    state: end.succeeded === 1 && !end.notKept ? 'succeeded' : 'failed',
    value: JSON.stringify({ ...call, total: 1, succeeded: 0, failed: 0, canceled: 0, ...NO_FACTS, ...end }),
    error,
  });
  if (job?.status === 'canceled') return [ended({ canceled: 1 }, cancelReasonOf(job.error))];
  if (job?.status === 'failed') {
    const { executions, failures, crashes, error = '' } = job;
    return [ended({ failed: 1, attempts: { executions, failures, crashes } }, error)];
  }
  if (!job || notKept !== undefined) return [ended({ succeeded: 1, notKept: true }, notKept)];
  const value = job.result === undefined ? undefined : withGaps(jsonText(job.result), job.resultGaps);
  const succeeded = ended({ succeeded: 1 });
  return [succeeded, { ...succeeded, name: resultNameOf(call.batchId), kind: 'step', tries: 0, value }];
}

/** Clears what a call has recorded before a redrive has opened it again. */
const NO_FACTS = { attempts: undefined, notKept: undefined };

/**
 * Returns what `ctx.call` resolves to, given the record of the call's result or that of the failed call.
 *
 * @throws JobFailedError, JobCanceledError or `RESULT_NOT_KEPT`. The property `step` lets a redrive find the call.
 */
export function answerOfCall(step: string, record: AnswerRecord): unknown {
  const { state, value, parsed, error } = record;
  if (state === 'succeeded') return readStored(parsed ?? value, () => `ctx.call(${showValue(step, 200)})`);
  const { batchId, jobName, attempts, notKept } = callValueOf(record) as CallValue;
  const jobId = childId(batchId, 0);
  if (attempts) throw new JobFailedError({ jobId, jobName, error: error ?? '', ...attempts }, step);
  if (!notKept) throw new JobCanceledError(jobId, jobName, error, step);
  throw Object.assign(ratchetError('RESULT_NOT_KEPT', jobId, jobName, error ?? ''), { step });
}
