/**
 * Inserts jobs with `onConflict: 'interrupt'` whose keys are held by jobs that run or must be undone. `postgresJobRecords` calls
 * this file. The SQL function `insert_job` treats such a job like one with `'replace'`, and names the holder.
 *
 * A holder first only gives up its key, which a rejected call can restore without a savepoint. The cancels come last, when the
 * call is certain. The rules are those of store/rules/interrupts.ts.
 */
import { showValue } from '../../../errors/wording.js';
import { SUPERSEDED } from '../../../jobs/rules/features.js';
import { bareKey } from '../../../jobs/rules/job-rules.js';
import { jsonText } from '../../../jobs/values/json-writer.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import type { Inserted, NewJob } from '../../../store/jobs/new-job.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { isInside, requireInside, withCommitGuard } from '../callers-transaction.js';
import { ownTransaction, type PostgresSession } from '../session.js';
import { bareKeyIn, ownKeyIn, SUPERSEDED_MARK_SQL } from '../sql/job-columns.js';
import { type MakeStatement, storeClock } from '../sql/statements.js';
import { decodeControlled } from './many-jobs.js';
import { canceling, CHANGED_COLUMNS } from './one-job.js';

/** A further round is needed only if another call has taken the key meanwhile, so every round lets one call succeed. */
const MAX_ROUNDS = 100;

/** `$2` is the mark of the caller's transaction, or null. */
const IS_OPEN = `($2::text is null or ${isInside('$2')})`;

type MovedKey = Readonly<Record<'id' | 'oldKey' | 'newKey', string>>;

/** `$1` lists the holders with their keys. A job that has ended or has given up its key since the insert is left out. */
const giveUpKeys: MakeStatement = (schema) => ({
  text: `
with taken as materialized (
  select j.id, j.business_key from json_to_recordset($1::text::json) h (id uuid, key text) join ${schema}.job j on j.id = any (array[h.id])
   where (${bareKeyIn('j.business_key')} = h.key) is true and ${IS_OPEN} order by j.id for update of j
)
update ${schema}.job j
   set business_key = (select f.key from generate_series(1, 1000) n, concat(j.business_key, repeat(${SUPERSEDED_MARK_SQL}, n)) f (key)
                        where (select true from ${schema}.job o where o.business_key = f.key) is null limit 1)
  from taken t where j.id = any (array[t.id])
returning j.id::text as id, t.business_key as old_key, j.business_key as new_key`,
});

/** Setting `scheduled_at` fires the trigger `line_changed`, so that the job's key queue learns where the row is now. */
const restoreKeys: MakeStatement = (schema) => ({
  text: `update ${schema}.job j set business_key = ${ownKeyIn('j.business_key')}, scheduled_at = j.scheduled_at where j.id = any ($1::uuid[])`,
});

/** `$1` lists the holders with their successors, and `$3` is the clock offset. */
const cancelHolders: MakeStatement = (schema) => ({
  text: `
with clock as materialized (select ${storeClock('$3')} as now),
taken as materialized (
  select j.*, h.successor from json_to_recordset($1::text::json) h (id uuid, successor uuid) join ${schema}.job j on j.id = any (array[h.id])
   where ${IS_OPEN} for update of j
),${canceling(schema, { isInterrupt: true })}
select ${CHANGED_COLUMNS} from changed c`,
});

const linkSuccessors: MakeStatement = (schema) => ({
  text: `
select count(${schema}.reserve_job(h.id, '${SUPERSEDED}', true)), count(${schema}.wait_for_job(h.successor, h.id))
  from json_to_recordset($1::text::json) h (id uuid, successor uuid) where ${IS_OPEN}`,
});

/**
 * Inserts jobs of which some have `onConflict: 'interrupt'`. The usual insert is enough unless a key's holder must be interrupted.
 *
 * @param insert - Inserts the jobs, all or none.
 */
export async function insertInterrupting(
  session: PostgresSession,
  jobs: readonly NewJob[],
  transaction: StoreTransaction | undefined,
  insert: (jobs: readonly NewJob[], inside: StoreTransaction | undefined) => Promise<readonly Inserted[]>,
): Promise<readonly Inserted[]> {
  const results = await insert(jobs, transaction);
  if (!jobs.some((job, at) => holderToInterrupt(job, results[at]))) return results;
  if (!transaction)
    return await ownTransaction(session, (own) =>
      insertAndInterrupt(session, jobs, own, (sent) => insert(sent, own)),
    );
  // A large insert would declare a second guard of the same name.
  const guarded = { ...transaction, unreported: undefined };
  return await withCommitGuard(session, transaction, () =>
    insertAndInterrupt(session, jobs, transaction, (sent) =>
      insert(sent, transaction.unreported ? guarded : transaction),
    ),
  );
}

