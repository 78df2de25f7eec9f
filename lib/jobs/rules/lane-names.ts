/**
 * Rejects lane names with characters that an environment variable has left behind. Docker keeps the quotes of an env file,
 * and Windows line ends add "\r". Such a name is another lane, so its jobs would miss their workers and their settings.
 * Filters and actions accept any name, because stored jobs may be in such a lane.
 */
import { accept, type Input } from '../../support/input/reader.js';
import { JOB_LIMITS } from './job-rules.js';

/** The SQL function `_enqueue_lane` has the same rule. */
const STRAY_IN_NAME = /^["'\s]|\s$/;
/** Splitting `"default,mail"` leaves a quote at the end of the last name. A list that was not split still has its commas. */
const STRAY_IN_LIST = /^["'[]|["']$|,/;

/** Reads the lane of a definition, a new job or a schedule. */
export function readNewLane(input: Input): string {
  const lane = accept.text(JOB_LIMITS.laneLength)(input);
  return STRAY_IN_NAME.test(lane)
    ? input.refuse(
        'cannot start with a quote, or start or end with white space. ' +
          'If the name comes from an environment variable, remove those characters there.',
      )
    : lane;
}

/** True if a trimmed item of a list of lanes still has a part of the list's syntax. */
export function hasListSyntax(name: string): boolean {
  return STRAY_IN_LIST.test(name);
}
