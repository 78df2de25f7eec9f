/**
 * Prepares the writes with which new jobs take the business keys of other jobs, by `onConflict: 'replace'` or `'interrupt'`.
 * `write-jobs.ts` calls this file inside the transaction of the insert. It reads only for a job that waits or must be undone.
 */
import type { ClientSession } from 'mongodb';
import { supersededKey } from '../../../jobs/rules/superseded-keys.js';
import type { Inserted, NewJob } from '../../../store/jobs/new-job.js';
import { afterInterrupt, asSuccessor, awaitedIn, isAwaiting } from '../../../store/rules/interrupts.js';
import { isLive } from '../../../store/rules/job-state.js';
import { afterReplacement } from '../../../store/rules/keys.js';
import type { Database } from '../database.js';
import type { JobHead } from '../documents.js';
import { ruleOf } from '../jobs/action-rule.js';
import { type DocumentChange, supersededFields } from '../jobs/job-document.js';

export interface Takeovers {
  /** The changes of the jobs that lose their keys. */
  readonly changes: Map<JobHead, DocumentChange>;
  /** The new jobs that take keys, as they must be stored, by id. */
  readonly successors: Map<string, NewJob>;
}

export async function planTakeovers(
  database: Database,
  session: ClientSession,
  jobs: readonly NewJob[],
  results: readonly Inserted[],
  heads: ReadonlyMap<string, JobHead>,
): Promise<Takeovers> {
  const { now } = database;
  const takeovers: Takeovers = { changes: new Map(), successors: new Map() };
  for (const [index, job] of jobs.entries()) {
    const result = results[index];
    if (result?.outcome !== 'created') continue;
    const holder = heads.get(result.replaced ?? result.waitsFor ?? '');
    if (!holder) continue;
    let { waitsFor } = result;
    if (waitsFor === undefined && isAwaiting(holder)) {
      const found = await database.jobs.findOne(
        { _id: holder._id },
        { projection: { metadata: 1 }, session },
      );
      waitsFor = awaitedIn(found?.metadata);
    }
    takeovers.successors.set(job.id, asSuccessor(job, waitsFor));
    takeovers.changes.set(
      holder,
      result.replaced
        ? { state: afterReplacement(holder, job.id, now) }
        : await interruptOf(database, session, holder, job.id),
    );
  }
  return takeovers;
}

async function interruptOf(
  database: Database,
  session: ClientSession,
  holder: JobHead,
  successorId: string,
): Promise<DocumentChange> {
  const { now } = database;
  const cancel = ruleOf({ kind: 'cancel' })({ ...holder, firstStepAt: holder.firstStepAt ?? now }, now);
  const change: DocumentChange = afterInterrupt(holder, cancel, successorId);
  if (!isLive(change.state)) return change;
  let heldKey = supersededKey(holder.businessKey ?? '');
  const options = { projection: { _id: 1 }, hint: 'heldKey', session };
  while (await database.jobs.findOne({ heldKey: { $exists: true, $eq: heldKey } }, options))
    heldKey = supersededKey(heldKey);
  return { ...change, fields: { ...change.fields, ...supersededFields(holder, heldKey) } };
}
