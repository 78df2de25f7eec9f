/**
 * The rows of `npm run bench:calls`. A row is named `service.method`, or `service.method:case`. The files in this folder
 * import no package, because a spec loads them without the peers. A row has these properties:
 *
 * - `size` and `unit`: The usual size, and what it counts.
 * - `given(app, size)`: Prepares the database, and returns the items for the call. By default, they are 0 to `size` - 1.
 * - `run`: An entry for each system of ../apps/. `ratchet/<case>` is an easier case, with which Ratchet is compared.
 *   An entry is the function `(app, items, size)` that is measured, or `{ given, call }` if it has its own preparation.
 *   With `worker(app)` beside them, that function prepares a second process, and both processes are measured.
 * - `goals`: Each bounds a `figure` of Ratchet with `atMost`. The bound is a multiple of the entry `of`, or of Ratchet's
 *   own figure `ofFigure`, or of the size if `isForEach` is set.
 * - `rankBy`: The figure that gives the distance, if it is not `cpu`.
 * - `covers`: Other methods that the row also measures.
 * - `isClient`: Ratchet has no worker. `moduleOptions` are further options of its module.
 * - `hasOwnPool`: The app gives Ratchet its own pool or client, which transactional handlers and steps need.
 * - `skipsWarmUp`: The row does not first run with a fifth of its usual size.
 */
import { CONTEXT } from './context.mjs';
import { ENQUEUES } from './enqueues.mjs';
import { JOB_ACTIONS } from './job-actions.mjs';
import { JOB_READS } from './job-reads.mjs';
import { LIFECYCLE } from './lifecycle.mjs';
import { LIMITS } from './limits.mjs';
import { OPERATIONS } from './operations.mjs';
import { RECURRING } from './recurring.mjs';
import { RESULTS } from './results.mjs';

export const ROWS = {
  ...ENQUEUES,
  ...RESULTS,
  ...JOB_READS,
  ...JOB_ACTIONS,
  ...RECURRING,
  ...CONTEXT,
  ...LIMITS,
  ...OPERATIONS,
  ...LIFECYCLE,
};
