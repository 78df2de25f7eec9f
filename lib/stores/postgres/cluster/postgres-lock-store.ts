/** Implements `LockStore` for PostgreSQL. postgres-store.ts creates this class. The SQL is in leases.ts. */
import { withLeaseRetries } from '../../../store/locks/leases.js';
import type { NodeRef } from '../../../store/nodes/membership.js';
import { type FencedLeases, LockStore } from '../../../store/locks/lock-store.js';
import { PostgresFencedLeases } from './fenced-leases.js';
import { releaseLease, renewLease, takeLease } from './leases.js';
import type { PostgresSession } from '../session.js';
import type { MakeStatement } from '../sql/statements.js';

/**
 * Stores leases (locks that expire) in the table `lease`. This class uses the job store's clock, and its connection for
 * background work. The job store opens and closes that connection.
 */
export class PostgresLockStore extends LockStore {
  readonly #session: PostgresSession;

  constructor(session: PostgresSession) {
    super();
    this.#session = session;
  }

  override tryLock(name: string, ttlMs: number, node: NodeRef): Promise<boolean> {
    return this.#runLeaseStatement(takeLease, this.#parameters(name, ttlMs, node));
  }

  override renew(name: string, ttlMs: number, node: NodeRef): Promise<boolean> {
    return this.#runLeaseStatement(renewLease, this.#parameters(name, ttlMs, node));
  }

  override async release(name: string, node: NodeRef): Promise<void> {
    await this.#runLeaseStatement(releaseLease, [name, node.id, node.epoch]);
  }

  override fencedLeases(): FencedLeases {
    return new PostgresFencedLeases(this.#session);
  }

  /**
   * Runs a lease statement with retries. Returns true if the statement returned a row, which means that the lease was
   * taken or renewed.
   */
  async #runLeaseStatement(make: MakeStatement, parameters: unknown[]): Promise<boolean> {
    return (await withLeaseRetries(() => this.#session.service(make, parameters))).length > 0;
  }

  #parameters(name: string, ttlMs: number, node: NodeRef): unknown[] {
    return [this.#session.offsetMs, name, ttlMs, node.id, node.epoch];
  }
}
