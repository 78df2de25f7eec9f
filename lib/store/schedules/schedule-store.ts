/**
 * Declares the part of a store that keeps recurring schedules. `schedules/` uses it to create the jobs of due
 * schedules, and `client/schedules/` to change schedules. The store must guarantee that one due time of a schedule
 * never creates two jobs.
 */
import type { PriorityRank } from '../../jobs/definition/priority.js';
import type { JobTemplate, ScheduleSpec } from '../../jobs/definition/recurrence.js';
import type { StoreTransaction } from '../transactions/sql-transaction.js';
import type { ControlledJob } from '../jobs/job-control.js';
import type { NodeRef } from '../nodes/membership.js';

export type { JobTemplate, ScheduleSpec } from '../../jobs/definition/recurrence.js';

/** The name of the lease that lets one node fire the due schedules. {@link ScheduleStore.due} takes this lease. */
export const RECURRING_LEASE = 'ratchet:recurring';

/**
 * With `overlap: 'queue'`, an occurrence (one due time of a schedule) waits until the schedule's previous job has
 * ended. At most this many occurrences can wait for each schedule. Further occurrences are skipped.
 */
export const MAX_WAITING_OCCURRENCES = 1_000;

/**
 * Stores recurring schedules and fires them. A schedule defines due times. Each due time is an occurrence, and firing
 * an occurrence creates a job.
 *
 * The store alone prevents duplicate jobs. {@link ScheduleStore.fire} writes the occurrences, their jobs and the next
 * due time in one transaction, and only if the schedule's due time is still the one that the caller read. In addition,
 * an occurrence is unique by schedule and time. The caller computes the due times. The current time always comes from
 * the store's clock, plus the offset set by `JobRecords.travel`.
 *
 * The job of an occurrence gets the schedule's business key, unless the schedule has `overlap: 'allow'`. While an
 * unrelated job holds that key, new and waiting occurrences are skipped. An occurrence with `ifBusy: 'run'` runs
 * anyway, without the key.
 *
 * A `@Recurring` schedule that no live node declares is dormant. It keeps its due time, but is never due, and its
 * waiting occurrences stay waiting. Its jobs are paused, also one that `trigger` creates, until a node declares the
 * schedule again. A redrive pauses a job of a dormant schedule too, and ends the hold of a deleted one. `store/rules/dormancy.ts` has the rules.
 *
 * Each job gets the `extras` of the schedule's template in its metadata.
 *
 * The times of occurrences are whole milliseconds. A method that fails must either change nothing, or reject with a
 * `StoreError` of the kind `unknown`. In both cases, the call may be repeated.
 */
export abstract class ScheduleStore<Tx = StoreTransaction> {
  /** Returns the current time of the store's clock, rounded down to whole milliseconds. */
  abstract now(): Promise<Date>;

  /**
   * Returns the schedules with these ids in any order, including schedules that are marked as removed. If a stored
   * schedule is partly unreadable, its field `fault` describes the problem.
   */
  abstract byIds(
    ids: readonly string[],
  ): Promise<{ readonly now: Date; readonly schedules: readonly ScheduleRow[] }>;
  /**
   * Returns the schedule with this id or business key, even if it is marked as removed. Unlike `byIds`, this method reads
   * no jobs and no nodes, because a change of a schedule does not depend on them.
   */
  abstract find(key: ScheduleKey): Promise<{ readonly now: Date; readonly row: StoredSchedule | undefined }>;
  /** Returns one page of schedules, sorted by ascending id. */
  abstract list(request: ListSchedules): Promise<readonly ScheduleRow[]>;

