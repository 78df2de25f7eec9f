/**
 * Decides how idempotency keys, business keys and `debounce` keys affect the insert of new jobs. The memory store calls these rules, and
 * PostgreSQL has the same rules in SQL.
 */
import type { JobStatus } from '../../jobs/job-status.js';
import { placedPermits, type QueueRule, statedKeyOf } from '../../jobs/permits.js';
import { debounceKeyOf, type Inserted, type NewJob, repeatKeyOf } from '../jobs/new-job.js';
import { ended, type JobState } from './job-state.js';

export interface KeyOwner {
  readonly id: string;
  /** The job name of the call that took the idempotency key. Older releases did not record the name. */
  readonly name?: string | undefined;
}

/** Looks up the keys that are already stored before the insert. */
export interface KnownKeys {
  /** Returns the live job that holds a business key. */
  holderOf(businessKey: string): { readonly id: string; readonly state: JobState } | undefined;
  /** Returns the job that has an idempotency key, unless the key has expired. */
  ownerOf(idempotencyKey: string): KeyOwner | undefined;
  /** Returns the live job that was enqueued last with this `debounce` key. */
  lastDebounced?(key: string): { readonly id: string; readonly state: JobState } | undefined;
}

/**
 * Returns the result for each job of one insert. Each job's keys are checked against the stored jobs, and against the
 * jobs before it in the list. If any job's key is taken (`held`), the store must insert none of the jobs.
 */
export function checkKeys(jobs: readonly NewJob[], known: KnownKeys): Inserted[] {
  const holders = new Map<string, string>();
  const owners = new Map<string, KeyOwner>();
  const debounced = new Map<string, string>();
  return jobs.map((job) => {
    const key = repeatKeyOf(job)?.key;
    const owner = key === undefined ? undefined : (owners.get(key) ?? known.ownerOf(key));
    if (owner !== undefined) return repeatOf(job, owner);
    const inserted = job.debounce
      ? checkDebounceKey(job, debounced, known)
      : checkBusinessKey(job, holders, known);
    if (key !== undefined && 'id' in inserted) owners.set(key, { id: inserted.id, name: job.name });
    return inserted;
  });
}

/** Returns the result for a job whose idempotency key is taken. An unknown name counts as the job's own name. */
export function repeatOf(job: NewJob, { id, name: otherName = job.name }: KeyOwner): Inserted {
  if (otherName === job.name || !job.keyCheck) return { outcome: 'existing', id };
  return job.keyCheck === 'strict'
    ? { outcome: 'held', holder: id, running: false, otherName }
    : { outcome: 'existing', id, otherName };
}

/** Returns the ids of the existing jobs whose status an insert must report. */
export function idsForStatus(jobs: readonly NewJob[], results: readonly Inserted[]): string[] {
  return results.flatMap((result, at) =>
    result.outcome === 'existing' && jobs[at]?.keyCheck ? result.id : [],
  );
}

export function withStatus(result: Inserted, statuses: ReadonlyMap<string, JobStatus | undefined>): Inserted {
  const status = result.outcome === 'existing' && statuses.get(result.id);
  return status ? { ...result, status } : result;
}

/** The result has a `mergedDueInMs` of 0 if the job must be merged. The store replaces that value when it merges. */
function checkDebounceKey(job: NewJob, targets: Map<string, string>, known: KnownKeys): Inserted {
  const key = debounceKeyOf(job) ?? '';
  const last = known.lastDebounced?.(key);
  const hasStarted = !last || last.state.status === 'running' || last.state.executions > 0;
  // A stated key may be wrong, and a merge would then overwrite the payload of another key.
  const isOpen = !hasStarted && statedKeyOf(last.id, last.state.limits?.turns) === undefined;
  const id = targets.get(key) ?? (isOpen ? last.id : undefined);
  targets.set(key, id ?? job.id);
  return id === undefined
    ? { outcome: 'created', id: job.id }
    : { outcome: 'existing', id, mergedDueInMs: 0 };
}

function checkBusinessKey(job: NewJob, holders: Map<string, string>, known: KnownKeys): Inserted {
  const { id, businessKey, onConflict } = job;
  if (businessKey === undefined) return { outcome: 'created', id };
  const stored = holders.has(businessKey) ? undefined : known.holderOf(businessKey);
  const holder = holders.get(businessKey) ?? stored?.id;
  // Like a running job, a job whose completed steps have compensations cannot be replaced.
  const running = stored?.state.status === 'running' || stored?.state.undo !== undefined;
  if (holder === undefined || (stored && onConflict === 'replace' && !running)) {
    holders.set(businessKey, id);
    if (!stored) return { outcome: 'created', id };
    return {
      outcome: 'created',
      id,
      replaced: stored.id,
      ...(stored.state.limits && { replacedLimited: true }),
    };
  }
  return onConflict === 'return' ? { outcome: 'existing', id: holder } : { outcome: 'held', holder, running };
}

/**
 * Returns the results of an insert in which a job that would be written has a disabled priority, or else `undefined`.
 *
 * @param disabledBy - Returns the nodes of a job's lane if all of them have disabled the job's priority.
 */
export function refuseDisabled(
  jobs: readonly NewJob[],
  results: readonly Inserted[],
  disabledBy: (job: NewJob) => readonly string[],
): Inserted[] | undefined {
  const rejections = jobs.map((job, index): Inserted => {
    const result = results[index];
    const isWritten = result?.outcome === 'created' || (result && 'mergedDueInMs' in result);
    const nodes = isWritten ? disabledBy(job) : [];
    return nodes.length > 0 ? { outcome: 'disabled', nodes } : { outcome: 'left_out' };
  });
  return rejections.some(({ outcome }) => outcome === 'disabled') ? rejections : undefined;
}

/** Returns the state of a job that was enqueued with a stated key before its handler declared `rule`, or else `undefined`. */
export function afterDeclaration(
  job: { readonly id: string; readonly limitKey?: string | undefined },
  state: JobState,
  rule: QueueRule,
): JobState | undefined {
  const placed = placedPermits({ ...job, limits: state.limits }, rule);
  if (!placed || (state.status !== 'pending' && state.status !== 'paused')) return undefined;
  return {
    ...state,
    limits: placed.limits,
    scheduledAt: new Date(state.scheduledAt.getTime() + placed.delayMs),
  };
}

export function afterReplacement(job: JobState, successorId: string, now: Date): JobState {
  return { ...ended(job, 'canceled', now), error: `superseded by ${successorId}` };
}
