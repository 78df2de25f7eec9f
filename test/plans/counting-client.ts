/** A client for the specs that bound the rows which a call reads. The server counts those rows only within a transaction. */
import type { StoreTransaction } from '../../lib/store/transactions/sql-transaction.js';
import { settingsOf } from '../../lib/stores/postgres/connections/set-ups.js';
import type { SetUp, SqlClient } from '../../lib/stores/postgres/sql/statements.js';

/** Sends everything in the open transaction `inside`, with the planner settings that a real client would use. */
export function clientInside(inside: StoreTransaction): SqlClient {
  async function apply(setUp: SetUp = {}): Promise<void> {
    await inside.query('reset all', []);
    for (const { text, values = [] } of settingsOf(setUp)) await inside.query(text, values);
  }
  return {
    query: ({ text }, parameters = [], setUp) => apply(setUp).then(() => inside.query(text, parameters)),
    transaction: (work, options) => apply(options?.setUp).then(() => work(inside)),
    close: () => Promise.resolve(),
  };
}
