/**
 * Runs Ratchet's calls inside the transactions of all clients except TypeORM, for `callers-transactions.ts`. These
 * clients do not announce savepoints, commits or rollbacks, so the transaction may change between any two calls. Each
 * call therefore first sets a *mark*, a unique value in a transaction-local setting, and writes only while that mark is
 * still set. The database supplies the id of the transaction, and later reports how the transaction ended.
 *
 * The statement that sets the mark is sent at the moment of the call. So it can also insert the call's job, and the
 * enqueue takes one round trip. That statement only sets the mark, and a second statement inserts the job, in these cases:
 *
 * - Nothing proves that the statement runs inside the transaction. The proofs are the transaction status that pg got with the
 *   server's last reply, and a transaction id from an earlier write.
 * - The job is not known at the moment of the call, as with an asynchronous schema, or the call has several jobs.
 * - An earlier call in the same transaction has not finished.
 * - It is not yet known that the client leads to the right database, or the client has `needsSeparateMark`.
 * - The transaction of a transactional handler or step is open in this process.
 */
import { randomBytes } from 'node:crypto';
import { isRatchetError, ratchetError } from '../../../errors/catalogue.js';
import { endedTransactionError } from '../../../errors/inactive-transaction.js';
import type { Client, ClientTransaction } from '../clients/client.js';
import { sendThrough } from '../connections/client-statements.js';
import { STATEMENT_GUARD_MS } from '../connections/driver.js';
import { SELECT_LAST_WRITER, type UncheckedTransaction } from '../callers-transaction.js';
import type { FirstInsertResult, InsertFirst } from '../insert/insert-one.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { inTime, realTime, within } from '../../../support/timing/clock.js';
import type { EngineLogger } from '../../../support/logging/engine-logger.js';
import type { CommitWatch } from './commit-watch.js';
import { KeyedMutex } from '../../../support/timing/keyed-mutex.js';
import type { JoinedCall } from '../../../store/transactions/transactions.js';
import { TransactionEnd } from '../../../store/transactions/transaction-end.js';
import type { TransactionStatements } from './transaction-statements.js';

/** How long to wait for a reply before suspecting that the client has dropped the statement. */
const REPLY_WAIT_MS = 1_000;

interface Marked {
  readonly transaction: StoreTransaction;
  readonly opened: ClientTransaction;
  /** The reply to the statement that set the mark. It has no `id` if the store does not report one. */
  readonly reply: Promise<Partial<FirstInsertResult>>;
  /** The number of Ratchet calls, such as `enqueue`, that are still running and share this mark of the transaction. */
  calls: number;
}

export class ClientCalls {
  /**
   * A mark is a unique value that identifies a transaction. Every mark is this prefix followed by a counter, so marks
   * sort by age.
   */
  readonly #prefix = randomBytes(9).toString('hex');
  #count = 0;
  /** The marks (values that identify a transaction) that running calls still use, with the oldest first. */
  readonly #inUse = new Set<Marked>();
  /**
   * The unique value (mark) that is being set to identify each transaction, until the database confirms it. This map
   * lets all calls of one `Promise.all` share a single mark.
   */
  readonly #pendingMarks = new Map<unknown, Marked>();
  readonly #idOfScope = new WeakMap<object, string | undefined>();
  readonly #checkedDatabases = new WeakSet();
  readonly #mutex = new KeyedMutex();

  constructor(
    private readonly store: TransactionStatements,
    private readonly watch: CommitWatch,
    private readonly logger: EngineLogger,
  ) {}

  /**
   * @param refuseReadOnly - Throws the error for a transaction that the app has made read-only.
   * @param job - A job that may be inserted by the statement that sets the mark.
   */
  join(
    client: Client,
    handle: unknown,
    opened: ClientTransaction,
    refuseReadOnly: () => never,
    job?: NewJob,
  ): JoinedCall<StoreTransaction> {
    if (opened.hasEscapingQueries) this.logger.warn('PRISMA_EXTENSION_ESCAPES');
    const pending = this.#pendingMarks.get(opened.key);
    const marked = pending ?? this.#mark(client, opened, job);
    marked.calls += 1;
    const { transaction } = marked;
    const end = new TransactionEnd({ owns: (other) => other === handle });
    const listeners: (() => void)[] = [];
    let inserted: FirstInsertResult['inserted'];
    let writer: string | undefined;
    const watch = (id: string): void => {
      this.watch.add(id, () => end.notify());
      const notify = (committed: boolean): void => {
        if (committed) for (const listener of listeners) listener();
      };
      this.watch.add(writer ?? id, notify, id);
    };
    const noteWriter = async (find: () => Promise<string | undefined>): Promise<void> => {
      try {
        writer ??= await find();
      } catch (error) {
        // The write is already done, so the call must not fail if the app committed before this query ran. Any other
        // error is rethrown, because it has aborted the transaction. The app's COMMIT would then roll back, and still
        // look like a success.
        if (!isRatchetError(error, 'TRANSACTION_NOT_ACTIVE')) throw error;
      }
    };
    return {
      transaction,
      end,
      serially: async (work) => {
        try {
          const reply = await marked.reply;
          const { id } = reply;
          if (!pending) ({ inserted, writer } = reply);
          const result = await this.#mutex.run(id ?? opened.key, work);
          if (id !== undefined) watch(id);
          return result;
        } finally {
          marked.calls -= 1;
          if (marked.calls === 0) this.#inUse.delete(marked);
        }
      },
      requireOpen: async () => {
        await this.#requireSameDatabase(client, marked);
        if ((await marked.reply).isMadeReadOnly) refuseReadOnly();
      },
      inserted: () => inserted,
      afterCommit: (listener) => void listeners.push(listener),
      follow: (jobId) => noteWriter(() => this.store.writerOf(transaction, jobId)),
      followWrite: () =>
        noteWriter(async () => {
          const [row] = await transaction.query(SELECT_LAST_WRITER, [transaction.mark]);
          return row?.['id'] as string | undefined;
        }),
    };
  }