  /**
   * Inserts or updates schedules, and returns one outcome for each write. A rejected write does not prevent the others.
   *
   * - A write without a `revision` inserts the schedule. If the id already exists, the outcome is `conflict`.
   * - A write with a `revision` succeeds only if the stored schedule still has that revision.
   * - If another schedule has the same business key, the outcome names that schedule in `heldBy`.
   * - A write that changes `from` or `until` skips the waiting occurrences outside the new range, except for triggered
   *   ones.
   */
  abstract write(writes: readonly ScheduleWrite[]): Promise<readonly WriteOutcome[]>;
  /**
   * Pauses or resumes a schedule, or marks it as broken. Returns `false` if `revision` is no longer the current
   * revision.
   */
  abstract mark(id: string, revision: string, mark: ScheduleMark): Promise<boolean>;
  /**
   * Deletes schedules with their occurrences, and cancels their jobs that are not running. Returns the schedules that
   * existed. A running job gets a pause request, so that it cannot start again, and `cancelLeftJobs` ends it. The jobs in
   * `sparedJobIds` are not changed. The engine never passes such ids inside a transaction.
   *
   * @param keepsDeclared - Leaves out a `@Recurring` schedule that is not dormant when it is locked.
   */
  abstract delete(
    ids: readonly string[],
    sparedJobIds?: readonly string[],
    keepsDeclared?: boolean,
  ): Promise<readonly DeletedSchedule[]>;

  /** Returns methods that read and write schedules inside a transaction of the app. A store with `transactions` needs this. */
  within?(transaction: Tx): Promise<SchedulesWithin>;

  /**
   * Returns up to `limit` due schedules, oldest first. Only one node at a time gets due schedules: the holder of
   * `RECURRING_LEASE`. If any schedule is due, this call also tries to take or extend that lease, in the same
   * statement.
   */
  abstract due(request: DueRequest): Promise<DueAnswer>;
  /**
   * Fires several due schedules in one statement. For each schedule, writes its occurrences, their jobs and its next
   * due time, as described at {@link ScheduleStore}. A schedule that cannot be fired is reported as `failed`, and must
   * not hold up the others.
   */
  abstract fire(firings: readonly Firing[]): Promise<readonly FiringOutcome[]>;
  /** For each schedule that has no live job, turns the oldest waiting occurrence (`overlap: 'queue'`) into a job. */
  abstract promote(limit: number, onHeld?: OnHeld): Promise<readonly FiredJob[]>;
  /**
   * Creates an occurrence now, regardless of the schedule's due times. Returns `undefined` if the schedule does not
   * exist.
   */
  abstract trigger(request: TriggerRequest): Promise<OccurrenceOutcome | undefined>;

  /** Lists the occurrences of a schedule, newest first. */
  abstract occurrences(request: OccurrencesRequest): Promise<readonly OccurrenceRow[]>;
  /** Returns the id of any live job of the schedule. */
  abstract liveJobId(scheduleId: string): Promise<string | undefined>;

  /**
   * Marks the schedules that no live node declares as dormant, and wakes the others. The store must also do this by
   * itself when a node registers, starts to drain or leaves, and before it rescues the jobs of a dead node. It may skip
   * what is locked, because the engine repeats this call.
   */
  abstract updateDormancy(): Promise<void>;
  /**
   * Cancels the jobs that were running when their schedule was deleted or removed, and whose execution has ended since.
   * A job that has begun to undo its steps is resumed instead. Returns the changed jobs.
   *
   * @param jobIds - Restricts the search to these jobs.
   */
  abstract cancelLeftJobs(jobIds?: readonly string[]): Promise<readonly LeftJob[]>;
  /**
   * Marks the schedules that have been dormant for `windowMs` as removed (see {@link StoredSchedule.removedAt}), and treats
   * their jobs as `delete` does. Also does the work of `updateDormancy` and `cancelLeftJobs`. Returns the ids of the
   * removed schedules.
   */
  abstract sweep(windowMs: number): Promise<readonly string[]>;
  /**
   * Deletes, in chunks, the occurrences older than `ageMs` and the schedules that were removed more than `ageMs` ago.
   * Returns the number of deleted occurrences.
   */
  abstract forget(ageMs: number, signal?: AbortSignal): Promise<number>;
}

/** A job that {@link ScheduleStore.cancelLeftJobs} has changed. With `undoing`, the job is due, so that it can undo its steps. */
export type LeftJob = Pick<ControlledJob, 'id' | 'name' | 'lane' | 'tenant' | 'undoing'>;

/** The methods that {@link ScheduleStore.within} offers inside a transaction. */
export type SchedulesWithin = Pick<
  ScheduleStore,
  'byIds' | 'find' | 'list' | 'write' | 'mark' | 'delete' | 'trigger'
