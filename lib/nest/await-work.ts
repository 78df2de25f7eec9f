/**
 * Waits for the work that the options `retention.archive` and `spool.put` return. Ratchet gives up its own copy of the
 * jobs afterwards, so a value such as an unsubscribed Observable must not count as success.
 */
import { runLazy } from '../jobs/values/lazy-values.js';
import type { OptionSection } from '../support/input/option-section.js';

/** The warnings of `runLazy` are about handlers. Here, the option's timeout reports an Observable that stays open. */
const NO_WARNINGS = { warn: (): void => undefined };

/** Rejects if the work has failed or cannot be started. */
export async function awaitWork(
  subject: string,
  returned: unknown,
  abortedBy: { readonly signal: AbortSignal },
): Promise<void> {
  const source = { subject, log: NO_WARNINGS, abortedBy };
  const value = await runLazy(returned, source);
  // `jobs.map(save)` has one result for each job.
  for (const result of Array.isArray(value) ? (value as unknown[]) : [value]) {
    // `fetch` resolves even if the server has refused the request.
    if (Object.prototype.toString.call(result) === '[object Response]' && !(result as Response).ok)
      throw new Error(`${subject} returned a response with the HTTP status ${(result as Response).status}.`);
  }
}

/** Calling a generator function runs none of its code, so its work would count as done. */
export function refuseGenerator(section: OptionSection, option: string, given: unknown): void {
  if (Object.prototype.toString.call(given).includes('Generator'))
    section.refuse(option, 'must be a plain or async function, but it is a generator function.');
}
