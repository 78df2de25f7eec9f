import { uuidv7 } from 'uuidv7';
import { claimOrder } from '../../jobs/priority.js';
import { lineOf } from './limit-standing.js';
import { type ListedJob } from './listed-job.js';

/** The clock stands still, so an id says what was earlier. */
interface Moment {
  readonly ms: number;
  readonly id: string;
}

/** Fairness among keys, as in PostgreSQL: a line with a key goes to the back when it starts a job. */
export class ServedLines {
  #served = new Map<string, Moment>();

  constructor(private readonly priorityBoostMs: number) {}

  started(job: ListedJob, now: Date): void {
    if (job.limits?.turns.some(({ key, rateKey }) => key || rateKey))
      this.#served.set(anyLineOf(job), { ms: now.getTime(), id: uuidv7() });
  }

  /** Forgets the lines that none of these jobs stands in. */
  keep(pending: readonly ListedJob[]): void {
    const lines = new Set(pending.filter(({ limits }) => limits).map(anyLineOf));
    this.#served = new Map([...this.#served].filter(([line]) => lines.has(line)));
  }

  /** Jobs with limits, the next first. */
  inOrder(jobs: readonly ListedJob[], now: Date): ListedJob[] {
    return jobs
      .map((job) => {
        const due = { ms: job.scheduledAt.getTime(), id: job.id };
        const served = this.#served.get(anyLineOf(job));
        const since = served && compare(served, due) > 0 ? served : due;
        return {
          job,
          since,
          level: claimOrder(job.priority, now.getTime() - since.ms, this.priorityBoostMs),
        };
      })
      .sort((one, other) => other.level - one.level || compare(one.since, other.since))
      .map(({ job }) => job);
  }
}

const compare = (one: Moment, other: Moment): number =>
  one.ms - other.ms || Number(one.id > other.id) - Number(one.id < other.id);

const anyLineOf = (one: ListedJob): string =>
  lineOf(one) ?? JSON.stringify([one.job.name, one.job.lane, one.priority, one.limits?.turns]);
