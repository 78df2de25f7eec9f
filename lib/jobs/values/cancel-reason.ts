/**
 * Stores the reason of a cancel as the job's error text, so that every tool that shows errors shows the reason too.
 * A prefix sets the reason apart from the last error of a job that was canceled from outside.
 */

/** The prefix is stored, so it must never change. */
const PREFIX = 'Canceled by its handler: ';

export function cancelText(reason: string): string {
  return PREFIX + reason;
}

/** The error of a job that `onConflict` has canceled. The SQL of PostgreSQL's inserts contains this text too. */
export function replacedText(successorId: string): string {
  return `superseded by ${successorId}`;
}

/** The suffix sets the text apart from that of a job which `onConflict: 'replace'` has canceled. */
export function supersededText(successorId: string): string {
  return `superseded by ${successorId} (debounce)`;
}

/** Returns `superseded by <id>` if a debounced job has given way to a later job, or if `onConflict` has canceled the job. */
export function supersededReasonOf(error: string | undefined): string | undefined {
  return /^(superseded by \S+)(?: \(debounce\))?$/.exec(error ?? '')?.[1];
}

/** Returns the reason that a handler passed to `ctx.cancel`, or that of a superseded job. Any other error has no reason. */
export function cancelReasonOf(error: string | undefined): string | undefined {
  return error?.startsWith(PREFIX) ? error.slice(PREFIX.length) : supersededReasonOf(error);
}
