/**
 * Stores the reason of `ctx.cancel` as the job's error text, so that every tool that shows errors shows the reason too.
 * A prefix sets the reason apart from the last error of a job that was canceled from outside.
 */

/** The prefix is stored, so it must never change. */
const PREFIX = 'Canceled by its handler: ';

export function cancelText(reason: string): string {
  return PREFIX + reason;
}

/** Returns the reason that a handler passed to `ctx.cancel`, or undefined if `error` is any other text. */
export function cancelReasonOf(error: string | undefined): string | undefined {
  return error?.startsWith(PREFIX) ? error.slice(PREFIX.length) : undefined;
}
