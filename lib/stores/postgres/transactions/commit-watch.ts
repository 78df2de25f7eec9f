/**
 * Learns whether the app's transactions have committed or rolled back. If the client shows the commit, no query is
 * needed. Otherwise this file polls the database, with one query for all open transactions. `client-calls.ts` uses this
 * to wake workers after a commit. The result is only a hint, and correctness must not depend on it. Without the hint, a
 * worker finds the job at its next poll.
 */
import type { ClientTransaction } from '../clients/client.js';
import type { EngineLogger } from '../../../support/logging/engine-logger.js';
import { Alarm, type Clock, inOwnContext, realTime, within } from '../../../support/timing/clock.js';
import type { TransactionStatements } from './transaction-statements.js';

/**
 * The delay between a write and the first check. The delay doubles after each check that finds a transaction still
 * open, up to `MAX_DELAY_MS`. If the client reports the end, only the longest delay is used, in case the connection is
 * lost.
 */
const FIRST_DELAY_MS = 50;
const MAX_DELAY_MS = 1_000;

interface Watched {
  readonly listeners: ((committed: boolean) => void)[];
  /** The id of the whole transaction. It differs from the watched id if that id belongs to a savepoint. */
  readonly transactionId: string;
  /** The ids of the watched savepoints of this transaction. */
  readonly savepoints: string[];
  /** Only set while the client is expected to report the end. */
  stopListening?: (() => void) | undefined;
}

export class CommitWatch {
  readonly #open = new Map<string, Watched>();
  readonly #alarm: Alarm;
  #lastWriteMs = 0;
  #checking: Promise<void> | undefined;
  #checkAgain = false;
  #closed = false;

  constructor(
    private readonly store: Pick<TransactionStatements, 'transactionEnds'>,
    private readonly logger: EngineLogger,
    private readonly clock: Clock = realTime,
  ) {
    this.#alarm = new Alarm(clock, { background: true });
  }

  /**
   * Listens for the end of a transaction on its client. Call this directly after the reply to a statement in that
   * transaction, because a later COMMIT on the same connection may belong to another transaction.
   */
  observe(id: string, onEnd: NonNullable<ClientTransaction['onEnd']>): void {
    if (this.#closed || this.#open.has(id)) return;
    const watched = this.#watch(id, id);
    watched.stopListening = onEnd((isWhole) => {
      watched.stopListening = undefined;
      if (!isWhole) {
        this.#lastWriteMs = this.clock.monotonicMs();
        return this.checkNow();
      }
      inOwnContext(() => {
        for (const each of [id, ...watched.savepoints]) this.#end(each, true);
      });
      if (this.#open.size === 0) this.#alarm.clear();
    });
    this.#alarm.setIfSooner(MAX_DELAY_MS, this.checkNow);
  }

  /** Calls `listener` when the transaction or savepoint with this id has ended. The listener must not throw. */
  add(id: string, listener: (committed: boolean) => void, transactionId = id): void {
    if (this.#closed) return;
    const watched = this.#open.get(id) ?? this.#watch(id, transactionId);
    watched.listeners.push(listener);
    if (this.#isObserved(watched)) return;
    this.#lastWriteMs = this.clock.monotonicMs();
    this.#alarm.setIfSooner(FIRST_DELAY_MS, this.checkNow);
  }

  /**
   * Checks now, because a transaction may have ended. If a check is already running, another check follows, because the
   * running one may have missed the end.
   */
  readonly checkNow = (): void => {
    if (this.#open.size === 0) return;
    this.#checkAgain = true;
    this.#checking ??= inOwnContext(() => this.#checkWhileRequested());
  };

  /** Checks one last time and stops. A script that commits and then closes the app must still wake the workers. */
  async close(): Promise<void> {
    this.#closed = true;
    this.checkNow();
    if (this.#checking) await within(this.clock, MAX_DELAY_MS, this.#checking);
    this.#alarm.clear();
    for (const { stopListening } of this.#open.values()) stopListening?.();
    this.#open.clear();
  }

  #watch(id: string, transactionId: string): Watched {
    const watched = { listeners: [], transactionId, savepoints: [] };
    this.#open.set(id, watched);
    if (id !== transactionId) this.#open.get(transactionId)?.savepoints.push(id);
    return watched;
  }

  #isObserved({ transactionId }: Watched): boolean {
    return this.#open.get(transactionId)?.stopListening !== undefined;
  }

  #end(id: string, committed: boolean): void {
    const watched = this.#open.get(id);
    this.#open.delete(id);
    watched?.stopListening?.();
    for (const listener of watched?.listeners ?? []) listener(committed);
  }

  async #checkWhileRequested(): Promise<void> {
    while (this.#checkAgain && this.#open.size > 0) {
      this.#checkAgain = false;
      await this.#check();
    }
    this.#checking = undefined;
    if (this.#open.size === 0) return this.#alarm.clear();
    const areAllObserved = [...this.#open.values()].every((watched) => this.#isObserved(watched));
    const quietMs = areAllObserved ? MAX_DELAY_MS : this.clock.monotonicMs() - this.#lastWriteMs;
    this.#alarm.setIfSooner(Math.min(Math.max(quietMs, FIRST_DELAY_MS), MAX_DELAY_MS), this.checkNow);
  }

  async #check(): Promise<void> {
    try {
      for (const { id, committed } of await this.store.transactionEnds([...this.#open.keys()]))
        this.#end(id, committed);
      this.logger.resolved('COMMITS_NOT_CHECKED');
    } catch (error) {
      if (!this.#closed) this.logger.warn('COMMITS_NOT_CHECKED', { error });
    }
  }
}
