/** Watches the jobs of a run through the public API, as a dashboard would, and writes what it sees into the history. */
import { type INestApplicationContext } from '@nestjs/common';
import { type JobInfo, JobScheduler, RecurringScheduler, type StoreError } from '../../../lib/index.js';
import { realTime } from '../../../lib/support/timing/clock.js';
import { retry } from '../../../lib/support/timing/retry.js';
import { type Ending, type History, type JobHistory, type JobSnapshot, type Sample } from '../history.js';
import { isSideJob, LEFTOVER, type Workload } from '../workload/workload.js';
import { noteAccountJobs } from './accounts.js';
import { noteDigestAtEnd } from './decorated-schedule.js';
import { type Payload } from './definitions.js';
import { oldNameOf } from './renames.js';
import { noteOrderJob } from './orders.js';
import { otherTenant } from '../workload/tenancy.js';
import { probeAsStranger, probeAtEnd, probeSchedules } from './tenant-probes.js';

export const FAILURE_SUFFIX = '#failed';
const LIVE = ['pending', 'waiting', 'running', 'paused'] as const;
/** A real database can commit the end of a job a while after the time that it stores for that end. */
const LATE_COMMIT_MS = 2_000;
const SNAPSHOT_TOO_OLD = 'MongoDB 239';

export class Observer {
  readonly #scheduler: JobScheduler;
  readonly #probedIds = new Set<string>();
  #lastCheck: Promise<unknown> = Promise.resolve();

  constructor(
    private readonly app: INestApplicationContext,
    private readonly history: History,
    private readonly workload: Workload,
  ) {
    this.#scheduler = app.get(JobScheduler);
  }

  /** Takes a sample of the live jobs, and notes the jobs that have ended. Checks never overlap, so the samples are in order. */
  check(): Promise<Sample> {
    const check = this.#lastCheck.then(() => this.#check());
    this.#lastCheck = check;
    return check;
  }

