/** The batches of the list, by the rules of `stores/postgres/steps/batches.ts`: nothing counts their jobs as they end. */
import { type BatchProgress } from '../../jobs/batches.js';
import { type BatchState, type CheckedBatches, type NewBatch } from '../../store/step-store.js';
import { type ListedJob } from './listed-job.js';

interface ListedBatch extends NewBatch {
  failsFast: boolean;
  sent: number;
  closed: boolean;
  /** All of its payloads were sent. */
  whole: boolean;
  stopped: boolean;
  endedAt: Date | undefined;
}

export class BatchList {
  readonly #batches = new Map<string, ListedBatch>();

  constructor(private readonly jobs: { readonly now: Date; all(): ListedJob[] }) {}

  get openIds(): string[] {
    return [...this.#batches.values()].filter(({ endedAt }) => !endedAt).map(({ id }) => id);
  }

  open(batch: NewBatch): BatchState {
    const known = this.#batches.get(batch.id) ?? {
      ...batch,
      sent: 0,
      closed: false,
      whole: false,
      stopped: false,
      endedAt: undefined,
    };
    this.#batches.set(batch.id, known);
    return this.#stateOf(known);
  }

  /** For so many jobs, from that index on. False: it has others in these places, or takes no more. */
  takePlaces(id: string, index: number, count: number): boolean {
    const batch = this.#batches.get(id);
    if (batch?.sent !== index || batch.closed) return false;
    batch.sent += count;
    return true;
  }

  close(id: string, how: 'sent' | 'stopped'): void {
    const batch = this.#batches.get(id);
    if (!batch || batch.endedAt) return;
    batch.closed = true;
    batch.whole ||= how === 'sent';
    batch.stopped ||= how === 'stopped';
  }

  /** One of its jobs was redriven. */
  reopen(id: string): void {
    const batch = this.#batches.get(id);
    if (!batch?.endedAt || !batch.whole) return;
    batch.endedAt = undefined;
    batch.failsFast = false;
    batch.stopped = false;
  }

  check(ids: readonly string[]): CheckedBatches {
    const [ended, stopping]: [string[], string[]] = [[], []];
    for (const id of ids) {
      const batch = this.#batches.get(id);
      if (!batch || batch.endedAt) continue;
      const { live, hasTooMany } = this.#count(batch);
      if (batch.failsFast && hasTooMany && !(batch.closed && live === 0)) this.close(id, 'stopped');
      if (batch.closed && live === 0) {
        batch.endedAt = this.jobs.now;
        ended.push(id);
      } else if (batch.stopped) stopping.push(id);
    }
    return { ended, stopping, next: undefined };
  }

  endOf(id: string): Date | undefined {
    return this.#batches.get(id)?.endedAt;
  }

  state(id: string): BatchState | undefined {
    const batch = this.#batches.get(id);
    return batch && this.#stateOf(batch);
  }

  progress(id: string): BatchProgress | undefined {
    const batch = this.#batches.get(id);
    if (!batch) return undefined;
    const { name, status, parentId } = this.#stateOf(batch);
    const { live, counts } = this.#count(batch);
    return { id, name, status, parentId, live, ...counts };
  }

  clear(): void {
    this.#batches.clear();
  }

  #stateOf(batch: ListedBatch): BatchState {
    const { id, name, parentId, sent, closed, stopped, endedAt } = batch;
    const known = { id, name, parentId, sent };
    if (!endedAt)
      return { ...known, status: stopped ? 'stopping' : closed ? 'running' : 'sending', counts: undefined };
    const { counts, hasTooMany } = this.#count(batch);
    return { ...known, status: stopped || hasTooMany ? 'failed' : 'succeeded', counts };
  }

  /** Those that succeeded are the rest: they may have kept no history. */
  #count({ id, sent: total, maxFailures = Infinity }: ListedBatch) {
    const jobs = this.jobs.all().filter(({ job }) => job.batch?.id === id);
    const live = jobs.filter(({ isLive }) => isLive).length;
    const failed = jobs.filter(({ status }) => status === 'failed').length;
    const canceled = jobs.filter(({ status }) => status === 'canceled').length;
    const counts = { total, succeeded: total - live - failed - canceled, failed, canceled };
    return { live, counts, hasTooMany: failed + canceled > maxFailures };
  }
}