  #mark({ name, defersWrites }: Client, opened: ClientTransaction, job: NewJob | undefined): Marked {
    const mark = this.#prefix + (this.#count++).toString(16).padStart(12, '0');
    const [oldest] = this.#inUse;
    let known: string | undefined;
    const isUnchecked = !this.#checkedDatabases.has(opened.database);
    const transaction: UncheckedTransaction = {
      mark,
      defersWrites,
      isUnchecked,
      unreported: { spentMarks: [this.#prefix, oldest?.transaction.mark ?? mark] },
      onReadOnly: () => {
        // The pool closes the connection later, so that the app's transaction on it is not disturbed.
        if (!opened.discardOnRelease?.()) this.logger.warn('CONNECTION_READ_ONLY', { client: name });
      },
      query: (text, parameters) => {
        const reply = sendThrough(opened, text, parameters);
        return opened.dropsLateStatements ? this.#unlessDropped(reply, known) : reply;
      },
    };
    const mayInsert = job !== undefined && !isUnchecked && !opened.needsSeparateMark;
    const sent: Marked['reply'] =
      (mayInsert ? this.#insertFirst(opened, transaction, job) : undefined) ?? this.store.enlist(transaction);
    const reply = sent
      .then((result) => {
        known = result.id;
        this.#requireSameTransaction(opened, known);
        if (known !== undefined && opened.onEnd) this.watch.observe(known, opened.onEnd);
        return result;
      })
      .finally(() => this.#pendingMarks.delete(opened.key));
    const marked = { transaction, opened, reply, calls: 0 };
    this.#inUse.add(marked);
    this.#pendingMarks.set(opened.key, marked);
    return marked;
  }

  #insertFirst(
    opened: ClientTransaction,
    transaction: StoreTransaction,
    job: NewJob,
  ): ReturnType<InsertFirst> {
    const busyMarks: string[] = [];
    for (const other of this.#inUse)
      if (other.opened.database === opened.database) busyMarks.push(other.transaction.mark ?? '');
    return this.store.insertFirst({
      job,
      busyMarks,
      expectedId: opened.scope && this.#idOfScope.get(opened.scope),
      transaction: {
        ...transaction,
        query: (text, parameters) =>
          sendThrough(opened, text, parameters, { isPooled: this.store.isPooled() }),
      },
    });
  }

  /**
   * Waits for a reply from a client that may drop a statement silently, and rejects soon after the transaction has
   * ended. If the `id` of the transaction is not known yet, its end cannot be detected, so a fixed timeout is used
   * instead.
   */
  async #unlessDropped<T>(reply: Promise<T>, id: string | undefined): Promise<T> {
    if (await within(realTime, REPLY_WAIT_MS, reply)) return reply;
    if (id !== undefined) await Promise.race([reply, new Promise((resolve) => this.watch.add(id, resolve))]);
    return inTime(realTime, id === undefined ? STATEMENT_GUARD_MS : REPLY_WAIT_MS, reply, () =>
      endedTransactionError(),
    );
  }

  /**
   * @throws `TRANSACTION_NOT_ACTIVE` if the app's transaction object had a different id in an earlier call. That means
   * that the original transaction has ended, and its connection is being reused.
   */
  #requireSameTransaction({ scope }: ClientTransaction, id: string | undefined): void {
    if (!scope) return;
    if ((this.#idOfScope.get(scope) ?? id) !== id) throw endedTransactionError();
    this.#idOfScope.set(scope, id);
  }

  async #requireSameDatabase({ name }: Client, { opened, transaction }: Marked): Promise<void> {
    if (this.#checkedDatabases.has(opened.database)) return;
    if (!(await this.store.reachedBy(transaction)))
      throw ratchetError('FOREIGN_TRANSACTION', `database of that ${name}`);
    this.#checkedDatabases.add(opened.database);
  }
}
