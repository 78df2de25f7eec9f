/**
 * Implements `ScheduleStore` for the memory store. `RecurringScheduler` calls this class to manage schedules, and
 * workers fire the due schedules. `store/rules/occurrences.ts` decides whether an occurrence becomes a job, waits or is
 * skipped.
 */
import { MAX_LIVE_COUNTED } from '../../../jobs/job-status.js';
import type { ScheduleDates } from '../../../jobs/definition/recurrence.js';
import { compareIds } from '../../../store/rules/claims.js';
import { isDeclared, isDormant } from '../../../store/rules/dormancy.js';
import {
  type FiringPlan,
  isOutsideDates,
  isServed,
  missedOccurrenceOf,
  occurrenceOf,
  planFiring,
  type Run,
  triggeredRun,
  triggerOutcomeOf,
  untoldAfter,
} from '../../../store/rules/firings.js';
import { ageMs, ownerOf } from '../../../store/rules/nodes.js';
import {
  decideOccurrences,
  decidePromotion,
  type OccurrenceDecision,
  triggerTimeMs,
} from '../../../store/rules/occurrences.js';
import {
  type DeletedSchedule,
  type DueAnswer,
  type DueRequest,
  type FiredJob,
  type Firing,
  type FiringOutcome,
  type LeftJob,
  type ListSchedules,
  type OccurrenceOutcome,
  type OccurrenceRow,
  type OccurrencesRequest,
  type OnHeld,
  RECURRING_LEASE,
  type ScheduleKey,
  type ScheduleMark,
  type ScheduleRow,
  ScheduleStore,
  type ScheduleWrite,
  type StoredSchedule,
  type TriggerRequest,
  type WriteOutcome,
} from '../../../store/schedules/schedule-store.js';
import { pick } from '../../../support/collections/pick.js';
import { actOn } from '../job-actions.js';
import { deepCopy } from '../copy.js';
import type { MemorySession } from '../memory-session.js';
import { cancelLeftJobs, declaringNodes, holdJobs, updateDormancy } from './dormancy.js';
import type { MemorySchedule, ScheduleTable } from './schedule-table.js';

export class MemorySchedules extends ScheduleStore<unknown> {
  readonly #table: ScheduleTable;

  constructor(private readonly session: MemorySession) {
    super();
    this.#table = session.data.schedules;
  }

  override now(): Promise<Date> {
    return this.session.run((now) => now);
  }

  override byIds(ids: readonly string[]): ReturnType<ScheduleStore['byIds']> {
    return this.session.run((now) => ({
      now,
      schedules: this.#findByIds(ids).map((one) => this.#row(one, now)),
    }));
  }

  override find(key: ScheduleKey): ReturnType<ScheduleStore['find']> {
    const { byId } = this.#table;
    return this.session.run((now) => {
      const schedule =
        'id' in key
          ? byId.get(key.id)
          : byId.values().find(({ spec }) => spec.businessKey === key.businessKey);
      return { now, row: schedule && storedOf(schedule) };
    });
  }

