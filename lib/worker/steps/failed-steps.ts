/** Finds the failed steps and batches behind an error, for a redrive and for errors that no code has handled. */
import { propertyOf } from '../../errors/describe-error.js';

/** Returns the names of the steps that an error refers to, including the errors nested in `cause` and `errors`. */
export function failedStepsIn(error: unknown, depth = 5): string[] {
  if (error === undefined || depth === 0) return [];
  const step = propertyOf(error, 'step');
  const errors = propertyOf(error, 'errors');
  const inner = [propertyOf(error, 'cause'), ...(Array.isArray(errors) ? (errors as unknown[]) : [])];
  return [
    ...(typeof step === 'string' ? [step] : []),
    ...inner.flatMap((innerError) => failedStepsIn(innerError, depth - 1)),
  ];
}
