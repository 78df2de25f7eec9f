/** The words for steps that the command line and the dashboard's page share. The page bundles this file, so it has only `import type`. */
import type { BatchCounts } from '../../jobs/batches.js';

/** The step that a record belongs to: itself, or the one that it compensates. */
export function stepOf(name: string): string {
  return name.replace(/^@undo /, '');
}

/** Of what a job waits for, a list names so much. */
export const MOST_LISTED_WAITS = 3;

/** None for a job that waits without a timer, whose row has the year 9999. */
export function dueTime<Time extends Date | string>({
  scheduledAt,
}: {
  scheduledAt: Time;
}): Time | undefined {
  return new Date(scheduledAt).getUTCFullYear() < 9999 ? scheduledAt : undefined;
}

export function countsText({ total, succeeded, failed, canceled }: BatchCounts): string {
  const others = Object.entries({ failed, canceled, 'to go': total - succeeded - failed - canceled });
  const named = others.filter(([, count]) => count > 0).map(([word, count]) => `${count} ${word}`);
  return [`${succeeded} of ${total} succeeded`, ...named].join(', ');
}

/** The state to show for an entry of a timeline. A step that was undone must not look like a success. */
export function shownState({ state, undone }: { readonly state: string; readonly undone?: true }): string {
  return undone ? 'undone' : state;
}

/** What an entry of a timeline means, where its name and state do not say. */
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
  if (kind === 'commit') return 'nothing before this is undone';
  if (kind === 'undo') return error === undefined ? 'the job was canceled' : 'the job failed';
  if (kind === 'changed') return value ? 'takes the new way' : 'keeps to the old way';
  if (endedBy !== undefined) return `ended by ${endedBy}`;
  return failures > 0 ? `${failures} failed ${failures === 1 ? 'attempt' : 'attempts'}` : undefined;
}