>;

export type ScheduleKey = { readonly id: string } | { readonly businessKey: string };

export interface ScheduleWrite {
  readonly spec: ScheduleSpec;
  /** The revision to overwrite, or `undefined` to insert a new schedule. */
  readonly revision: string | undefined;
  /** The time from which the intervals of the schedule are counted. */
  readonly anchor: Date;
  /**
   * The next due time of the schedule.
   *
   * - `undefined`: the schedule is never due. It is disabled, is paused, has the scope `node` or has no more due times.
   * - `keep`: the stored time stays unchanged. Use this instead of writing back a time that you read earlier. The
   *   schedule may have fired since then, and firing changes the due time but not the revision.
   */
  readonly nextAt: Date | undefined | 'keep';
  /**
   * Lets the store answer with the written schedule instead of `written`, exactly as `byIds` would return it. A store may
   * ignore this field, and the caller then reads the schedule.
   */
  readonly wantsRow?: boolean;
}

export type WriteOutcome = 'written' | 'conflict' | { readonly heldBy: string } | ScheduleSnapshot;

/** A schedule, with the store's time at which it was read. */
export interface ScheduleSnapshot<Row = ScheduleRow> {
  readonly now: Date;
  readonly row: Row;
}

/** The fields that are stored for a schedule. */
export interface StoredSchedule extends ScheduleSpec {
  /** Increases with every change of the schedule. Firing does not change the revision. */
  readonly revision: string;
  readonly anchor: Date;
  readonly nextAt: Date | undefined;
  /** The time of the newest occurrence that became a job. */
  readonly lastAt: Date | undefined;
  readonly paused: boolean;
  /** When the store marked the schedule as dormant. That happens only while some worker is alive. */
  readonly dormantSince?: Date | undefined;
  /** When this `@Recurring` schedule was removed, because it had been dormant for `recurring.convergence`. */
  readonly removedAt: Date | undefined;
  /** The reason why the schedule does not run, if it cannot be read or fired. */
  readonly fault: string | undefined;
  readonly createdAt: Date;
  readonly updatedAt: Date;
}

/** A stored schedule, with the fields that are computed from its jobs and occurrences, and from the nodes. */
export interface ScheduleRow extends StoredSchedule {
  /** True if this is a `@Recurring` schedule that no live node declares. `nextAt` is then the time from which it continues. */
  readonly dormant: boolean;
  /**
   * The number of the schedule's live jobs, counted up to 1,000. {@link ScheduleStore.list} and
   * {@link ScheduleStore.byIds} set it.
   */
  readonly liveJobs: number;
  /** The number of occurrences that are waiting for a live job of the schedule to end. */
  readonly waiting: number;
  /** True if a live node has a handler for the schedule's jobs. */
  readonly served: boolean;
  /**
   * True if every node that serves the schedule's lane has disabled the schedule's priority. The schedule then creates
   * no jobs.
   */
  readonly switchedOff?: boolean;
}

/**
 * A schedule whose stored content cannot be read. Unlike a {@link ScheduleRow}, it has only an id, a revision and the
 * reason.
 */
export interface BrokenSchedule {
  readonly id: string;
  readonly revision: string;
  readonly fault: string;
}

export type ScheduleMark =
  | { readonly kind: 'paused' }
  /** Resumes the schedule. `nextAt` is its next due time. */
  | { readonly kind: 'resumed'; readonly nextAt: Date | undefined }
  | { readonly kind: 'broken'; readonly fault: string };

export interface DeletedSchedule {
  readonly id: string;
  /** The ids of the schedule's jobs that were canceled. */
  readonly canceled: readonly string[];
}

export interface ListSchedules {
  /** The last id of the previous page. */
  readonly after?: string | undefined;
  readonly limit: number;
  readonly tag?: string | undefined;
  readonly origin?: 'annotation' | 'api' | undefined;
  /** Lists only schedules whose id, name or job name contains this text, in any case. It has no wildcards. */
  readonly search?: string | undefined;
  /**
   * Lets the store leave out the schedules without extras, and those whose extras have another `tenant`. A store may
   * ignore this field, because the caller checks each schedule.
   */
  readonly tenant?: string | undefined;
  /** If true, schedules that are marked as removed are listed too. */
  readonly removed?: boolean | undefined;
}

