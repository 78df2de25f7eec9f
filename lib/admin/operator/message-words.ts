/**
 * Words the list of an error group's messages, for the command line and the dashboard.
 * The page bundles this file for the browser, so it must import no code.
 */
import type { DeadLetterMessage } from '../../store/operations/statistics-store.js';

/** Returns the last line of the list, or undefined if the listed messages cover all `total` jobs. */
export function othersText(messages: readonly DeadLetterMessage[], total: number): string | undefined {
  const others = messages.reduce((rest, { count }) => rest - count, total);
  return others > 0
    ? `and ${others.toLocaleString('en-US')} ${others === 1 ? 'other' : 'others'}`
    : undefined;
}
