/**
 * Aborts the transactions that a killed or frozen process, or a lost connection, has left open. The server keeps their
 * documents locked for a minute, even if the connection is closed, and a schedule or a key would be blocked for that long.
 * `Database.transaction` calls this class after a write conflict, and a rescue calls it for the claims of a dead node.
 * The server can only abort a whole session, so Ratchet's transactions use server sessions that the app never gets.
 */
import { createHash } from 'node:crypto';
import type { ClientSession, Db, Document, MongoClient, ServerSession, Timestamp } from 'mongodb';
import type { ClaimRef } from '../../store/queue/exchange.js';
import { at } from '../../support/input/shapes.js';
import { inOwnContext, realTime, sleep } from '../../support/timing/clock.js';
import { faultDelayMs } from '../../support/timing/retry.js';

/**
 * The server shows no name or comment of an idle transaction, but it shows the `afterClusterTime` of its read concern.
 * So Ratchet tags its own transactions with a time in 1970, which has no other effect. The seconds give the kind of
 * the transaction, and the counter is a hash of the claim for which the transaction writes.
 *
 * A long transaction belongs to a handler or a large insert, and may be idle. Only the rescue of its claim aborts it.
 */
export const TAG_SECONDS = { short: 1, long: 2 };
export type TransactionKind = keyof typeof TAG_SECONDS;
const TAG_FIELD = 'transaction.parameters.readConcern.afterClusterTime';
/** A short transaction counts as idle once it has waited this long in total for its process. */
const IDLE_MS = 2_000;
/** An idle transaction that sends no command within this time is aborted. A process on a slow network keeps sending. */
const CONFIRM_MS = 300;
const CHECK_EVERY_MS = 1_000;
/** A server session is not reused for this long, so that a late abort does not hit the session's next transaction. */
const REST_MS = 2_000;
/** These tries take at least a minute, after which the server ends a transaction by itself. */
const MAX_DISCARD_TRIES = 40;

export class AbandonedTransactions {
  #Timestamp: typeof Timestamp | undefined;
  #nextCheckAtMs = 0;
  /** The server sessions of ended transactions, oldest first. */
  readonly #resting: { readonly sinceMs: number; readonly putBack: () => void }[] = [];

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
  startSession(kind: TransactionKind, claim?: ClaimRef): ClientSession {
    // The driver gives out the server session that was put back last, so the new session gets this one.
    const [oldest] = this.#resting;
    if (oldest && realTime.monotonicMs() - oldest.sinceMs > REST_MS) this.#resting.shift()?.putBack();
    // In the context of a job, the session would count as a session of the handler.
    const session = inOwnContext(() => this.client.startSession({ causalConsistency: true }));
    // The driver's pool of server sessions is not part of its public types.
    const pool = at(session, 'sessionPool') as { release(ended: ServerSession): void };
    const release = (ended: ServerSession): void => {
      // The driver marks a session that has lost a connection, and does not report whether its rollback has arrived.
      if (ended.isDirty) void this.discard(ended);
      else this.#resting.push({ sinceMs: realTime.monotonicMs(), putBack: () => pool.release(ended) });
    };
    // The commit would otherwise inherit `timeoutMS` from the app's client.
    Object.assign(session, { sessionPool: { release }, timeoutMS: undefined });
    const tag = this.#tagOf(kind, claim);
    if (tag) session.advanceOperationTime(tag);
    return session;
  }

  /** Ends a session whose transaction may still be open, as soon as the server answers. Never rejects. */
  async discard(session: ServerSession): Promise<void> {
    // A marked session is never reused, so a late abort cannot hit another transaction.
    session.isDirty = true;
    for (let tries = 1; this.#Timestamp && tries <= MAX_DISCARD_TRIES; tries += 1) {
      if (await this.admin.command({ killSessions: [session.id] }).catch(() => undefined)) return;
      await sleep(realTime, faultDelayMs(tries), undefined, { background: true });
    }
  }

  /** Aborts the idle short transactions. Never rejects. If the server refuses the commands, the transactions end by the server's own time limit. */
  async abort(): Promise<void> {
    if (!this.#Timestamp || realTime.monotonicMs() < this.#nextCheckAtMs) return;
    this.#nextCheckAtMs = realTime.monotonicMs() + CHECK_EVERY_MS;
    try {
      const idle = new Set((await this.#findIdle()).map(progressOf));
      if (idle.size === 0) return;
      await sleep(realTime, CONFIRM_MS);
      await this.#kill((await this.#findIdle()).filter((one) => idle.has(progressOf(one))));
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
    const tags = claims.flatMap((claim) => [this.#tagOf('short', claim), this.#tagOf('long', claim)]);
    await this.find({ [TAG_FIELD]: { $in: tags } })
      .then((found) => this.#kill(found))
      .catch(() => undefined);
  }

  #tagOf(kind: TransactionKind, claim?: ClaimRef): Timestamp | undefined {
    const i = claim
      ? createHash('sha256').update(`${claim.id} ${claim.claimSeq}`).digest().readUInt32BE()
      : 0;
    return this.#Timestamp && new this.#Timestamp({ t: TAG_SECONDS[kind], i });
  }

  async #kill(operations: readonly Document[]): Promise<void> {
    const killSessions = operations.map((one) => ({ id: at(one, 'lsid', 'id') }));
    // An empty list would end all sessions of the database user.
    if (killSessions.length > 0) await this.admin.command({ killSessions });
  }

  #findIdle(): Promise<Document[]> {
    return this.find({
      active: false,
      [TAG_FIELD]: { $gte: this.#tagOf('short'), $lt: this.#tagOf('long') },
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
