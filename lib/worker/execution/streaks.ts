/**
 * Counts how many times in a row each job has had a kind of trouble, so that `verdictOn` can keep the job from repeating
 * for ever. The count does not need to be exact, so each node counts separately.
 */
import type { Trouble } from '../../jobs/rules/verdict.js';
import type { Clock } from '../../support/timing/clock.js';

/** A cap is needed because this node never learns that a job has ended on another node. */
const MAX_TRACKED_JOBS = 10_000;

export class Streaks {
  readonly #jobs = new Map<string, { atMs: number } & { [Kind in Trouble['kind']]?: number }>();

  /** @param maxGapMs - After this long without trouble, a job's counts start again. */
  constructor(
    private readonly clock: Pick<Clock, 'monotonicMs'>,
    private readonly maxGapMs = Infinity,
  ) {}

  /** Counts one more trouble of this kind, and returns it with its count. */
  add<Kind extends Trouble['kind']>(jobId: string, kind: Kind): { kind: Kind; count: number } {
    const atMs = this.clock.monotonicMs();
    const last = this.#jobs.get(jobId);
    const known = last && atMs - last.atMs < this.maxGapMs ? last : undefined;
    const count = (known?.[kind] ?? 0) + 1;
    if (this.#jobs.size >= MAX_TRACKED_JOBS) this.#jobs.clear();
    this.#jobs.set(jobId, { ...known, [kind]: count, atMs });
    return { kind, count };
  }

  forget(jobId: string): void {
    this.#jobs.delete(jobId);
  }
}