export interface DueRequest {
  readonly node: NodeRef;
  readonly leaseMs: number;
  readonly limit: number;
  /** The ids of schedules to skip, because another session has locked them. */
  readonly except?: readonly string[];
}

export interface DueAnswer {
  readonly now: Date;
  /**
   * Set if another node holds the lease for firing schedules. The value is the number of milliseconds until that lease
   * expires. `due` is empty in this case.
   */
  readonly heldForMs: number | undefined;
  readonly due: readonly DueSchedule[];
  readonly broken: readonly BrokenSchedule[];
  /**
   * True if due schedules were left out, because of `limit` or because their payloads would make the reply too large.
   */
  readonly more: boolean;
  /** True if a schedule has a waiting occurrence and no live job, so that `promote` has work to do. */
  readonly promotable: boolean;
  /**
   * The milliseconds, rounded up, until the next schedule that is not yet due becomes due. Undefined if there is no
   * such schedule.
   */
  readonly nextInMs: number | undefined;
}

export type DueSchedule = ScheduleSpec & {
  readonly revision: string;
  readonly anchor: Date;
  readonly nextAt: Date;
  readonly lastAt: Date | undefined;
  /** When the schedule's last dormancy ended. No node could have fired the earlier due times on time. */
  readonly wokeAt?: Date | undefined;
  /**
   * The number of missed occurrences that have not yet been reported to a handler. The engine reports them by adding
   * this number to the field `missed` of the schedule's next run.
   *
   * When the schedule fires, the store resets this number to 0 if any run becomes a job or is queued. Otherwise the
   * store increases the number by the counts in {@link Firing.missed}.
   */
  readonly untold: number;
};

/** A request to fire one due schedule: which occurrences run, which were missed, and when the schedule is due next. */
export interface Firing {
  readonly id: string;
  readonly revision: string;
  /** The due time that the caller read. The firing applies only if the schedule still has this due time. */
  readonly nextAt: Date;
  /** The schedule's next due time after this firing, or `undefined` if it is never due again. */
  readonly advanceTo: Date | undefined;
  /** The occurrences to run, oldest first. */
  readonly runs: readonly PlannedRun[];
  /** The occurrences that do not run because no node fired them in time. They are given as ranges, oldest first. */
  readonly missed: readonly MissedRange[];
}

export interface PlannedRun {
  readonly at: Date;
  /** The UUIDv7 that the job gets if this run becomes a job. */
  readonly jobId: string;
  /** The jitter: the job is due this many milliseconds after `at`. */
  readonly delayMs: number;
  /** The number of missed occurrences to report to the job's handler. */
  readonly missed: number;
  /**
   * Decides what happens to this run if the schedule is busy, which means that it has a live job or a waiting
   * occurrence. If {@link Firing.runs} lists several runs, the first run makes the schedule busy for the others.
   *
   * With `follow`, this run waits for the earlier runs in `Firing.runs`. But if the schedule was already busy before
   * those runs, this run is skipped.
   */
  readonly ifBusy: 'run' | 'skip' | 'wait' | 'follow';
}

export interface MissedRange {
  readonly from: Date;
  readonly to: Date;
  readonly count: number;
}

/** A job that was created for an occurrence. */
export interface FiredJob {
  readonly tenant?: string;
  readonly scheduleId: string;
  readonly at: Date;
  readonly jobId: string;
  readonly lane: string;
  readonly priority: PriorityRank;
  readonly name: string;
  /** The number of missed occurrences that the job's handler sees in its context. */
  readonly missed: number;
  /** The milliseconds until the job is due. 0 means that it is due now. */
  readonly dueInMs: number;
}

/** An occurrence that was skipped because another job held the business key of its schedule. */
export interface HeldOccurrence {
  readonly tenant?: string;
  readonly scheduleId: string;
  readonly at: Date;
  /** The id of the job that held the business key. */
  readonly heldBy: string;
}

/**
 * A callback for each occurrence that was skipped because another job held the schedule's business key. The store calls
 * it after the commit. The callback must not throw.
 */
