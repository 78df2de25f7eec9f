/**
 * Holds the signals of one schema in the memory store, and an index of the jobs that wait for signals. `MemorySteps` is
 * the main caller. This table also updates a job's step records and waits when the job ends, starts an undo, or is
 * rescheduled or redriven.
 */
import { SIGNAL_RETENTION_MS } from '../../../jobs/definition/steps.js';
import type { ControlAction } from '../../../store/jobs/job-control.js';
import { withRetriesAt } from '../../../store/rules/actions.js';
import { dueAt } from '../../../store/rules/job-state.js';
import { reaches, type StoredSignal } from '../../../store/rules/waits.js';
import { undoAfterRedrive } from '../../../store/rules/workflows.js';
import { type Moment, type NewSignal, NOTES, type WaitBranch } from '../../../store/steps/step-store.js';
import { realTime } from '../../../support/timing/clock.js';
import type { JobTable } from '../job-table.js';
import type { MemoryJob } from '../memory-job.js';
import { InboxTable } from './inbox-table.js';
import { JobSteps } from './job-steps.js';

/**
 * Returns the map key for something that a job can wait for (a topic). A topic is either a signal name with its key, or
 * the end of a batch of child jobs.
 */
export const topicOf = (name: string, key = ''): string => JSON.stringify([name, key]);

/** A wait is also listed under its tenant, or under no tenant, so that a `perTenant` signal wakes no other tenant's jobs. */
const tenantTopicOf = (topic: string, tenant = ''): string => `${topic} ${tenant}`;

export const identityOf = ({ name, key, id }: Omit<NewSignal, 'payload'>): string =>
  JSON.stringify([name, key, id]);

/**
 * True if a signal is recent enough for a wait of the job. The store's clock may be frozen in a test, so the monotonic
 * time (`rank`) decides whether the signal was sent after the job was enqueued.
 */
export const isInTimeFor = (
  job: Pick<MemoryJob, 'calledAtMs' | 'createdAt'>,
  sinceMs: number,
  { at, rank }: Moment,
): boolean => rank > job.calledAtMs || (sinceMs > 0 && at >= job.createdAt.getTime() - sinceMs);

/** Shared by the jobs of a chain: the first job's enqueue time, and the signals that ended jobs received. */
interface StoredChain extends Pick<MemoryJob, 'calledAtMs' | 'createdAt'> {
  readonly taken: Set<string>;
}

export class StepTable {
  readonly inboxes: InboxTable;
  readonly chains = new Map<string, StoredChain>();
  /** The stored signals, keyed by signal name and key (see `topicOf`), earliest first. */
  readonly signals = new Map<string, StoredSignal[]>();
  /** The payload and identity of each signal, keyed by the signal's `ref`. */
  readonly payloads = new Map<string, { readonly payload: string; readonly identity: string }>();
  /**
   * The waiting jobs, keyed by the signal or batch that they wait for (see `topicOf`). The number for each job says how
   * many times the job is currently waiting for that signal or batch.
   */
  readonly waiting = new Map<string, Map<MemoryJob, number>>();
  /**
   * The signals that were just sent, and the batches of child jobs that just ended. An entry stays here until the jobs
   * that wait for it have been woken. `topicOf` builds the entries.
   */
  readonly topicsToWake = new Set<string>();
  readonly #originals = new Map<string, StoredSignal['first']>();
  #lastRef = 0;

  constructor(
    private readonly jobs: JobTable,
    now: () => Date,
  ) {
    this.inboxes = new InboxTable(jobs);
    jobs.watch((job, _before, change) => {
      if (change?.undoCause) {
        job.steps ??= new JobSteps();
        job.steps.note(NOTES.undo, change.undoCause, now());
      }
      if (!job.steps || (change && job.isLive)) return;
      for (const step of job.steps.waits.keys()) this.unawait(job, step);
      job.steps.hasWaited = false;
    });
  }

