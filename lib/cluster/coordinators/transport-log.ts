import { loggerOf } from '../../logging/line-logger.js';
import { Throttle } from '../../logging/throttle.js';
import { realTime } from '../../timing/clock.js';

const LEAST_MS = 1_000;

/** Lines about a transport, each kind at most once a second, whatever happens to it. A logger that throws stops nothing. */
export class TransportLog {
  readonly #logger = loggerOf('RatchetCoordinator');
  readonly #lines = new Throttle({ clock: realTime, gapMs: LEAST_MS });

  log(kind: string, line: string): void {
    if (this.#lines.allows(kind)) this.#logger.log(line);
  }

  warn(kind: string, line: string): void {
    if (this.#lines.allows(kind)) this.#logger.warn(line);
  }
}