export type OnHeld = (occurrence: HeldOccurrence) => void;

export type FiringOutcome =
  | {
      readonly id: string;
      readonly outcome: 'fired';
      readonly jobs: readonly FiredJob[];
      readonly skipped: readonly Date[];
      readonly waiting: readonly Date[];
      /**
       * The occurrences that were skipped because every node that serves the schedule's lane has disabled the
       * schedule's priority. See {@link ScheduleRow.switchedOff}.
       */
      readonly refused?: readonly Date[];
      /**
       * The occurrences that were skipped because another job held the business key. They are not listed in `skipped`.
       */
      readonly held?: readonly HeldOccurrence[];
    }
  /**
   * The schedule no longer has the expected due time, or is locked, because another process is firing or changing it.
   */
  | { readonly id: string; readonly outcome: 'superseded' }
  /**
   * If `error` is a `StoreError` of the kind `bad_row`, the schedule cannot be fired until it is changed. Any other
   * error means that the database became unavailable after other schedules had been fired.
   */
  | { readonly id: string; readonly outcome: 'failed'; readonly error: unknown };

export interface TriggerRequest {
  readonly id: string;
  readonly jobId: string;
  /**
   * Decides what happens to the manually triggered run if the schedule already has a live job. If `undefined`, the
   * schedule's `overlap` setting decides.
   */
  readonly ifBusy: 'run' | 'skip' | 'wait' | undefined;
  /** A payload as JSON text, which replaces the schedule's own payload for this occurrence. */
  readonly payload?: string | undefined;
  /** The tags and extras that were derived from `payload`. They replace those of the schedule for this occurrence. */
  readonly derived?: Pick<JobTemplate, 'tags' | 'extras'> | undefined;
}

export type OccurrenceOutcome =
  | { readonly outcome: 'enqueued'; readonly job: FiredJob }
  | { readonly outcome: 'skipped' | 'waiting'; readonly at: Date; readonly heldBy?: string }
  /**
   * Nothing was written, because every node that serves the schedule's lane has disabled the schedule's priority.
   * `nodes` lists the ids of those nodes.
   */
  | {
      readonly outcome: 'disabled';
      readonly lane: string;
      readonly priority: PriorityRank;
      readonly nodes: readonly string[];
    };

export interface OccurrencesRequest {
  readonly scheduleId: string;
  readonly limit: number;
  /** Lists only occurrences that were scheduled before this time. */
  readonly before?: Date | undefined;
  /** Lists only occurrences that were scheduled at or after this time. */
  readonly since?: Date | undefined;
}

export interface OccurrenceRow {
  readonly scheduledFor: Date;
  /** For a range of missed occurrences, the time of the last one. Otherwise equal to `scheduledFor`. */
  readonly through: Date;
  /**
   * The number of occurrences that this row represents. It is greater than 1 only for a range of missed occurrences.
   */
  readonly count: number;
  /**
   * What happened to the occurrence. `skipped` usually means that a job of the schedule was still live, or that another
   * job held the business key (see `heldBy`). `missed` means that no node fired the occurrence in time, and the misfire
   * policy dropped it.
   */
  readonly outcome: 'enqueued' | 'waiting' | 'skipped' | 'missed';
  /** The id of the job that held the schedule's business key, if the occurrence was skipped for that reason. */
  readonly heldBy?: string;
  /** True if the occurrence was created by `trigger`, and not by the schedule's due times. */
  readonly triggered: boolean;
  /** When it was decided whether this occurrence is enqueued, waits, is skipped or was missed. */
  readonly decidedAt: Date;
  readonly jobId: string | undefined;
  /**
   * The current status of the occurrence's job. Undefined if the occurrence has no job, or if retention has deleted the
   * job.
   */
  readonly jobStatus: string | undefined;
}

/** Applies `map` to the rows among the outcomes of a write. It is for code that wraps a store. */
export function mapWrittenRows(
  outcomes: readonly WriteOutcome[],
  map: (row: ScheduleRow) => ScheduleRow,
): WriteOutcome[] {
  return outcomes.map((outcome) =>
    typeof outcome === 'object' && 'row' in outcome ? { ...outcome, row: map(outcome.row) } : outcome,
  );
}
