/**
 * Removes a connection to a read-only server from the pool of the app's database client. If the client does not allow
 * that, a warning tells the user what to do. `client-calls.ts` and `lent-transactions.ts` call this, usually after a
 * failover.
 */
import type { ClientTransaction } from '../clients/client.js';
import { loggerOf } from '../../../support/logging/line-logger.js';
import { Throttle } from '../../../support/logging/throttle.js';
import { realTime } from '../../../support/timing/clock.js';

const WARN_EVERY_MS = 60_000;

export class ReadOnlyConnections {
  readonly #logger = loggerOf('RatchetTransaction');
  readonly #warnings = new Throttle({ clock: realTime, gapMs: WARN_EVERY_MS });

  /** Makes the pool close the connection later, without disturbing the transaction that the app is running on it. */
  discardOnRelease(clientName: string, { discardOnRelease }: ClientTransaction): void {
    if (!discardOnRelease?.()) this.warnCannotDiscard(clientName);
  }

  warnCannotDiscard(clientName: string): void {
    if (!this.#warnings.allows(clientName)) return;
    this.#logger.warn(
      `A connection of your ${clientName} is read-only, and Ratchet cannot remove it from its pool. That is ` +
        'harmless if your code began a READ ONLY transaction. If instead the primary has changed, restart the app, ' +
        'because writes on that connection fail until the pool closes it. For the future, limit the lifetime of ' +
        'connections with maxLifetimeSeconds in a pg Pool, or with max_lifetime in postgres.js.',
    );
  }
}
