/** Steps, signals and batches of an application under test without a database. `test/testing/steps.spec.ts` compares them with PostgreSQL. */
import { type BatchProgress } from '../../jobs/batches.js';
import { type StepInfo } from '../../jobs/steps.js';
import { type ClaimRef } from '../../store/job-store.js';
import {
  BATCH_END,
  type BatchState,
  type CheckedBatches,
  type NewBatch,
  type NewSignal,
  type OpenBranch,
  type OpenWaitsState,
  type SentSignal,
  StepStore,
  type StepWrite,
  type Unserved,
  type WaitCheck,
  type WaitEndings,
  type Woken,
} from '../../store/step-store.js';
import { TestingNeedsDatabaseError } from '../testing-errors.js';
import { BatchList } from './batch-list.js';
import { type ListedJob } from './listed-job.js';
import { type ListedBranch } from './listed-steps.js';

const identityOf = ({ name, key, id }: NewSignal): string => JSON.stringify([name, key, id]);

export class StepList extends StepStore {
  readonly batches: BatchList;
  readonly #signals: { readonly signal: NewSignal; readonly atMs: number }[] = [];
  /** What no job was woken for yet. */
  readonly #news: Pick<NewSignal, 'name' | 'key'>[] = [];

  constructor(
    private readonly jobs: { readonly now: Date; all(): ListedJob[]; job(id: string): ListedJob | undefined },
  ) {
    super();
    this.batches = new BatchList(jobs);
  }

  get signalsSent(): number {
    return this.#signals.length;
  }

  /** Records go with their jobs. */
  clear(): void {
    this.#signals.length = this.#news.length = 0;
    this.batches.clear();
  }

  override load(claims: readonly ClaimRef[]): ReturnType<StepStore['load']> {
    const jobs = claims.flatMap((claim) => this.#held(claim) ?? []);
    return Promise.resolve(new Map(jobs.map(({ id, steps }) => [id, steps.records])));
  }

  override loadPage(claim: ClaimRef): ReturnType<StepStore['loadPage']> {
    const job = this.#held(claim);
    return Promise.resolve(job && { records: job.steps.records, next: undefined });
  }

  override loadResults(claim: ClaimRef, names: readonly string[]): ReturnType<StepStore['loadResults']> {
    const wanted = new Set(names);
    const found = this.#held(claim)?.steps.records.filter(
      ({ name, state }) => state === 'succeeded' && wanted.has(name),
    );
    return Promise.resolve(found && new Map(found.map(({ name, value }) => [name, value])));
  }

