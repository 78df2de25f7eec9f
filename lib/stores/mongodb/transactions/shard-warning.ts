/**
 * Warns that a job can start before another shard has committed the same transaction. `MongoJobRecords` calls this file.
 * A worker cannot wait for that commit itself. Only a read of the written documents waits, and Ratchet knows neither
 * those documents nor their shards.
 */
import type { MongoClient } from 'mongodb';
import { loggerOf, neverThrowing } from '../../../support/logging/line-logger.js';

/** The members of a group share one client, and so one warning. */
const warnedClients = new WeakSet<MongoClient>();

export function warnOfLateShards(client: MongoClient, jobName: string): void {
  if (warnedClients.has(client)) return;
  warnedClients.add(client);
  const warning =
    `Job "${jobName}" was enqueued in a transaction on a sharded cluster. Shards do not commit at the same instant, so ` +
    'such a job can start before a plain read shows the data of that transaction. In your handlers, read that data with ' +
    "{ session: ctx.transaction } and transactional: true, or with { readConcern: 'snapshot' }. If you already do, " +
    'no action is needed. This warning is logged once.';
  neverThrowing(() => loggerOf('RatchetStore').warn(warning))();
}