  /** Notes the endings of these jobs, without taking a sample. */
  async noteEndings(ids: readonly string[]): Promise<void> {
    const noting = this.#lastCheck.then(async () => {
      for (const info of await this.#find({ id: [...ids] })) await this.#noteEnding(info);
    });
    this.#lastCheck = noting;
    await noting;
  }

  /** True if some schedule has an occurrence that it has yet to fire. */
  async hasOpenSchedule(): Promise<boolean> {
    const recurring = this.app.get(RecurringScheduler);
    const schedules = await Promise.all([...this.history.schedules.keys()].map((id) => recurring.get(id)));
    return schedules.some((each) => each && (each.nextOccurrence !== undefined || each.waiting > 0));
  }

  /** Notes the final state of everything. */
  async finish(): Promise<void> {
    const { history } = this;
    const remaining = await this.#find({});
    for (const info of remaining) {
      history.remainingIds.add(info.id);
      await this.#noteEnding(info);
    }
    for (const [id, schedule] of history.schedules)
      schedule.occurrences = await this.app.get(RecurringScheduler).occurrences(id, { limit: 200 });
    for await (const { id } of this.#scheduler.findAll({ name: LEFTOVER })) history.leftoverIds.add(id);
    await noteDigestAtEnd(this.app, history);
    const keptIds = remaining.flatMap((info) => (info.endedAt && !this.#isDropped(info) ? info.id : []));
    if (!this.workload.settings.tenancy) return;
    await probeSchedules(this.app.get(RecurringScheduler), history);
    await probeAtEnd(this.#scheduler, history, keptIds);
  }

  async #check(): Promise<Sample> {
    const { history } = this;
    const sinceMs = (history.samples.at(-1)?.fromMs ?? 0) - LATE_COMMIT_MS;
    const { fromMs } = history.begin();
    const live = await this.#find({ status: [...LIVE] });
    const jobs = new Map(live.map((info) => [this.#jobOf(info).id, this.#snapshotOf(info)]));
    const sample = { fromMs, toMs: history.nowMs, jobs };
    history.samples.push(sample);
    for (const info of await this.#find({ ended: { from: new Date(history.originMs + sinceMs) } }))
      await this.#noteEnding(info);
    const fresh = this.workload.settings.tenancy && live.find(({ id }) => !this.#probedIds.has(id));
    if (!fresh) return sample;
    this.#probedIds.add(fresh.id);
    await probeAsStranger(this.#scheduler, history, fresh, otherTenant(fresh.tenant));
    return sample;
  }

  /** Leaves out the side jobs, which do not count against the bound on the jobs of a run. */
  async #find(filter: Parameters<JobScheduler['find']>[0]): Promise<readonly JobInfo[]> {
    const found: JobInfo[] = [];
    let cursor: string | undefined;
    do {
      // The MongoDB of the tests keeps a snapshot for only 5 s, which a busy machine can exceed.
      const page = await retry(() => this.#scheduler.find(filter, { limit: 1_000, cursor }), {
        clock: realTime,
        delayMs: (error, failures) =>
          failures < 3 && (error as StoreError).sourceCode === SNAPSHOT_TOO_OLD ? 0 : undefined,
      });
      found.push(...page.jobs.filter(({ name }) => !isSideJob(name)));
      for (const job of page.jobs) noteOrderJob(this.history, job);
      await noteAccountJobs(this.#scheduler, this.history, page.jobs);
      if (found.length > 1_000)
        throw new Error('The run has more than 1000 jobs, which no workload explains.');
      cursor = page.cursor;
    } while (cursor);
    return found;
  }

  #jobOf(info: JobInfo): JobHistory {
    const isFailureJob = info.name.endsWith(FAILURE_SUFFIX);
    const { label } = (
      isFailureJob ? (info.payload as { payload: Payload }).payload : info.payload
    ) as Payload;
    const createdMs = this.history.msOf(info.createdAt);
    const job = this.history.noteJob(info.id, info.name, label);
    return Object.assign(job, { createdMs, priority: info.priority, parentId: info.parentId });
  }

  #snapshotOf(info: JobInfo): JobSnapshot {
    const { status, failures, crashes, executions, node, waitingFor } = info;
    return {
      ...{ status, failures, crashes, executions, node },
      claimSeq: Number(info.claimSeq),
      dueMs: this.history.msOf(info.scheduledAt),
      isUndoing: info.undoing === true,
      progress: info.progress as number | undefined,
      waitsAt:
        waitingFor?.reason === 'step'
          ? waitingFor.waits[0] && oldNameOf(waitingFor.waits[0].step)
          : undefined,
    };
  }

  /** MongoDB shows the remains of a dropped job for a moment. */
  #isDropped({ name, status, payload }: JobInfo): boolean {
    return (
      status === 'succeeded' &&
      !this.history.plans.get((payload as Payload).label)?.isCalled &&
      this.workload.definitions.some((each) => each.dropsHistory && each.name === name)
    );
  }

  async #noteEnding(info: JobInfo): Promise<void> {
    const { history } = this;
    const { endings } = this.#jobOf(info);
    const { id, status, failures, crashes, result, error, endedAt } = info;
    const claimSeq = Number(info.claimSeq);
    if (this.#isDropped(info)) return;
    if (!endedAt || endings.some((each) => each.claimSeq === claimSeq && each.status === status)) return;
    const executions = (await this.#scheduler.executions(id)).map((each) => ({
      claimSeq: Number(each.claimSeq),
      outcome: each.outcome,
      node: each.node,
      isDatabaseFault: each.error?.startsWith('Database fault') === true,
      hasLostConnection: /^\w+: (ENQUEUE_IN_DOUBT|TRANSACTION_CUT_OFF)/.test(each.error ?? ''),
      isHeld: each.outcome === 'snoozed' && each.error?.startsWith('StepsChangedError') === true,
      endedMs: each.endedAt ? history.msOf(each.endedAt) : Infinity,
    }));
    const steps = (await this.#scheduler.steps(id)).map((step) => ({ ...step, name: oldNameOf(step.name) }));
    const ending: Ending = {
      status,
      failures,
      crashes,
      result,
      error,
      claimSeq,
      executions,
      steps,
      atMs: history.msOf(endedAt),
    };
    endings.push(ending);
  }
}
