/**
 * Writes a job filter in the words of the command line and the dashboard, which admin/operator/filter-text.ts reads.
 * A finding states its jobs once, as a filter. Its commands, buttons and links all come from here, so they select the
 * same jobs. The dashboard's page imports this file, so it must also run in a browser.
 */
import type { JobFilter } from '../../jobs/job-filter.js';
import { listItem } from '../../support/input/list-text.js';

/**
 * The conditions of a `JobFilter` that findings use.
 *
 * @inline
 */
export type FindingFilter = Pick<
  JobFilter,
  'id' | 'status' | 'held' | 'heldAt' | 'version' | 'lane' | 'node' | 'scheduled' | 'ended'
> & { readonly name?: string | readonly string[]; readonly tenant?: string };

type Time = Date | string | undefined;
type Range = { readonly from?: Time; readonly until?: Time };

/** Returns the parameters of the dashboard's job list. The filter may have been sent as JSON, so a time can be a string. */
export function filterWords({
  scheduled,
  ended,
  held,
  heldAt,
  version,
  tenant,
  ...lists
}: Omit<FindingFilter, 'scheduled' | 'ended'> & {
  readonly scheduled?: Range | undefined;
  readonly ended?: Range | undefined;
}): Record<string, string> {
  const time = (at: Time) => at && new Date(at).toISOString();
  const words = {
    tenant,
    ...Object.fromEntries(
      Object.entries(lists).map(([key, list]) => [key, list && [list].flat().map(listItem).join()]),
    ),
    held,
    heldAt,
    payloadVersion: version,
    scheduledFrom: time(scheduled?.from),
    scheduledUntil: time(scheduled?.until),
    endedFrom: time(ended?.from),
    endedUntil: time(ended?.until),
  };
  return Object.fromEntries(
    Object.entries(words).flatMap(([key, value]) => (value === undefined ? [] : [[key, String(value)]])),
  );
}

/** Returns the flags with which a command selects the jobs of the filter. */
export function filterFlags(filter: FindingFilter): string[] {
  return Object.entries(filterWords(filter)).map(
    ([key, value]) => `--${key.replace(/[A-Z]/g, '-$&').toLowerCase()}=${value}`,
  );
}
