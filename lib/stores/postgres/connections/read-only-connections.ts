/** Gets rid of a connection of the app's own client that leads to a read-only server, or says how to do that. */
import type { ClientTransaction } from '../clients/client.js';
import { loggerOf } from '../../../support/logging/line-logger.js';
import { Throttle } from '../../../support/logging/throttle.js';
import { realTime } from '../../../support/timing/clock.js';

const WARN_EVERY_MS = 60_000;

export class ReadOnlyConnections {
  readonly #logger = loggerOf('RatchetTransaction');
  readonly #warnings = new Throttle({ clock: realTime, gapMs: WARN_EVERY_MS });

  /** For a transaction of a caller, which must go on undisturbed. */
  discardOnRelease(clientName: string, { discardOnRelease }: ClientTransaction): void {
    if (!discardOnRelease?.()) this.warnOfKept(clientName);
  }

  warnOfKept(clientName: string): void {
    if (!this.#warnings.allows(clientName)) return;
    this.#logger.warn(
      `A connection of your ${clientName} is read-only, and Ratchet cannot remove it from its pool. If the primary has changed, ` +
        'writes on that connection fail until the pool closes it. Restart the app now, and limit the lifetime of connections: ' +
        'maxLifetimeSeconds in a pool of pg, or max_lifetime in postgres.js.',
    );
  }
}
