/**
 * Stores the app's locks in the table `lease`, next to Ratchet's own leases. `PostgresLockStore` creates this class.
 * Fencing tokens must always increase. They come from a sequence, so a row can be deleted as soon as its lock is
 * released.
 */
import { randomBytes } from 'node:crypto';
import { Throttle } from '../../../support/logging/throttle.js';
import { toStoredName, withLeaseRetries } from '../../../store/locks/leases.js';
import type { FencedLeases } from '../../../store/locks/lock-store.js';
import { realTime } from '../../../support/timing/clock.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, quoteLiteral, type Row, storeClock } from '../sql/statements.js';
import { takeLease } from './leases.js';

/** The prefix for the names of the app's locks. None of Ratchet's own leases starts with this prefix. */
const PREFIX = 'lock:';
const NOW = storeClock('$1');
const SWEEP_EVERY_MS = 60_000;

/**
 * Takes a lease like `takeLease`, and also returns a fencing token.
 *
 * The token is generated in `returning`, after the row is locked. A token generated in `values` could be lower than the
 * token of another owner that took and released the lock while this statement was waiting.
 *
 * A failover can set the sequence back. So the statement first calls `enter_generation`, which advances the sequence
 * after a failover.
 */
const take: MakeStatement = (schema) => ({
  text: `${takeLease(schema).text}, case when ${schema}.enter_generation(0) >= 0 then nextval(${quoteLiteral(`${schema}.node_epoch`)})::text end as token`,
});

/**
 * Extends a lock that has not expired. Parameters: `$1` clock offset, `$2` name, `$3` owner, `$4` time to live in ms.
 */
const renew: MakeStatement = (schema) => ({
  text: `
update ${schema}.lease set expires_at = ${NOW} + $4::float8 * interval '1 millisecond'
 where name = $2 and node_id = $3 and expires_at > ${NOW}
returning name`,
});

/** Releases a lock that has not expired. Parameters: `$1` clock offset, `$2` name, `$3` owner. */
const release: MakeStatement = (schema) => ({
  text: `delete from ${schema}.lease where name = $2 and node_id = $3 and expires_at > ${NOW} returning name`,
});

/**
 * Deletes expired locks that were never released. If an app never reuses a key, nothing else would remove these rows.
 * `$1` is the clock offset.
 */
const sweep: MakeStatement = (schema) => ({
  text: `
delete from ${schema}.lease
 where name = any (array(select name from ${schema}.lease where name like '${PREFIX}%' and expires_at <= ${NOW}
                          limit 10000 for update skip locked))`,
});

/**
 * Implements the app's locks on Ratchet's own connection for background work (`service`), because a renewal must not
 * wait for a free connection in the app's pool.
 */
export class PostgresFencedLeases implements FencedLeases {
  readonly #sweeps = new Throttle({ clock: realTime, gapMs: SWEEP_EVERY_MS });

  constructor(private readonly session: PostgresSession) {}

  async acquire(key: string, owner: string, ttlMs: number): Promise<number | undefined> {
    if (this.#sweeps.allows()) await this.#query(sweep);
    // A lease normally stores its owner's node epoch. Here, that column gets a random number that identifies this call.
    // If the reply is lost, the retry recognizes the lease by that number. Any other call is refused, even from the
    // same owner.
    const call = String(randomBytes(8).readBigInt64BE());
    const [row] = await this.#query(take, PREFIX + toStoredName(key), ttlMs, toStoredName(owner), call);
    return row && Number(row['token']);
  }

  async renew(key: string, owner: string, ttlMs: number): Promise<boolean> {
    return (await this.#query(renew, PREFIX + toStoredName(key), toStoredName(owner), ttlMs)).length > 0;
  }

  async release(key: string, owner: string): Promise<boolean> {
    return (await this.#query(release, PREFIX + toStoredName(key), toStoredName(owner))).length > 0;
  }

  #query(make: MakeStatement, ...parameters: unknown[]): Promise<Row[]> {
    return withLeaseRetries(() => this.session.service(make, [this.session.offsetMs, ...parameters]));
  }
}
