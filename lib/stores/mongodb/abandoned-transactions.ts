/**
 * Aborts the short transactions that a killed or frozen process has left open. The server keeps their documents locked
 * for a minute, even if the connection is closed, and a schedule or a key would be blocked for that long.
 * `Database.transaction` calls this class after a write conflict. It must never abort a transaction of the app.
 */
import type { ClientSession, Document, MongoClient, Timestamp } from 'mongodb';
import { at } from '../../support/input/shapes.js';
import { realTime, sleep } from '../../support/timing/clock.js';

/**
 * The server shows no name or comment of an idle transaction, but it shows the `afterClusterTime` of its read concern.
 * So Ratchet marks its own transactions with this time in 1970, which has no other effect.
 */
const MARK = { t: 1, i: 0x5241_5443 };
/** A transaction is suspect once it has waited this long in total for its process. */
const IDLE_MS = 2_000;
/** A suspect transaction that sends no command within this time is aborted. One on a slow network keeps sending. */
const CONFIRM_MS = 300;
const CHECK_EVERY_MS = 1_000;

export class AbandonedTransactions {
  #mark: Timestamp | undefined;
  #nextCheckAtMs = 0;

  constructor(private readonly client: MongoClient) {}

  /** Takes the driver's class `Timestamp` from a reply, because the driver refuses the classes of its other copies. */
  observe(reply: Document): void {
    const time = reply['operationTime'] as Timestamp | undefined;
    this.#mark ??= time && new (time.constructor as typeof Timestamp)(MARK);
  }

  /** Starts a session whose first transaction other processes may abort. */
  startSession(): ClientSession {
    const session = this.client.startSession({ causalConsistency: true });
    if (this.#mark) session.advanceOperationTime(this.#mark);
    return session;
  }

  /** Never rejects. If the server refuses the commands, the transactions end by the server's own time limit. */
  async abort(): Promise<void> {
    if (!this.#mark || realTime.monotonicMs() < this.#nextCheckAtMs) return;
    this.#nextCheckAtMs = realTime.monotonicMs() + CHECK_EVERY_MS;
    try {
      const suspects = new Set((await this.#findSuspects()).map(progressOf));
      if (suspects.size === 0) return;
      await sleep(realTime, CONFIRM_MS);
      const abandoned = (await this.#findSuspects()).filter((one) => suspects.has(progressOf(one)));
      const killSessions = abandoned.map((one) => ({ id: at(one, 'lsid', 'id') }));
      // An empty list would end all sessions of the database user.
      if (killSessions.length > 0) await this.client.db('admin').command({ killSessions });
    } catch {
      // The caller reports the conflict that brought it here.
    }
  }

  /** Lists only the sessions of the same database user, which needs no privilege. */
  #findSuspects(): Promise<Document[]> {
    const filter = {
      active: false,
      'transaction.parameters.readConcern.afterClusterTime': this.#mark,
      'transaction.timeInactiveMicros': { $gt: IDLE_MS * 1_000 },
    };
    const stages = [{ $currentOp: { idleSessions: true } }, { $match: filter }];
    const options = { readPreference: 'primary', readConcern: { level: 'local' }, maxTimeMS: 2_000 } as const;
    return this.client.db('admin').aggregate(stages, options).toArray();
  }
}

/** Returns a string that changes with every command of the transaction. */
function progressOf(operation: Document): string {
  const activeMicros = at(operation, 'transaction', 'timeActiveMicros');
  return `${JSON.stringify(at(operation, 'lsid', 'id'))} ${String(activeMicros)}`;
}