  send(signal: NewSignal, now: Date): void {
    const topic = topicOf(signal.name, signal.key);
    const identity = identityOf(signal);
    const ref = String((this.#lastRef += 1));
    const moment = { at: now.getTime(), rank: realTime.monotonicMs() };
    const first = this.#originals.get(identity) ?? moment;
    const sent = this.signals.get(topic) ?? [];
    const { tenant, perTenant } = signal;
    sent.push({ ...moment, ref, identity, first, tenant, perTenant });
    this.signals.set(topic, sent);
    this.#originals.set(identity, first);
    this.payloads.set(ref, { payload: signal.payload, identity });
    if (perTenant) this.topicsToWake.add(tenantTopicOf(topic, tenant)).add(tenantTopicOf(topic));
    else this.topicsToWake.add(topic);
  }

  /** Returns the signals that reach a wait, earliest first. */
  signalsFor(wait: WaitBranch): readonly StoredSignal[] {
    const sent = this.signals.get(topicOf(wait.signal ?? '', wait.key)) ?? [];
    if (wait.tenant === undefined) return sent;
    const own = sent.filter((signal) => reaches(signal, wait));
    const originals = new Map(own.toReversed().map((signal) => [signal.identity, signal]));
    return own.map((signal) => ({ ...signal, first: originals.get(signal.identity) ?? signal }));
  }

  deleteSignals(shouldDelete: (signal: StoredSignal) => boolean): void {
    for (const [topic, sent] of this.signals) {
      for (const { ref, identity } of sent.filter(shouldDelete)) {
        this.payloads.delete(ref);
        this.#originals.delete(identity);
      }
      const left = sent.filter(({ ref }) => this.payloads.has(ref));
      if (left.length > 0) this.signals.set(topic, left);
      else this.signals.delete(topic);
    }
  }

  /** Notes for the chain of a job that has called `ctx.continue` which signals the job has received. */
  noteTaken({ calledAtMs, createdAt, steps }: MemoryJob, chainId: string): void {
    const { taken } = this.chains.getOrInsert(chainId, { calledAtMs, createdAt, taken: new Set() });
    for (const identity of steps?.taken ?? []) taken.add(identity);
  }

  retain(countedFrom: Date, now: Date): void {
    this.inboxes.retain(now.getTime() - SIGNAL_RETENTION_MS);
    this.deleteSignals(({ at }) => at < countedFrom.getTime() - SIGNAL_RETENTION_MS);
  }

  /**
   * Makes a job wait for the given signals, timers or batches (`branches`), and adds the job to the `waiting` index. If
   * the job already waits for one of them, that entry stays unchanged.
   */
  await(job: MemoryJob, steps: JobSteps, branches: readonly WaitBranch[], now: Date): void {
    const names = new Set(branches.map(({ step }) => step));
    for (const step of names) this.#count(job, step, -1);
    steps.open(branches, now);
    for (const step of names) this.#count(job, step, 1);
  }

  unawait(job: MemoryJob, step: string): void {
    this.#count(job, step, -1);
    job.steps?.waits.delete(step);
  }

  /**
   * Updates a job's steps after the job was rescheduled or redriven. A reschedule moves the pending retries of steps to
   * the new time. A redrive is noted among the job's step records, and the method then checks again whether any step
   * has a compensation to run.
   */
  updateAfterAction(job: MemoryJob, action: ControlAction, now: Date): void {
    const { steps } = job;
    if (!steps) return;
    if (action.kind === 'reschedule') {
      for (const [step, branches] of steps.waits)
        steps.waits.set(step, withRetriesAt(branches, dueAt(action, now)));
    }
    if (action.kind !== 'redrive') return;
    steps.note(NOTES.redriven, undefined, now);
    this.jobs.update(job, { undo: undoAfterRedrive(steps.records) });
  }

  #count(job: MemoryJob, step: string, by: number): void {
    for (const { signal, key, tenant } of job.steps?.waits.get(step) ?? []) {
      if (signal === undefined) continue;
      const shared = topicOf(signal, key);
      for (const topic of [shared, tenantTopicOf(shared, tenant)]) {
        const jobs = this.waiting.get(topic) ?? new Map<MemoryJob, number>();
        const count = (jobs.get(job) ?? 0) + by;
        if (count > 0) this.waiting.set(topic, jobs.set(job, count));
        else if (jobs.delete(job) && jobs.size === 0) this.waiting.delete(topic);
      }
    }
  }
}
