/** From what a caller gives as `transaction`, or the module option returns, to a place in that transaction. */
import { clientOf } from '../clients/any-client.js';
import { TransactionNotActiveError } from '../../../errors/enqueue-errors.js';
import { type LineLogger } from '../../../support/logging/line-logger.js';
import { type JobStore } from '../../../store/job-store.js';
import { AfterCommit } from './after-commit.js';
import { ClientCalls } from './client-calls.js';
import { CommitWatch } from './commit-watch.js';
import { Enlistment } from './enlistment.js';
import { type JoinedCall } from '../../../store/joined-call.js';
import { type JoinedTransaction, JoinedTransactions } from './joined-transactions.js';

export interface CallersTransactionsParts {
  readonly store: JobStore;
  readonly dataSource: object | undefined;
  readonly ambient: (() => unknown) | undefined;
  readonly logger: LineLogger;
}

export class CallersTransactions {
  readonly watch: CommitWatch;
  readonly #ambient: CallersTransactionsParts['ambient'];
  readonly #clients: ClientCalls;
  /** These three are TypeORM's way. */
  readonly #enlistment: Enlistment;
  readonly #joined: JoinedTransactions;
  readonly #afterCommit: AfterCommit;

  constructor({ store, dataSource, ambient, logger }: CallersTransactionsParts) {
    this.watch = new CommitWatch(store, logger);
    this.#ambient = ambient;
    this.#clients = new ClientCalls(store, this.watch);
    this.#joined = new JoinedTransactions((transaction) => store.enlist(transaction));
    this.#afterCommit = new AfterCommit(this.#joined);
    this.#enlistment = new Enlistment({
      dataSource,
      reaches: (transaction) => store.reachedBy(transaction),
      join: (runner) => this.#joined.of(runner, this.#afterCommit.watch(runner)),
    });
  }

  /** What the module option returns, if that is inside a transaction: outside of one such functions return the root handle. */
  ambient(): unknown {
    const handle = this.#ambient?.();
    const isInside = clientOf(handle)?.open(handle) ?? this.#enlistment.isInside(handle);
    return isInside ? handle : undefined;
  }

  /**
   * Nothing is awaited: it is the transaction of the moment of the call.
   *
   * @throws TransactionNotActiveError, TransactionReleasedError, ForeignTransactionError
   */
  join(handle: unknown): JoinedCall {
    const client = clientOf(handle);
    if (!client) return this.#ofTypeOrm(this.#enlistment.find(handle));
    const opened = client.open(handle);
    if (!opened) throw TransactionNotActiveError.root(client.name, client.wanted);
    return this.#clients.join(client, handle, opened);
  }

  /** Takes its listeners out of the app's clients. */
  close(): Promise<void> {
    this.#afterCommit.close();
    return this.watch.close();
  }

  #ofTypeOrm(joined: JoinedTransaction): JoinedCall {
    return {
      transaction: joined,
      end: joined.end,
      inTurn: (work) => this.#joined.inTurn(joined, work),
      requireOpen: async () => {
        await joined.requireOpen();
        await this.#enlistment.requireReach(joined);
      },
      afterCommit: (listener) =>
        this.#afterCommit.listen(joined.runner, () => {
          if (!joined.isUndone) listener();
        }),
      doubt: () => this.#joined.doubt(joined),
    };
  }
}
