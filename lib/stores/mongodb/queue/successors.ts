/**
 * Records the success of a job that has called `ctx.continue`, for settle.ts. One transaction ends the job, inserts its
 * successor, and notes the signals that the job has received. So the business key is never free in between.
 */
import { isLockTimeout } from '../../../store/faults/store-fault.js';
import type { Successor } from '../../../store/queue/exchange.js';
import { afterAction } from '../../../store/rules/actions.js';
import type { Database } from '../database.js';
import type { JobHead } from '../documents.js';
import { documentOf } from '../insert/write-jobs.js';
import {
  type ChangedJob,
  type ChangeResult,
  changeWithin,
  type JobRule,
  LOCK_WAIT_MS,
  readHeads,
} from '../jobs/change-jobs.js';
import { noteTakenSignals } from '../steps/taken-signals.js';

/** Works like `changeJobs` for one job. */
export async function handOver(
  database: Database,
  job: JobHead,
  rule: JobRule,
  successor: Successor,
): Promise<Pick<ChangeResult, 'changed' | 'locked'>> {
  try {
    const claim = { id: job._id, claimSeq: String(job.claimSeq) };
    const changed = await database.transaction(
      async (session): Promise<ChangedJob | undefined> => {
        const [before] = await readHeads(database, [job._id], session);
        const change = before && rule(before, database.now);
        if (!change) return undefined;
        await noteTakenSignals(database, session, job._id, successor.chainId);
        const ended = await changeWithin(database, session, { before, change });
        const next = documentOf(database, successor.job);
        await database.jobs.insertOne(next, { session });
        const pause = before.pauseRequested && afterAction(next, { kind: 'pause' }, database.now);
        if (pause) await changeWithin(database, session, { before: next, change: pause });
        return ended;
      },
      LOCK_WAIT_MS,
      claim,
    );
    return { changed: changed ? [changed] : [], locked: [] };
  } catch (error) {
    if (!isLockTimeout(error)) throw error;
    return { changed: [], locked: [job] };
  }
}
