/**
 * Ties step records to transactions of the app, for `mongoSteps`. Such a transaction never writes the job, because every
 * parallel step of that job would then make it fail with a write conflict. It inserts a commit mark instead, and the
 * record only counts if that mark exists.
 *
 * The transaction first inserts its mark, and only then checks the claim. A later execution waits for a mark that is
 * still locked. So either the transaction sees the new claim and fails, or the new execution sees the commit.
 */
import type { ClientSession } from 'mongodb';
import { ratchetError } from '../../../errors/catalogue.js';
import type { ClaimRef } from '../../../store/queue/exchange.js';
import { STOPPED } from '../../../store/steps/step-store.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import { findByIds } from '../commands.js';
import type { Database } from '../database.js';
import { CODE, codeOf } from '../faults.js';
import { LOCK_WAIT_MS } from '../jobs/change-jobs.js';
import { stepId, stepsOf } from './step-documents.js';

export interface AskedMark {
  readonly id: string;
  /** True if the answer must be final, so that a transaction that is just committing must be awaited. */
  readonly isFinal: boolean;
}

/** Returns the id of the mark for a step that ran inside the app's own transaction. */
export function markOf(jobId: string, claimSeq: number | string, step: string): string {
  return stepId(jobId, 'commit', `${claimSeq} ${step}`);
}

export async function insertMarks(
  database: Database,
  session: ClientSession,
  ids: readonly string[],
): Promise<void> {
  const update = { $set: { isCommitted: true } };
  const operations = ids.map((_id) => ({ updateOne: { filter: { _id }, update, upsert: true } }));
  await stepsOf(database).bulkWrite(operations, { session });
}

/**
 * Runs directly before the commit of the app's transaction around these steps.
 *
 * @throws `CLAIM_LOST` if the handler was stopped, or if the job was claimed again.
 */
export async function fenceCommit(
  database: Database,
  session: ClientSession,
  { id, claimSeq }: ClaimRef,
  steps: readonly string[],
): Promise<void> {
  if (steps.includes(STOPPED)) throw ratchetError('CLAIM_LOST', id, claimSeq);
  const isSuperseded = async (): Promise<boolean> =>
    (await database.jobs.findOne(
      { _id: id, claimSeq: { $gt: Number(claimSeq) } },
      { projection: { _id: 1 } },
    )) !== null;
  const marks = steps.map((step) => markOf(id, claimSeq, step));
  // A later execution that has given up a mark causes a write conflict, after which the driver would repeat the steps.
  await insertMarks(database, session, marks).catch(async (error: unknown) => {
    if (!(await isSuperseded())) throw error;
  });
  if (await isSuperseded()) throw ratchetError('CLAIM_LOST', id, claimSeq);
}

/** Returns the ids of the marks whose transactions have committed. */
export async function committedMarks(database: Database, marks: readonly AskedMark[]): Promise<Set<string>> {
  const read = async (ids: readonly string[]): Promise<Map<string, boolean | undefined>> => {
    const found = await findByIds(stepsOf(database), ids);
    return new Map(found.map(({ _id, isCommitted }) => [_id, isCommitted]));
  };
  const known = await read(marks.map(({ id }) => id));
  const open = marks.filter(({ id, isFinal }) => isFinal && !known.has(id)).map(({ id }) => id);
  if (open.length > 0) await awaitTransactions(database, open);
  return new Set([...known, ...(await read(open))].flatMap(([id, isCommitted]) => (isCommitted ? id : [])));
}

/** Writes the marks from outside. The server lets this write wait for a transaction that has inserted the same mark. */
async function awaitTransactions(database: Database, ids: readonly string[]): Promise<void> {
  // The increment makes this a real write, which returns only when the awaited commit is on a majority of the members.
  const update = { $setOnInsert: { isCommitted: false }, $inc: { upTo: 1 } };
  const operations = ids.map((_id) => ({ updateOne: { filter: { _id }, update, upsert: true } }));
  try {
    await stepsOf(database).bulkWrite(operations, { maxTimeMS: LOCK_WAIT_MS + ids.length });
  } catch (error) {
    if (codeOf(error) !== CODE.timeLimit) throw error;
    const [jobId] = ids[0]?.split(' ') ?? [];
    const message = `Job ${jobId}: The transaction of an earlier step is still open. The job continues when that transaction has ended.`;
    throw new StoreError('unavailable', message, undefined, { cause: error, reason: 'locked' });
  }
}