  override list({
    after = '',
    limit,
    tag,
    origin,
    search = '',
    removed,
  }: ListSchedules): Promise<readonly ScheduleRow[]> {
    return this.session.run((now) =>
      [...this.#table.byId.values()]
        .filter(
          ({ spec, removedAt }) =>
            spec.id > after &&
            (removed || !removedAt) &&
            (tag === undefined || spec.template.tags.includes(tag)) &&
            (origin === undefined || spec.origin === origin) &&
            [spec.id, spec.name, spec.template.name].some((text) =>
              text.toLowerCase().includes(search.toLowerCase()),
            ),
        )
        .sort((one, other) => compareIds(one.spec, other.spec))
        .slice(0, limit)
        .map((one) => this.#row(one, now)),
    );
  }

  override write(writes: readonly ScheduleWrite[]): Promise<readonly WriteOutcome[]> {
    return this.session.run((now) => writes.map((write) => this.#write(deepCopy(write), now)));
  }

  override mark(id: string, revision: string, mark: ScheduleMark): Promise<boolean> {
    return this.session.run((now) => {
      const schedule = this.#table.byId.get(id);
      if (schedule?.revision !== revision || schedule.removedAt) return false;
      if (mark.kind !== 'broken') schedule.paused = mark.kind === 'paused';
      if (mark.kind !== 'paused') schedule.fault = mark.kind === 'broken' ? mark.fault : undefined;
      Object.assign(schedule, this.#nextRevision(now), {
        nextAt: mark.kind === 'resumed' ? deepCopy(mark.nextAt) : undefined,
      });
      return true;
    });
  }

  override delete(
    ids: readonly string[],
    sparedJobIds?: readonly string[],
    keepsDeclared = false,
  ): Promise<readonly DeletedSchedule[]> {
    return this.session.run((now) =>
      this.#findByIds(ids)
        .filter(
          ({ spec, removedAt }) =>
            !keepsDeclared || !isDeclared({ ...spec, removedAt }, declaringNodes(this.session.data), now),
        )
        .map((schedule) => {
          this.#table.byId.delete(schedule.spec.id);
          return { id: schedule.spec.id, canceled: this.#cancelJobs(schedule, now, sparedJobIds) };
        }),
    );
  }

  override due({ node, leaseMs, limit, except = [] }: DueRequest): Promise<DueAnswer> {
    return this.session.run((now) => {
      const { leases } = this.session.data;
      const all = [...this.#table.byId.values()].flatMap(
        ({ spec, revision, anchor, nextAt, lastAt, untold, dormantAt, wokeAt }) =>
          nextAt && nextAt <= now && !dormantAt
            ? { ...spec, revision, anchor, nextAt, lastAt, untold, ...(wokeAt && { wokeAt }) }
            : [],
      );
      const isHeld = all.length > 0 && !leases.take(RECURRING_LEASE, ownerOf(node), leaseMs, now);
      const due = isHeld ? [] : all.filter(({ id }) => !except.includes(id));
      due.sort((one, other) => one.nextAt.getTime() - other.nextAt.getTime() || compareIds(one, other));
      return {
        now,
        heldForMs: isHeld ? leases.remainingMs(RECURRING_LEASE, now) : undefined,
        due: due.slice(0, limit),
        broken: [],
        more: due.length > limit,
        promotable: this.#table.promotable().length > 0,
        nextInMs: this.#table.nextInMs(now, now.getTime()),
      };
    });
  }

  override fire(firings: readonly Firing[]): Promise<readonly FiringOutcome[]> {
    return this.session.run((now) => firings.map((firing) => this.#fire(deepCopy(firing), now)));
  }

  override promote(limit: number, onHeld?: OnHeld): Promise<readonly FiredJob[]> {
    return this.session.run((now) =>
      this.#table
        .promotable()
        .slice(0, limit)
        .flatMap((schedule) => {
          const decision = decidePromotion(this.#table.stateOf(schedule)) ?? 'held';
          const runs = schedule.waiting.splice(0, decision === 'enqueued' ? 1 : Infinity);
          const { outcome } = this.#apply(
            schedule,
            runs.map((run) => [run, decision]),
            now,
          );
          if (decision === 'held') for (const { missed } of runs) schedule.untold += missed;
          for (const held of outcome.held ?? []) onHeld?.(held);
          return outcome.jobs;
        }),
    );
  }

  override trigger(request: TriggerRequest): Promise<OccurrenceOutcome | undefined> {
    return this.session.run((now): OccurrenceOutcome | undefined => {
      const schedule = this.#table.byId.get(request.id);
      if (!schedule || schedule.removedAt) return undefined;
      const { lane, priority } = schedule.spec.template;
      const nodes = this.session.data.cluster.disabledBy(lane, priority);
      if (nodes.length > 0) return { outcome: 'disabled', lane, priority, nodes };
      const atMs = triggerTimeMs(now.getTime(), schedule.nextAt, (ms) => schedule.occurrences.has(ms));
      const run = triggeredRun(deepCopy(request), schedule.spec, atMs, now);
      const plan = this.#decide(schedule, [run], now);
      if (schedule.dormantAt) holdJobs(this.session.data, this.#table.liveJobs(schedule), 'dormant', now);
      return triggerOutcomeOf(run, plan);
    });
  }

  override occurrences({
    scheduleId,
    limit,
    before,
    since,
  }: OccurrencesRequest): Promise<readonly OccurrenceRow[]> {
    return this.session.run((now) =>
      [...(this.#table.byId.get(scheduleId)?.occurrences.values() ?? [])]
        .filter(({ scheduledFor: at }) => (!before || at < before) && (!since || at >= since))
        .sort((one, other) => other.scheduledFor.getTime() - one.scheduledFor.getTime())
        .slice(0, limit)
        .map((one) => ({ ...one, jobStatus: this.session.data.jobs.get(one.jobId ?? '')?.statusAt(now) })),
    );
  }

  override liveJobId(id: string): Promise<string | undefined> {
    return this.session.run(
      () => this.#findByIds([id]).flatMap((one) => [...this.#table.liveJobs(one)])[0]?.id,
    );
  }

  override updateDormancy(): Promise<void> {
    return this.session.run((now) => updateDormancy(this.session.data, now));
  }

  override cancelLeftJobs(jobIds?: readonly string[]): Promise<readonly LeftJob[]> {
    return this.session.run((now) => cancelLeftJobs(this.session.data, now, jobIds));
  }

  override sweep(windowMs: number): Promise<readonly string[]> {
    return this.session.run((now) => {
      const annotated = new Set(this.#nodes().flatMap(({ schedules = [] }) => schedules));
      const removed: string[] = [];
      for (const [id, schedule] of this.#table.byId) {
        const { dormantAt } = schedule;
        if (annotated.has(id) || !dormantAt || ageMs(dormantAt, now) < windowMs) continue;
        Object.assign(schedule, this.#nextRevision(schedule.updatedAt), {
          removedAt: now,
          dormantAt: undefined,
          nextAt: undefined,
        });
        this.#cancelJobs(schedule, now);
        for (const run of schedule.waiting.splice(0)) skip(schedule, run, now);
        removed.push(id);
      }
      updateDormancy(this.session.data, now, true);
      cancelLeftJobs(this.session.data, now);
      return removed;
    });
  }

  override forget(maxAgeMs: number, signal?: AbortSignal): Promise<number> {
    return this.session.run((now) => {
      signal?.throwIfAborted();
      let deleted = 0;
      for (const [id, { occurrences, removedAt }] of this.#table.byId) {
        for (const [ms, { outcome, decidedAt }] of occurrences)
          if (outcome !== 'waiting' && ageMs(decidedAt, now) > maxAgeMs && occurrences.delete(ms))
            deleted += 1;
        if (removedAt && ageMs(removedAt, now) > maxAgeMs) this.#table.byId.delete(id);
      }
      return deleted;
    });
  }

  #write({ spec, revision, anchor, nextAt, wantsRow }: ScheduleWrite, now: Date): WriteOutcome {
    const { byId } = this.#table;
    for (const [id, other] of spec.businessKey === undefined ? [] : byId)
      if (other.spec.businessKey === spec.businessKey && id !== spec.id) return { heldBy: id };
    const known = byId.get(spec.id);
    if (known?.revision !== revision) return 'conflict';
    const schedule: MemorySchedule = {
      ...(known ?? {
        createdAt: now,
        occurrences: new Map(),
        waiting: [],
        lastAt: undefined,
        paused: false,
        untold: 0,
      }),
      ...this.#nextRevision(now),
      spec,
      anchor,
      nextAt: nextAt === 'keep' ? known?.nextAt : nextAt,
      fault: undefined,
      dormantAt: known?.dormantAt,
      removedAt: undefined,
    };
    byId.set(spec.id, schedule);
    if (known) skipOutsideDates(known, spec, now);
    return wantsRow ? { now, row: this.#row(schedule, now) } : 'written';
  }

  #fire({ id, revision, nextAt, advanceTo, runs, missed }: Firing, now: Date): FiringOutcome {
    const schedule = this.#table.byId.get(id);
    if (
      schedule?.revision !== revision ||
      schedule.dormantAt ||
      schedule.nextAt?.getTime() !== nextAt.getTime()
    )
      return { id, outcome: 'superseded' };
    schedule.nextAt = advanceTo;
    const plan = this.#decide(schedule, runs, now);
    for (const range of missed)
      if (!schedule.occurrences.has(range.from.getTime()))
        schedule.occurrences.set(range.from.getTime(), missedOccurrenceOf(range, now));
    schedule.untold = untoldAfter(schedule.untold, missed, plan);
    return plan.outcome;
  }

  /**
   * Decides whether each due run of a schedule becomes a job, is queued or is skipped, and stores the decision. A run
   * is ignored if a decision for the same time is already stored, so that one scheduled time never creates two jobs.
   */
  #decide(schedule: MemorySchedule, runs: readonly Run[], now: Date): FiringPlan {
    const decided = decideOccurrences(runs, this.#table.stateOf(schedule));
    return this.#apply(
      schedule,
      decided.filter(([{ at }]) => !schedule.occurrences.has(at.getTime())),
      now,
    );
  }

  #apply(schedule: MemorySchedule, decided: readonly [Run, OccurrenceDecision][], now: Date): FiringPlan {
    const plan = planFiring(schedule, decided, this.#table.stateOf(schedule), now);
    for (const job of plan.jobs) this.session.data.jobs.add(job, now);
    for (const [run, occurrence] of plan.occurrences) {
      schedule.occurrences.set(run.at.getTime(), occurrence);
      if (occurrence.outcome === 'waiting')
        schedule.waiting.splice(schedule.waiting.findLastIndex(({ at }) => at < run.at) + 1, 0, run);
    }
    schedule.lastAt = plan.lastAt;
    return plan;
  }

  /** Cancels the schedule's live jobs, and returns their ids. A running job is held instead. */
  #cancelJobs(schedule: MemorySchedule, now: Date, sparedJobIds: readonly string[] = []): string[] {
    const { data } = this.session;
    const live = () => [...this.#table.liveJobs(schedule)].filter(({ id }) => !sparedJobIds.includes(id));
    const canceled = live()
      .filter(({ state }) => state.status !== 'running')
      .flatMap((job) => actOn(data, job, { kind: 'cancel' }, now)?.id ?? []);
    holdJobs(data, live(), 'deleted', now);
    return canceled;
  }

  #findByIds(ids: readonly string[]): MemorySchedule[] {
    return [...new Set(ids)].flatMap((id) => this.#table.byId.get(id) ?? []);
  }

  #nextRevision(updatedAt: Date): Pick<MemorySchedule, 'revision' | 'updatedAt'> {
    return { revision: String((this.#table.lastRevision += 1)), updatedAt };
  }

  #nodes() {
    return [...this.session.data.cluster.nodes.values()].map(({ registration }) => registration);
  }

  #row(schedule: MemorySchedule, now: Date): ScheduleRow {
    const { spec, removedAt } = schedule;
    const { waiting, isSwitchedOff: switchedOff } = this.#table.stateOf(schedule);
    return {
      ...storedOf(schedule),
      liveJobs: Math.min(this.#table.liveJobs(schedule).size, MAX_LIVE_COUNTED),
      waiting,
      switchedOff,
      served: isServed(spec, this.#nodes()),
      dormant: isDormant({ ...spec, removedAt }, declaringNodes(this.session.data), now),
    };
  }
}

function storedOf(schedule: MemorySchedule): StoredSchedule {
  return {
    ...schedule.spec,
    ...pick(schedule, ['revision', 'anchor', 'nextAt', 'lastAt', 'paused', 'fault']),
    ...pick(schedule, ['createdAt', 'updatedAt', 'removedAt']),
    ...(schedule.dormantAt && { dormantSince: schedule.dormantAt }),
  };
}

/** Skips the waiting runs that the schedule's new dates exclude. */
function skipOutsideDates(schedule: MemorySchedule, dates: ScheduleDates, now: Date): void {
  for (const run of schedule.waiting.splice(0)) {
    if (isOutsideDates(run, dates)) skip(schedule, run, now);
    else schedule.waiting.push(run);
  }
}

function skip({ occurrences }: MemorySchedule, run: Run, now: Date): void {
  occurrences.set(run.at.getTime(), occurrenceOf(run, 'skipped', now));
}
