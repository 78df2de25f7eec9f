/** The app's locks, as rows among the engine's leases. Their tokens come from a sequence, so no row has to outlive its lock. */
import { createHash, randomBytes } from 'node:crypto';
import { Throttle } from '../../../support/logging/throttle.js';
import type { FencedLeases } from '../../../store/lock-store.js';
import { realTime } from '../../../support/timing/clock.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, quoteLiteral, type Row, storeClock } from '../sql.js';
import { retriedLease, takeLease } from './leases.js';

/** No lease of the engine's begins so. */
const PREFIX = 'lock:';
const NOW = storeClock('$1');
const SWEEP_EVERY_MS = 60_000;

/**
 * As `takeLease`. The token is drawn in `returning`, when the row is ours. Drawn in `values`, it could be older than that of
 * somebody who took and released the key while this statement waited. A failover can set the sequence back, so the statement first
 * enters the database's generation, which raises it.
 */
const take: MakeStatement = (schema) => ({
  text: `${takeLease(schema).text}, case when ${schema}.enter_generation(0) >= 0 then nextval(${quoteLiteral(`${schema}.node_epoch`)})::text end as token`,
});

/** `$1` offset, name, owner, ttl in ms. */
const renew: MakeStatement = (schema) => ({
  text: `
update ${schema}.lease set expires_at = ${NOW} + $4::float8 * interval '1 millisecond'
 where name = $2 and node_id = $3 and expires_at > ${NOW}
returning name`,
});

/** `$1` offset, name, owner. */
const release: MakeStatement = (schema) => ({
  text: `delete from ${schema}.lease where name = $2 and node_id = $3 and expires_at > ${NOW} returning name`,
});

/** `$1` offset. Locks that were never released: an app may use each key only once. */
const sweep: MakeStatement = (schema) => ({
  text: `
delete from ${schema}.lease
 where name = any (array(select name from ${schema}.lease where name like '${PREFIX}%' and expires_at <= ${NOW}
                          limit 10000 for update skip locked))`,
});

/** On the service connection: a renewal must not wait for a place in the app's pool. */
export class PostgresFencedLeases implements FencedLeases {
  readonly #sweeps = new Throttle({ clock: realTime, gapMs: SWEEP_EVERY_MS });

  constructor(private readonly session: PostgresSession) {}

  async acquire(key: string, owner: string, ttlMs: number): Promise<number | undefined> {
    if (this.#sweeps.allows()) await this.#ask(sweep);
    // In the place of an epoch. After a lost reply this call finds its own lease; another call of the same owner does not.
    const call = String(randomBytes(8).readBigInt64BE());
    const [row] = await this.#ask(take, PREFIX + stored(key), ttlMs, stored(owner), call);
    return row && Number(row['token']);
  }

  async renew(key: string, owner: string, ttlMs: number): Promise<boolean> {
    return (await this.#ask(renew, PREFIX + stored(key), stored(owner), ttlMs)).length > 0;
  }

  async release(key: string, owner: string): Promise<boolean> {
    return (await this.#ask(release, PREFIX + stored(key), stored(owner))).length > 0;
  }

  #ask(make: MakeStatement, ...parameters: unknown[]): Promise<Row[]> {
    return retriedLease(() => this.session.service(make, [this.session.offsetMs, ...parameters]));
  }
}

/** Short ASCII stays readable. Anything else is `#` and a hash, which fits into the index and into every encoding. */
function stored(text: string): string {
  return /^(?!#)[ -~]{1,500}$/.test(text)
    ? text
    : `#${createHash('sha256').update(text, 'utf16le').digest('hex')}`;
}
