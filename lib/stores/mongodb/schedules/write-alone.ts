/**
 * Changes one schedule with a single command, which is atomic without a transaction. `MongoSchedules` tries this first.
 * The command only matches if the change does not depend on the stored document. If it does not match, or a transaction
 * holds the document, nothing is written, and the transaction of write-schedules.ts decides the outcome.
 */
import type { ScheduleMark, ScheduleWrite } from '../../../store/schedules/schedule-store.js';
import type { Database } from '../database.js';
import { CODE, codeOf } from '../faults.js';
import { defined } from '../../../support/collections/defined.js';
import { at } from '../../../support/input/shapes.js';
import { LOCK_WAIT_MS } from '../jobs/change-jobs.js';
import { IS_AWAKE } from './dormant-document.js';
import { type ScheduleDocument, schedulesOf, scheduleUpdate } from './schedule-documents.js';
import {
  freshFields,
  hasDates,
  markableOf,
  markedFields,
  readKeyHolders,
  writtenFields,
} from './write-schedules.js';

const SHORT_WAIT = { maxTimeMS: LOCK_WAIT_MS };

/** Returns the written document, or `undefined` if nothing was written. */
export async function writeAlone(
  database: Database,
  write: ScheduleWrite,
): Promise<ScheduleDocument | undefined> {
  const { spec, revision } = write;
  const holder = (await readKeyHolders(database, undefined, [write])).get(spec.businessKey);
  if (holder !== undefined && holder !== spec.id) return undefined;
  const { now } = database;
  const fields = writtenFields(write, undefined, now);
  return await attempt(database, spec.id, fields, async () => {
    if (revision === undefined) {
      const document = { ...freshFields(spec.id, now), ...fields };
      await schedulesOf(database).insertOne(document, SHORT_WAIT);
      return document;
    }
    // New dates may skip waiting occurrences, which are documents of their own.
    const filter = {
      _id: spec.id,
      revision,
      ...IS_AWAKE,
      ...(hasDates(spec) && { waiting: { $exists: false } }),
    };
    const options = { ...SHORT_WAIT, returnDocument: 'after' } as const;
    return (
      (await schedulesOf(database).findOneAndUpdate(filter, scheduleUpdate(fields), options)) ?? undefined
    );
  });
}

/** Returns false if nothing was written. */
export async function markAlone(
  database: Database,
  id: string,
  revision: string,
  mark: ScheduleMark,
): Promise<boolean> {
  const fields = markedFields(revision, mark, undefined, database.now);
  const filter = { ...markableOf(id, revision), ...IS_AWAKE };
  const send = async (): Promise<boolean> =>
    (await schedulesOf(database).updateOne(filter, scheduleUpdate(fields), SHORT_WAIT)).matchedCount > 0;
  return Boolean(await attempt(database, id, fields, send));
}

/**
 * Sends a write that gives a schedule these fields. Returns `undefined` if a unique index or a transaction has prevented
 * the write. A time limit can also end a command that has written, so the document then shows what has happened.
 */
async function attempt<Reply>(
  database: Database,
  _id: string,
  fields: Partial<ScheduleDocument>,
  send: () => Promise<Reply>,
): Promise<Reply | ScheduleDocument | undefined> {
  try {
    return await send();
  } catch (error) {
    if (codeOf(error) === CODE.duplicateKey) return undefined;
    if (codeOf(error) !== CODE.timeLimit) throw error;
    await database.awaitMajority();
    // If only the confirmation was late, the error has the server's reply, which counts the matched documents.
    const count = at(error, 'result', 'n') ?? at(error, 'result', 'lastErrorObject', 'n');
    if (count === 0) return undefined;
    // The revision alone proves nothing, because two writers can choose the same one.
    const written = await schedulesOf(database).findOne({ ...defined(fields), _id });
    // An election may have undone the write, or another change may have replaced it. So the outcome is unknown.
    if (!written && at(error, 'name') === 'MongoWriteConcernError') throw error;
    return written ?? undefined;
  }
}
