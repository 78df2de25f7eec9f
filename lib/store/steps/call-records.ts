/**
 * Describes the records of a `ctx.call`, for the worker that writes them and for the code that shows or redrives them.
 * To a store, a call is a batch of one job.
 */
import type { BatchCounts } from '../../jobs/definition/batches.js';
import { CALL_RESULT, type StepRecord } from './step-store.js';

/** The value in the record of a call. The value is never encrypted. The counts are added when the child has ended. */
export interface CallValue extends Partial<BatchCounts> {
  readonly batchId: string;
  /** The name of the child. The record of a `ctx.all` has none. */
  readonly jobName: string;
  /** Set if the child has failed. The record's `error` is then the child's error. */
  readonly attempts?:
    | { readonly executions: number; readonly failures: number; readonly crashes: number }
    | undefined;
  /** Set if the child's result is lost. The record's `error` then gives the reason. */
  readonly notKept?: true | undefined;
}

/** Returns undefined unless this is the record of a call. */
export function callValueOf({ kind, value }: Pick<StepRecord, 'kind' | 'value'>): CallValue | undefined {
  const parsed = kind === 'batch' && value ? (JSON.parse(value) as Partial<CallValue>) : undefined;
  return parsed?.jobName === undefined ? undefined : (parsed as CallValue);
}

/** Returns the name of the record that holds the result of the call with this batch. */
export const resultNameOf = (batchId: string): string => CALL_RESULT + batchId;
