/** The pieces of sentences. What users wrote stays on one line. */
import { counted, escapeControls, showValue } from '../../errors/wording.js';
import { TIME_UNITS } from '../../support/input/values.js';
import { redactErrorText } from '../../support/logging/redact-error.js';

/** Where counts of jobs stop. */
export const MOST_COUNTED = 1_000;
const MOST_LISTED = 5;
const LINE_LENGTH = 200;

/** In the largest unit of which there are two. */
export function span(ms: number): string {
  const unit = TIME_UNITS.find(([, length]) => ms >= 2 * length);
  return unit ? counted(Math.round(ms / unit[1]), unit[2]) : `${Math.max(0, Math.round(ms))} ms`;
}

export const msBetween = (from: Date, to: Date): number => to.getTime() - from.getTime();

export const errorOf = ({ error }: { readonly error?: string | undefined }): string =>
  error ? ` (${firstLine(error)})` : '';

export const quoted = (name: string): string => showValue(name, LINE_LENGTH);

export function listed(names: readonly string[]): string {
  const more = names.length - MOST_LISTED;
  return names.slice(0, MOST_LISTED).map(quoted).join(', ') + (more > 0 ? ` and ${more} more` : '');
}

export const nodesNamed = (ids: readonly string[]): string =>
  `${ids.length === 1 ? 'node' : 'nodes'} ${listed(ids)}`;

/** Of a count that stops at {@link MOST_COUNTED}. */
export const jobsCounted = (count: number): string =>
  `${count >= MOST_COUNTED ? 'at least ' : ''}${counted(count, 'job')}`;

/** Without secrets, since sentences get logged. Cut between words only: the app's own `redact` would not know half a secret. */
export function firstLine(text: string): string {
  const [line = ''] = redactErrorText(text)
    .trim()
    .split(/[\r\n]/, 1);
  return escapeControls(
    line.length > LINE_LENGTH ? `${line.slice(0, LINE_LENGTH).replace(/\S*$/, '')}…` : line,
  );
}
