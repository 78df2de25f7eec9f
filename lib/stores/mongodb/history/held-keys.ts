/**
 * Keeps nodes of 0.4.0 from forgetting an idempotency key that its live job still holds. Such a node knows only `expiresAt`, and
 * MongoDB has no triggers. So while such a node is registered, this task moves `expiresAt` ahead before that time comes.
 */
import { mayOutlastPeriod } from '../../../store/rules/keys.js';
import type { UpkeepTask } from '../../../store/upkeep/store-upkeep.js';
import type { Database } from '../database.js';
import { keysOf, readLifetimes } from '../insert/stored-keys.js';

const EVERY_MS = 60_000;
/** Several runs in a row may fail before a key is in danger. */
const AHEAD_MS = 5 * EVERY_MS;
const CHUNK_KEYS = 1_000;

export function heldKeysTask(database: Database): UpkeepTask {
  return {
    name: 'held keys',
    everyMs: EVERY_MS,
    keepMs: EVERY_MS / 2,
    work: (signal) => extendHeldKeys(database, signal),
  };
}

async function extendHeldKeys(database: Database, signal: AbortSignal): Promise<void> {
  const findOldNode = () =>
    database.nodes.findOne({ keepsHeldKeys: { $exists: false } }, { projection: { _id: 1 } });
  if (!(await database.request('service', findOldNode))) return;
  const soon = new Date(database.now.getTime() + AHEAD_MS);
  const expiresAt = new Date(soon.getTime() + AHEAD_MS);
  const expiring = keysOf(database).find({ expiresAt: { $lte: soon } }, { batchSize: CHUNK_KEYS });
  const extendChunk = async (): Promise<boolean> => {
    const rows = (await expiring.hasNext()) ? expiring.readBufferedDocuments() : [];
    const liveUntilMs = await readLifetimes(database, rows, undefined, soon);
    const updates = rows
      .filter((row) => mayOutlastPeriod(row) && liveUntilMs(row.jobId) === Infinity)
      .map((row) => ({
        updateOne: {
          filter: { _id: row._id, expiresAt: row.expiresAt },
          update: { $set: { expiresAt, periodEndsAt: row.periodEndsAt ?? row.expiresAt } },
        },
      }));
    if (updates.length > 0) await keysOf(database).bulkWrite(updates, { ordered: false });
    return rows.length > 0;
  };
  try {
    while (!signal.aborted && (await database.request('service', extendChunk)));
  } finally {
    await expiring.close();
  }
}
