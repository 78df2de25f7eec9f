/**
 * Calls into transactions of clients that do not tell of their savepoints and ends beforehand: all but TypeORM.
 *
 * So nothing is known from one call to the next. Each marks the transaction at once, and writes only where that mark still stands;
 * the database says which transaction it is, and later how that has ended.
 */
import { randomBytes } from 'node:crypto';
import type { Client, ClientTransaction } from '../clients/client.js';
import { ForeignTransactionError, TransactionNotActiveError } from '../../../errors/enqueue-errors.js';
import { sendThrough } from '../connections/client-statements.js';
import { STATEMENT_GUARD_MS } from '../connections/driver.js';
import { ReadOnlyConnections } from '../connections/read-only-connections.js';
import type { JobStore } from '../../../store/job-store.js';
import type { StoreTransaction } from '../../../store/sql-transaction.js';
import { inTime, realTime, within } from '../../../support/timing/clock.js';
import type { CommitWatch } from './commit-watch.js';
import { Turns } from '../../../support/timing/turns.js';
import type { JoinedCall } from '../../../store/transactions.js';
import { TransactionEnd } from '../../../store/transaction-end.js';

/** An answer that is on its way has arrived by then. */
const PATIENCE_MS = 1_000;

interface Marked {
  readonly transaction: StoreTransaction;
  readonly opened: ClientTransaction;
  /** Of the whole transaction; undefined where the store does not tell. */
  readonly id: Promise<string | undefined>;
  /** Those that rely on it. */
  calls: number;
}

export class ClientCalls {
  /** Marks begin with it, and sort by age. */
  readonly #prefix = randomBytes(9).toString('hex');
  #count = 0;
  /** Oldest first. */
  readonly #inUse = new Set<Marked>();
  /** By key, until the answer: the calls of one `Promise.all` share a mark. */
  readonly #onItsWay = new Map<unknown, Marked>();
  readonly #idOfScope = new WeakMap<object, string | undefined>();
  readonly #reaching = new WeakSet();
  readonly #turns = new Turns();
  readonly #readOnly = new ReadOnlyConnections();

  constructor(
    private readonly store: JobStore,
    private readonly watch: CommitWatch,
  ) {}

  join(client: Client, handle: unknown, opened: ClientTransaction): JoinedCall<StoreTransaction> {
    const marked = this.#onItsWay.get(opened.key) ?? this.#mark(client, opened);
    marked.calls += 1;
    const { transaction } = marked;
    const end = new TransactionEnd({ owns: (other) => other === handle });
    const listeners: (() => void)[] = [];
    let writer: string | undefined;
    const watch = (id: string): void => {
      this.watch.add(id, () => end.tell(), marked.opened.onEnd);
      this.watch.add(writer ?? id, (committed) => {
        if (committed) for (const listener of listeners) listener();
      });
    };
    return {
      transaction,
      end,
      inTurn: async (work) => {
        try {
          const id = await marked.id;
          const result = await this.#turns.run(id ?? opened.key, work);
          if (id !== undefined) watch(id);
          return result;
        } finally {
          marked.calls -= 1;
          if (marked.calls === 0) this.#inUse.delete(marked);
        }
      },
      requireOpen: () => this.#requireReach(client, marked),
      afterCommit: (listener) => void listeners.push(listener),
      follow: async (jobId) => {
        try {
          writer = await this.store.writerOf(transaction, jobId);
        } catch (error) {
          // The job is written: a commit that has overtaken this question must not make the call fail. Any other fault has
          // aborted the transaction, whose COMMIT would then roll back and look like a success.
          if (!(error instanceof TransactionNotActiveError)) throw error;
        }
      },
    };
  }

  #mark({ name, defersWrites }: Client, opened: ClientTransaction): Marked {
    const mark = this.#prefix + (this.#count++).toString(16).padStart(12, '0');
    const [oldest] = this.#inUse;
    let known: string | undefined;
    const transaction: StoreTransaction = {
      mark,
      defersWrites,
      unheard: { spentMarks: [this.#prefix, oldest?.transaction.mark ?? mark] },
      onReadOnly: () => this.#readOnly.discardOnRelease(name, opened),
      query: (text, parameters) => {
        const reply = sendThrough(opened, text, parameters);
        return opened.dropsLate ? this.#unlessDropped(reply, known) : reply;
      },
    };
    const id = this.#enlist(opened, transaction)
      .then((told) => (known = told))
      .finally(() => this.#onItsWay.delete(opened.key));
    const marked = { transaction, opened, id, calls: 0 };
    this.#inUse.add(marked);
    this.#onItsWay.set(opened.key, marked);
    return marked;
  }

  /** Gives up on an answer once its transaction is over. Before that has an id only a mark is sent, and only time can tell. */
  async #unlessDropped<T>(reply: Promise<T>, id: string | undefined): Promise<T> {
    if (await within(realTime, PATIENCE_MS, reply)) return reply;
    if (id !== undefined) await Promise.race([reply, new Promise((resolve) => this.watch.add(id, resolve))]);
    return inTime(realTime, id === undefined ? STATEMENT_GUARD_MS : PATIENCE_MS, reply, () =>
      TransactionNotActiveError.ended(),
    );
  }

  /** @throws TransactionNotActiveError when the handle was in another transaction before: its connection has moved on. */
  async #enlist({ scope }: ClientTransaction, transaction: StoreTransaction): Promise<string | undefined> {
    const { id } = await this.store.enlist(transaction);
    if (!scope) return id;
    if ((this.#idOfScope.get(scope) ?? id) !== id) throw TransactionNotActiveError.ended();
    this.#idOfScope.set(scope, id);
    return id;
  }

  async #requireReach({ name }: Client, { opened, transaction }: Marked): Promise<void> {
    if (this.#reaching.has(opened.database)) return;
    if (!(await this.store.reachedBy(transaction)))
      throw new ForeignTransactionError(`database of that ${name}`);
    this.#reaching.add(opened.database);
  }
}
