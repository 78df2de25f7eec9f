/**
 * Contains the SQL conditions that read a job's step records, such as whether the job has compensations to run. Actions,
 * retention and `diagnose` share them, so that all three judge a workflow in the same way.
 */
import { NOTES, ONCE, STARTED } from '../../../store/steps/step-store.js';

/**
 * Returns SQL for the batch id in a row of `step`, or null if the row is not a batch. The `case` keeps PostgreSQL from
 * parsing the values of other kinds of records.
 */
export const batchIn = (step: string): string =>
  `case when ${step}.kind = 'batch' then (${step}.value ->> 'batchId')::uuid end`;

export const hasRecord = (schema: string, jobId: string, condition: string): string =>
  `(select true from ${schema}.step r where r.job_id = ${jobId} and ${condition} limit 1) is not null`;

export const hasNote = (schema: string, jobId: string, note: string): string =>
  hasRecord(schema, jobId, `r.name = '${note}'`);

export const hasUnfinishedUndo = (schema: string, jobId: string): string =>
  `(${hasNote(schema, jobId, NOTES.undo)} and not ${hasNote(schema, jobId, NOTES.undone)})`;

/**
 * Returns SQL for the number of the earliest step whose compensation runs when the job is undone, or null if there is
 * none. A redrive starts over from that step.
 */
export const firstCompensated = (schema: string, jobId: string): string => `(
  select min(u.no) from ${schema}.step u where u.job_id = ${jobId} and u.compensates and u.state <> 'failed'
     and u.no > (select coalesce(max(k.no), 0) from ${schema}.step k where k.job_id = ${jobId} and k.kind = 'commit'))`;

/** Returns an SQL condition that is true if the row `step` says that its job has started work with `atMostOnce`. */
export const isOnceNote = (step: string): string =>
  `(${step}.name = '${STARTED}' or ${step}.name like '${ONCE}%')`;

/**
 * Returns an SQL condition that is true if the batch in the row `step` has `atMostOnce`, and keeps its outcome when its job
 * starts over. `keptOnce` in store/rules/once-work.ts has the same rule.
 */
export function isKeptOnce(schema: string, step: string): string {
  const jobId = `${step}.job_id`;
  const escaped = `coalesce((select e.value::jsonb from ${schema}.step e where e.job_id = ${jobId} and e.name = '${NOTES.escaped}'), '[]')`;
  const hasEscaped = (row: string): string => `${escaped} @> to_jsonb(${row}.name)`;
  const wentOn = `r.no > ${step}.no and r.name not like '@%' and (r.state = 'succeeded' or ${hasEscaped('r')})`;
  return `(${hasRecord(schema, jobId, `r.name = '${ONCE}' || ${step}.name`)}
    and (${step}.state = 'succeeded' or not ${hasEscaped(step)} and ${hasRecord(schema, jobId, wentOn)}))`;
}

/** Returns an SQL condition that is true if undoing the job compensates a step or stops a batch. */
export const hasWorkToUndo = (schema: string, jobId: string): string =>
  `(${firstCompensated(schema, jobId)} is not null or ${hasRecord(schema, jobId, `r.kind = 'batch' and r.state = 'open'`)})`;

/** Returns an SQL condition that is true if the job has finished an undo that had compensations to run. */
export const isUndone = (schema: string, jobId: string): string =>
  `(${hasRecord(schema, jobId, `r.name in ('${NOTES.undone}', '${NOTES.undoneForCancel}')`)}
    and ${firstCompensated(schema, jobId)} is not null)`;

/** Returns an SQL condition that is true if a failed job has compensations that have not run. */
export const owesUndo = (schema: string, jobId: string): string =>
  `(not ${hasNote(schema, jobId, NOTES.undone)} and (${hasNote(schema, jobId, NOTES.undo)} or ${hasWorkToUndo(schema, jobId)}))`;
