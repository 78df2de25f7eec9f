/**
 * Labels and formatting for steps, shared by the command line and the dashboard page.
 * The page bundles this file for the browser, so only `import type` is allowed here.
 */
import type { BatchCounts } from '../../jobs/definition/batches.js';

/**
 * Returns the step name for an entry of a job's timeline. If the entry is a compensation, returns the name of the step
 * that it undoes.
 */
export function stepOf(name: string): string {
  return name.replace(/^@undo /, '');
}

/**
 * A job can wait for several signals and timers at once. A list of jobs shows at most this many of them for each job.
 */
export const MAX_LISTED_WAITS = 3;

/**
 * Returns the job's due time, or `undefined` if the job waits without a timer. Such a job is stored as due in the year 9999.
 */
export function dueTime<Time extends Date | string>({
  scheduledAt,
}: {
  scheduledAt: Time;
}): Time | undefined {
  return new Date(scheduledAt).getUTCFullYear() < 9999 ? scheduledAt : undefined;
}

export function countsText({ total, succeeded, failed, canceled }: BatchCounts): string {
  const others = Object.entries({ failed, canceled, remaining: total - succeeded - failed - canceled });
  const named = others.filter(([, count]) => count > 0).map(([word, count]) => `${count} ${word}`);
  return [`${succeeded} of ${total} succeeded`, ...named].join(', ');
}

/** The state to show for an entry of a timeline. A step that was undone must not look like a success. */
export function shownState({ state, undone }: { readonly state: string; readonly undone?: true }): string {
  return undone ? 'undone' : state;
}

/** Returns a short remark for a timeline entry whose name and state do not explain it fully. */
export function remarkOn({
  kind,
  error,
  value,
  failures,
  endedBy,
}: {
  readonly kind: string;
  readonly error?: string | undefined;
  readonly value?: unknown;
  readonly failures: number;
  readonly endedBy?: string;
}): string | undefined {
  if (kind === 'commit') return 'earlier steps are never undone';
  if (kind === 'undo') return error === undefined ? 'the job was canceled' : 'the job failed';
  if (kind === 'changed') return value ? 'uses the new code path' : 'uses the old code path';
  if (endedBy !== undefined) return `ended by ${endedBy}`;
  return failures > 0 ? `${failures} failed ${failures === 1 ? 'attempt' : 'attempts'}` : undefined;
}