/** Returns the job that this job must interrupt, if the result names one. A job whose insert is repeated may find itself. */
function holderToInterrupt({ id, onConflict }: NewJob, result: Inserted | undefined): string | undefined {
  const isRunning = onConflict === 'interrupt' && result?.outcome === 'held' && result.running;
  return isRunning && result.holder !== id ? result.holder : undefined;
}

/** Each round starts with the insert, so that its locks on the scopes of keys come before the locks on jobs. */
async function insertAndInterrupt(
  session: PostgresSession,
  jobs: readonly NewJob[],
  transaction: StoreTransaction,
  insert: (jobs: readonly NewJob[]) => Promise<readonly Inserted[]>,
): Promise<readonly Inserted[]> {
  /** The successor of each job that has given up its key. */
  const successors = new Map<string, string>();
  const restore = async (ids: readonly string[]): Promise<void> => {
    if (ids.length > 0) await session.app(restoreKeys, [ids], transaction);
  };
  let sent = jobs;
  for (let round = 0; round < MAX_ROUNDS; round += 1) {
    const results = await insert(sent);
    if (results.every((result) => 'id' in result)) {
      // A call with the same idempotency key may have been committed since the round before.
      const created = new Set(results.flatMap(({ outcome, id }) => (outcome === 'created' ? id : [])));
      const spared = [...successors].flatMap(([id, successor]) => (created.has(successor) ? [] : id));
      await restore(spared);
      for (const id of spared) successors.delete(id);
      return await cancelAndLink(session, results, successors, transaction);
    }
    const holders = jobs.flatMap((job, at) => {
      const id = holderToInterrupt(job, results[at]);
      return id === undefined ? [] : { id, key: bareKey(job.businessKey), successor: job.id };
    });
    if (holders.length === 0) {
      await restore([...successors.keys()]);
      return results;
    }
    const rows = await session.app(giveUpKeys, [jsonText(holders), transaction.mark ?? null], transaction);
    const freed = new Set(rows.map(({ id }) => id));
    // The first of two jobs with one key takes that key, and the next round rejects the other job.
    for (const { id, successor } of holders) if (freed.delete(id)) successors.set(id, successor);
    const moved = rows.map(
      (row) => ({ id: row['id'], oldKey: row['old_key'], newKey: row['new_key'] }) as MovedKey,
    );
    sent = followingHolders(sent, results, moved, successors);
  }
  await restore([...successors.keys()]);
  const key = showValue(bareKey(jobs.find(({ onConflict }) => onConflict === 'interrupt')?.businessKey), 200);
  const message = `STORE_FAULT: The job was not enqueued, because other jobs kept taking the business key ${key}. Try again.`;
  throw new StoreError('rolled_back', message, undefined);
}

/**
 * The jobs of a call take effect in their order. So a job that comes before a successor must still find the holder, and gets the
 * key that this holder has now.
 */
function followingHolders(
  jobs: readonly NewJob[],
  results: readonly Inserted[],
  moved: readonly MovedKey[],
  successors: ReadonlyMap<string, string>,
): NewJob[] {
  const byId = new Map(moved.map((row) => [row.id, row]));
  const byKey = new Map(moved.map((row) => [row.oldKey, row]));
  const passed = new Set<string | undefined>();
  return jobs.map((job, at) => {
    passed.add(job.id);
    const result = results[at];
    const foundId = result?.outcome === 'held' ? result.holder : result && 'id' in result && result.id;
    const row = byKey.get(job.businessKey ?? '') ?? (foundId ? byId.get(foundId) : undefined);
    if (!row || bareKey(row.oldKey) !== bareKey(job.businessKey)) return job;
    return passed.has(successors.get(row.id)) ? job : { ...job, businessKey: row.newKey };
  });
}

async function cancelAndLink(
  session: PostgresSession,
  results: readonly Inserted[],
  successors: ReadonlyMap<string, string>,
  transaction: StoreTransaction,
): Promise<readonly Inserted[]> {
  if (successors.size === 0) return results;
  const pairs = [...successors].map(([id, successor]) => ({ id, successor }));
  const parameters = [jsonText(pairs), transaction.mark ?? null];
  const rows = await session.app(cancelHolders, [...parameters, session.offsetMs], transaction);
  if (rows.length === 0) await requireInside(session, transaction);
  await session.app(linkSuccessors, parameters, transaction);
  const canceled = new Map(rows.map((row) => [row['id'], decodeControlled(row)]));
  const predecessors = new Map(pairs.map(({ id, successor }) => [successor, id]));
  return results.map((result) => {
    // Another job of the call may have found an interrupted job by its idempotency key.
    const found = result.outcome === 'existing' && result.status && canceled.get(result.id);
    if (found) return { ...result, status: found.undoing ? 'pending' : 'canceled' };
    const waitsFor = result.outcome === 'created' && predecessors.get(result.id);
    if (!waitsFor) return result;
    const interrupted = canceled.get(waitsFor);
    return { ...result, waitsFor, ...(interrupted && { interrupted }) };
  });
}