  override write(writes: readonly StepWrite[]): Promise<Unserved> {
    return Promise.resolve(
      this.#serve(writes, (job, write) => {
        job.steps.write(write, this.jobs.now, this.signalsSent);
        if (write.advances) job.failures = 0;
      }),
    );
  }

  override writeWithin(): Promise<never> {
    return Promise.reject(new TestingNeedsDatabaseError('StepStore.writeWithin'));
  }

  override requireStorable(): Promise<void> {
    return Promise.resolve();
  }

  override isWritable(): Promise<never> {
    return Promise.reject(new TestingNeedsDatabaseError('StepStore.isWritable'));
  }

  override noteWithin(): Promise<never> {
    return Promise.reject(new TestingNeedsDatabaseError('StepStore.noteWithin'));
  }

  override checkWaits(checks: readonly WaitCheck[]): ReturnType<StepStore['checkWaits']> {
    const jobs = checks.flatMap((check) => this.#held(check) ?? []);
    return Promise.resolve(new Map(jobs.map((job) => [job.id, this.#waitsOf(job)])));
  }

  override endWaits(jobs: readonly WaitEndings[]): ReturnType<StepStore['endWaits']> {
    const values = new Map<string, Map<string, string>>();
    const unserved = this.#serve(jobs, (job, { endings }) => {
      const ofJob = new Map<string, string>();
      for (const { step, branch, signalRef, answerNo } of endings) {
        const signal = signalRef === undefined ? undefined : this.#signals[Number(signalRef)]?.signal;
        const value = `{"key":${JSON.stringify(branch)},"value":${signal?.payload ?? 'null'}}`;
        job.steps.endWait(step, { value, answerNo }, signal && identityOf(signal), this.jobs.now);
        if (!step.startsWith('@')) job.failures = 0;
        ofJob.set(step, value);
      }
      values.set(job.id, ofJob);
    });
    return Promise.resolve({ ...unserved, values });
  }

  override steps(jobId: string): Promise<readonly StepInfo[]> {
    return Promise.resolve(this.jobs.job(jobId)?.steps.infos() ?? []);
  }

  override signal(signal: NewSignal): Promise<void> {
    this.#signals.push({ signal, atMs: this.jobs.now.getTime() });
    this.#news.push(signal);
    return Promise.resolve();
  }

  /** Names no streams: no claim waits to be told. */
  override wake(): Promise<Woken> {
    const news = this.#news.splice(0);
    const isNews = ({ signal, key }: ListedBranch): boolean =>
      news.some((one) => one.name === signal && one.key === key);
    for (const job of this.jobs.all().filter(({ steps }) => steps.branches.some(isNews))) {
      if (job.status === 'running') job.steps.woken = true;
      else if (job.sleepsAt(this.jobs.now)) {
        job.steps.waits = false;
        job.scheduledAt = this.#headBefore(job);
      }
    }
    return Promise.resolve({ streams: [], again: undefined });
  }

  override isAwaited({ name, key }: Pick<NewSignal, 'name' | 'key'>): Promise<boolean> {
    const branches = this.jobs.all().flatMap(({ steps }) => steps.branches);
    return Promise.resolve(branches.some((one) => one.signal === name && one.key === key));
  }

  /** Nothing is committed here that the waker is not told of, so no sweep is needed. */
  override isInUse(): Promise<boolean> {
    return Promise.resolve(false);
  }

  override openBatch(batch: NewBatch): Promise<BatchState> {
    return Promise.resolve(this.batches.open(batch));
  }

  override closeBatch(id: string, how: 'sent' | 'stopped'): Promise<void> {
    this.batches.close(id, how);
    return Promise.resolve();
  }

  override checkBatches(which: Parameters<StepStore['checkBatches']>[0]): Promise<CheckedBatches> {
    const checked = this.batches.check('ids' in which ? which.ids : this.batches.openIds);
    for (const key of checked.ended) this.#news.push({ name: BATCH_END, key });
    return Promise.resolve(checked);
  }

  override batch(id: string): Promise<BatchState | undefined> {
    return Promise.resolve(this.batches.state(id));
  }

  override batchProgress(id: string): Promise<BatchProgress | undefined> {
    return Promise.resolve(this.batches.progress(id));
  }

  #held({ id, claimSeq }: ClaimRef): ListedJob | undefined {
    const job = this.jobs.job(id);
    return job?.isHeldBy(claimSeq) ? job : undefined;
  }

  #serve<Claim extends ClaimRef>(
    claims: readonly Claim[],
    work: (job: ListedJob, claim: Claim) => void,
  ): Unserved {
    const lost: string[] = [];
    for (const claim of claims) {
      const job = this.#held(claim);
      if (job) work(job, claim);
      else lost.push(claim.id);
    }
    return { lost, skipped: [] };
  }

  /** The clock stands still, so much happens at the same time. The number of signals sent before then decides the order. */
  #waitsOf(job: ListedJob): OpenWaitsState {
    const sources = new Map<string, { signals: SentSignal[]; isCut: false }>();
    const branches = job.steps.branches.map((listed): OpenBranch => {
      const { step, branch, signal, key = '', sinceMs, signalsBefore } = listed;
      if (signal !== undefined && signal !== BATCH_END) {
        const source = JSON.stringify([signal, key, sinceMs]);
        if (!sources.has(source)) sources.set(source, { signals: this.#untaken(job, listed), isCut: false });
        return { step, branch, source };
      }
      const time = signal === BATCH_END ? this.batches.endOf(key) : listed.until;
      const hasCome = time !== undefined && time <= this.jobs.now;
      return { step, branch, came: hasCome ? { at: time.getTime(), rank: signalsBefore - 0.5 } : undefined };
    });
    return { branches, sources };
  }

  #untaken(job: ListedJob, { signal: name, key = '', sinceMs = 0 }: ListedBranch): SentSignal[] {
    const counts = ({ at, rank }: SentSignal): boolean =>
      sinceMs > 0 ? at >= job.createdAt.getTime() - sinceMs : rank >= job.signalsBefore;
    const sent = this.#signals.flatMap(({ signal, atMs: at }, rank) =>
      signal.name === name && signal.key === key
        ? [{ at, rank, ref: String(rank), identity: identityOf(signal) }]
        : [],
    );
    const tooEarly = new Set(sent.filter((one) => !counts(one)).map(({ identity }) => identity));
    return sent.filter(({ identity }) => !tooEarly.has(identity) && !job.steps.took.has(identity));
  }

  /** A woken job goes to the head of its stream. */
  #headBefore({ job: { lane }, priority }: ListedJob): Date {
    return this.jobs
      .all()
      .filter(
        (one) =>
          one.status === 'pending' && !one.limits && one.job.lane === lane && one.priority === priority,
      )
      .reduce((head, { scheduledAt }) => (scheduledAt < head ? scheduledAt : head), this.jobs.now);
  }
}
