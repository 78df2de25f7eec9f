/** Adds workflows that are forked at random moments and steps, while they run, wait, are undone or have ended. */
import { type Random } from '../../support/random.js';
import { DRAFT_STEPS, type Event, type Workload } from './workload.js';

/** Lower seeds have no drafts, because tests and the scores of the planted faults rely on their workloads. */
export const hasDrafts = (seed: number): boolean => seed >= 1_000 && seed % 4 === 2;

export function addDrafts(workload: Workload, choose: Random): Workload {
  const fork = () => ({
    afterMs: choose.one([50, 400, 1_500, 4_000]),
    from: choose.one(DRAFT_STEPS),
    isOfLastFork: choose.chance(0.3),
  });
  const draft = (): Event => ({
    kind: 'draft',
    atMs: choose.integer(0, workload.durationMs - 1_000),
    commits: choose.chance(0.5),
    fails: choose.one(['never', 'original', 'forks'] as const),
    forks: Array.from({ length: choose.integer(1, 4) }, fork),
  });
  const drafts = Array.from({ length: choose.integer(2, 5) }, draft);
  return { ...workload, events: [...workload.events, ...drafts].sort((one, other) => one.atMs - other.atMs) };
}
