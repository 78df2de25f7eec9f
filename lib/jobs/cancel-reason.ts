/**
 * Stores the reason of a cancel as the job's error text, so that every tool that shows errors shows the reason too.
 * A prefix sets the reason apart from the last error of a job that was canceled from outside.
 */

/** The prefix is stored, so it must never change. */
const PREFIX = 'Canceled by its handler: ';

export function cancelText(reason: string): string {
  return PREFIX + reason;
}

/** The SQL functions that replace a job write the same text. */
export function supersededText(successorId: string): string {
  return `superseded by ${successorId}`;
}

export function isSupersededText(error: string | undefined): boolean {
  return /^superseded by [\da-f-]{36}$/.test(error ?? '');
}

/** Returns the reason that a handler passed to `ctx.cancel`, or `superseded by <id>`. Any other error has no reason. */
export function cancelReasonOf(error: string | undefined): string | undefined {
  if (isSupersededText(error)) return error;
  return error?.startsWith(PREFIX) ? error.slice(PREFIX.length) : undefined;
}
