import { uuidv7 } from 'uuidv7';
import { claimOrder } from '../../jobs/priority.js';
import { FAIR_ROUND_EVERY, LOOP_EXECUTIONS } from '../../jobs/turns.js';
import { lineOf } from './limit-standing.js';
import { type ListedJob } from './listed-job.js';

/** The clock stands still, so an id says what was earlier. */
interface Moment {
  readonly ms: number;
  readonly id: string;
}

/**
 * The order among jobs with limits, as in PostgreSQL. A line with a key goes to the back when it starts a job, and a woken job goes
 * before the backlog of its priority.
 */
export class ServedLines {
  #served = new Map<string, Moment>();
  /** For each limit: the starts of woken jobs since the last start from the backlog. */
  readonly #wokenInARow = new Map<string, number>();

  constructor(private readonly priorityBoostMs: number) {}

  started(job: ListedJob, now: Date): void {
    for (const { limit } of job.limits?.turns ?? [])
      this.#wokenInARow.set(limit, job.isResumed ? (this.#wokenInARow.get(limit) ?? 0) + 1 : 0);
    if (job.limits?.turns.some(({ key, rateKey }) => key || rateKey))
      this.#served.set(anyLineOf(job), { ms: now.getTime(), id: uuidv7() });
  }

  /** Forgets the lines that none of these jobs stands in. */
  keep(pending: readonly ListedJob[]): void {
    const lines = new Set(pending.filter(({ limits }) => limits).map(anyLineOf));
    this.#served = new Map([...this.#served].filter(([line]) => lines.has(line)));
  }

  /** Of the due jobs of a lane, those with limits, the next first. */
  inOrder(due: readonly ListedJob[], now: Date): ListedJob[] {
    const oldestMs = new Map<number, number>();
    for (const job of due)
      oldestMs.set(job.priority, Math.min(this.#since(job).ms, oldestMs.get(job.priority) ?? Infinity));
    return due
      .filter(({ limits }) => limits)
      .map((job) => {
        const since = this.#since(job);
        const from = this.goesFirst(job) ? { ms: oldestMs.get(job.priority) ?? since.ms, id: '' } : since;
        const level = claimOrder(job.priority, now.getTime() - from.ms, this.priorityBoostMs);
        return { job, since, from, level };
      })
      .sort(
        (one, other) =>
          other.level - one.level || compare(one.from, other.from) || compare(one.since, other.since),
      )
      .map(({ job }) => job);
  }

  /** Where the database leaves a fair round to chance, the list counts, so that tests repeat. */
  goesFirst(job: ListedJob): boolean {
    if (!job.isResumed || !job.limits) return false;
    const isFairRound = job.limits.turns.some(
      ({ limit }) => (this.#wokenInARow.get(limit) ?? 0) >= FAIR_ROUND_EVERY - 1,
    );
    const isOneOfMany = job.limits.order === 'none' && this.#since(job).id !== job.id;
    return !(isFairRound && (job.begun >= LOOP_EXECUTIONS || isOneOfMany));
  }

  #since(job: ListedJob): Moment {
    const due = { ms: job.scheduledAt.getTime(), id: job.id };
    const served = job.limits && this.#served.get(anyLineOf(job));
    return served && compare(served, due) > 0 ? served : due;
  }
}

const compare = (one: Moment, other: Moment): number =>
  one.ms - other.ms || Number(one.id > other.id) - Number(one.id < other.id);

const anyLineOf = (one: ListedJob): string =>
  lineOf(one) ?? JSON.stringify([one.job.name, one.job.lane, one.priority, one.limits?.turns, one.isResumed]);
