/**
 * Sends a statement or a transaction with its `SetUp`, in as few round trips as possible. Both SQL clients call this file with a
 * borrowed connection. Behind a pooler, nothing stays prepared, because another app may get the session next.
 */
import type { ClientBase } from 'pg';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { preparedNameOf, type Row, type SetUp } from '../sql/statements.js';
import { destroySocket, guarded, PLAN_SETTINGS, plainRows, plainTypes } from './driver.js';
import { BEGIN, COMMIT, type Query, sendPipeline } from './pipeline.js';
import type { ServerSession } from './server-session.js';

const PLAN_ONCE: Query = {
  text: `select ${Object.entries(PLAN_SETTINGS)
    .map(([name, value]) => `set_config('${name}', '${value}', true)`)
    .join(' || ')} is null`,
};

/** Returns false if a statement can be sent as if it had no set-up. */
export function needsSetUp(session: ServerSession, setUp: SetUp | undefined): setUp is SetUp {
  return setUp !== undefined && (setUp.settings !== undefined || !session.pooled);
}

/** Returns the statements that apply a set-up to the current transaction. */
export function settingsOf({ settings, keeps }: SetUp): Query[] {
  return [...(settings ? [settings] : []), ...(keeps === 'plan' ? [PLAN_ONCE] : [])];
}

export class SetUpConnection {
  readonly #client: ClientBase;
  readonly #hasSettings: boolean;
  readonly #before: Query[];
  readonly #nameOf: typeof preparedNameOf | undefined;

  constructor(
    { client, session }: { readonly client: ClientBase; readonly session: ServerSession },
    { settings, keeps }: SetUp,
    private readonly guardMs: number,
  ) {
    const kept = session.pooled ? undefined : keeps;
    this.#client = client;
    this.#hasSettings = settings !== undefined;
    this.#before = settingsOf({ settings, keeps: kept });
    this.#nameOf = kept && preparedNameOf;
  }

  /** Sends one statement with its settings, in one round trip. */
  query(text: string, parameters: readonly unknown[]): Promise<Row[]> {
    const query = queryOf(text, parameters);
    const all = [...this.#before, query];
    return this.#send(this.#hasSettings ? [BEGIN, ...all, COMMIT] : all, query);
  }

  /** @param begin - Runs the function that begins the transaction, and may throw to stop the transaction. */
  async transaction<T>(
    work: (transaction: StoreTransaction) => Promise<T>,
    begin: (send: () => Promise<unknown>) => Promise<void>,
  ): Promise<T> {
    await begin(() => this.#send([BEGIN, ...this.#before], BEGIN));
    try {
      const result = await work({ query: (text, parameters) => this.#sendAlone(queryOf(text, parameters)) });
      await this.#sendAlone(COMMIT);
      return result;
    } catch (error) {
      // A connection whose rollback has failed may still be inside the transaction, and must not return to the app's pool.
      await this.#sendAlone({ text: 'rollback' }).catch(() => destroySocket(this.#client));
      throw error;
    }
  }

  #sendAlone(query: Query): Promise<Row[]> {
    return this.#send([query], query);
  }

  async #send(all: readonly Query[], query: Query): Promise<Row[]> {
    const reply = sendPipeline(this.#client, all, query, this.#nameOf);
    return plainRows(await guarded(this.#client, this.guardMs, reply, query.values));
  }
}

function queryOf(text: string, parameters: readonly unknown[]): Query {
  return { text, values: [...parameters], types: plainTypes };
}
