/**
 * Aborts the transactions that a killed or frozen process has left open. The server keeps their documents locked
 * for a minute, even if the connection is closed, and a schedule or a key would be blocked for that long.
 * `Database.transaction` calls this class after a write conflict, and a rescue calls it for the claims of a dead node.
 * It must never abort a transaction that the app has started.
 */
import { createHash } from 'node:crypto';
import type { ClientSession, Db, Document, MongoClient, Timestamp } from 'mongodb';
import type { ClaimRef } from '../../store/exchange.js';
import { at } from '../../support/input/shapes.js';
import { inOwnContext, realTime, sleep } from '../../support/timing/clock.js';

/**
 * The server shows no name or comment of an idle transaction, but it shows the `afterClusterTime` of its read concern.
 * So Ratchet marks its own transactions with a time in 1970, which has no other effect. Its seconds give the kind of
 * the transaction, and its counter is a hash of the claim for which the transaction writes.
 */
export const MARK_SECONDS = { short: 1, handler: 2 };
type Kind = keyof typeof MARK_SECONDS;
const MARK_FIELD = 'transaction.parameters.readConcern.afterClusterTime';
/** A transaction is suspect once it has waited this long in total for its process. */
const IDLE_MS = 2_000;
/** A suspect transaction that sends no command within this time is aborted. One on a slow network keeps sending. */
const CONFIRM_MS = 300;
const CHECK_EVERY_MS = 1_000;

export class AbandonedTransactions {
  #Timestamp: typeof Timestamp | undefined;
  #nextCheckAtMs = 0;

  constructor(
    private readonly client: MongoClient,
    private readonly admin: Db,
  ) {}

  /** Takes the driver's class `Timestamp` from a reply, because the driver refuses the classes of its other copies. */
  observe(reply: Document): void {
    const time = reply['operationTime'] as Timestamp | undefined;
    this.#Timestamp ??= time?.constructor as typeof Timestamp | undefined;
  }

  /** Starts a session whose first transaction other processes may abort. */
  startSession(kind: Kind, claim?: ClaimRef): ClientSession {
    // In the context of a job, the session would count as a session of the handler.
    const session = inOwnContext(() => this.client.startSession({ causalConsistency: true }));
    // The commit would inherit this option from the app's client.
    Object.assign(session, { timeoutMS: undefined });
    const mark = this.#markOf(kind, claim);
    if (mark) session.advanceOperationTime(mark);
    return session;
  }

  /** Never rejects. If the server refuses the commands, the transactions end by the server's own time limit. */
  async abort(): Promise<void> {
    if (!this.#Timestamp || realTime.monotonicMs() < this.#nextCheckAtMs) return;
    this.#nextCheckAtMs = realTime.monotonicMs() + CHECK_EVERY_MS;
    try {
      const suspects = new Set((await this.#findSuspects()).map(progressOf));
      if (suspects.size === 0) return;
      await sleep(realTime, CONFIRM_MS);
      await this.#kill((await this.#findSuspects()).filter((one) => suspects.has(progressOf(one))));
    } catch {
      // The caller reports the conflict that brought it here.
    }
  }

  /**
   * Aborts the transactions of these claims: those of their handlers and steps, and the inserts of their children. Never
   * rejects, because the server's own time limit ends the transactions too.
   */
  async abortOfClaims(claims: readonly ClaimRef[]): Promise<void> {
    if (!this.#Timestamp || claims.length === 0) return;
    const marks = claims.flatMap((claim) => [this.#markOf('short', claim), this.#markOf('handler', claim)]);
    await this.find({ [MARK_FIELD]: { $in: marks } })
      .then((found) => this.#kill(found))
      .catch(() => undefined);
  }

  #markOf(kind: Kind, claim?: ClaimRef): Timestamp | undefined {
    const i = claim
      ? createHash('sha256').update(`${claim.id} ${claim.claimSeq}`).digest().readUInt32BE()
      : 0;
    return this.#Timestamp && new this.#Timestamp({ t: MARK_SECONDS[kind], i });
  }

  async #kill(operations: readonly Document[]): Promise<void> {
    const killSessions = operations.map((one) => ({ id: at(one, 'lsid', 'id') }));
    // An empty list would end all sessions of the database user.
    if (killSessions.length > 0) await this.admin.command({ killSessions });
  }

  #findSuspects(): Promise<Document[]> {
    return this.find({
      active: false,
      [MARK_FIELD]: { $gte: this.#markOf('short'), $lt: this.#markOf('handler') },
      'transaction.timeInactiveMicros': { $gt: IDLE_MS * 1_000 },
    });
  }

  /** Lists only the sessions of the same database user, which needs no privilege. */
  find(filter: Document): Promise<Document[]> {
    const stages = [{ $currentOp: { idleSessions: true } }, { $match: filter }];
    const options = { readConcern: { level: 'local' }, maxTimeMS: 2_000 } as const;
    return this.admin.aggregate(stages, options).toArray();
  }
}

/** Returns a string that changes with every command of the transaction. */
function progressOf(operation: Document): string {
  const activeMicros = at(operation, 'transaction', 'timeActiveMicros');
  return `${JSON.stringify(at(operation, 'lsid', 'id'))} ${String(activeMicros)}`;
}
