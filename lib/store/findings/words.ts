/**
 * Formats durations, names, counts and errors for the texts of `explain`, `diagnose` and the command line. Text that
 * comes from users is escaped, so that it always stays on one line.
 */
import { failedStepPrefix } from '../../errors/step-errors.js';
import { counted, escapeControls, showValue } from '../../errors/wording.js';
import { redactErrorText } from '../../errors/secret-text.js';
import { TIME_UNITS } from '../../support/input/values.js';

/** `explain` and `diagnose` stop counting jobs at this number, so that their queries stay cheap. */
export const MAX_COUNTED = 1_000;
const MAX_LISTED = 5;
const MAX_LINE_LENGTH = 200;

/** Formats a duration in the largest unit that fits into it at least twice, such as `90 seconds` or `3 minutes`. */
export function roundedDuration(ms: number): string {
  const unit = TIME_UNITS.find(([, length]) => ms >= 2 * length);
  return unit ? counted(Math.round(ms / unit[1]), unit[2]) : `${Math.max(0, Math.round(ms))} ms`;
}

export const msBetween = (from: Date, to: Date): number => to.getTime() - from.getTime();

export const quoted = (name: string): string => showValue(name, MAX_LINE_LENGTH);

export function listed(names: readonly string[]): string {
  const more = names.length - MAX_LISTED;
  return names.slice(0, MAX_LISTED).map(quoted).join(', ') + (more > 0 ? ` and ${more} more` : '');
}

/** Continues a sentence whose subject is a stuck job. */
export const mayBeStuck = ({ schedule }: { readonly schedule?: string }): string =>
  schedule === undefined
    ? 'may be stuck, because it has no timeout and has shown no progress for an hour'
    : `may be stuck, because it has made schedule ${quoted(schedule)} skip at least 3 runs in a row`;

export const nodesNamed = (ids: readonly string[]): string =>
  `${ids.length === 1 ? 'node' : 'nodes'} ${listed(ids)}`;

/** Formats a number of jobs. A count that has reached `MAX_COUNTED` is shown with "at least". */
export const jobsCounted = (count: number): string =>
  `${count >= MAX_COUNTED ? 'at least ' : ''}${counted(count, 'job')}`;

/**
 * Returns the first line of a stored error. The error is redacted, because 0.4.0 stored secrets. A long line is cut
 * only between words, because the app's own `redact` would not recognize half of a secret.
 */
export function firstLine(text: string): string {
  const redacted = redactErrorText(text);
  const [line = ''] = redacted.trim().split(/[\r\n]/, 1);
  const cut = line.length > MAX_LINE_LENGTH ? `${line.slice(0, MAX_LINE_LENGTH).replace(/\S*$/, '')}…` : line;
  return escapeControls(failedStepPrefix(redacted) + cut);
}

/** Says that a node has stopped claiming these job names, because too many of their handlers hang. */
export const describeStopped = (names: readonly string[]): string =>
  `The node takes no jobs named ${listed(names)} while their hung handlers hold at least half of a lane's slots.`;
