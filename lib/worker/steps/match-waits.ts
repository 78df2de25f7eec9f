/**
 * Decides which signal or timer ends each of a job's unfinished waits. `OpenWaits` calls this file, which does no I/O.
 * The earliest event wins, no matter how late the job checks. So a signal that was sent after a timer expired loses to
 * that timer. If a job waits for the same signal in several places, the signal goes only to the wait that started
 * first.
 */
import type { Moment, OpenBranch, SentSignal, SourceSignals } from '../../store/steps/step-store.js';

export interface Match {
  readonly branch: OpenBranch;
  readonly signal?: SentSignal | undefined;
}

/**
 * An event that can end a wait. A branch is one way for a wait to end, such as a signal or a timeout. For a timer or
 * the end of a batch of jobs, `branches` has one entry. For a signal, it has every branch that expects the signal,
 * newest first, so that `pop` returns the oldest.
 */
interface Arrival {
  readonly moment: Moment;
  readonly branches: OpenBranch[];
  readonly signal?: SentSignal;
}

const byTime = (a: Moment, b: Moment): number => a.at - b.at || a.rank - b.rank;

/**
 * Finds the waits that can end now, and returns the winning branch of each, earliest event first. A branch is one way
 * for a wait to end, such as a signal or a timeout.
 *
 * @param branches - The branches of the unfinished waits, in the order in which the waits started.
 * @param taken - The identities of the signals that the job has received since `sources` was read.
 * @param knownUntil - Events after this moment are ignored, because an earlier signal may be missing from `sources`.
 */
export function matchWaits(
  branches: readonly OpenBranch[],
  sources: ReadonlyMap<string, SourceSignals>,
  taken: ReadonlySet<string>,
  knownUntil: Moment | undefined,
): Match[] {
  const matches: Match[] = [];
  const endedWaits = new Set<string>();
  const takenNow = new Set<string>();
  for (const { moment, branches: candidates, signal } of arrivalsOf(branches, sources, taken)) {
    if (knownUntil && byTime(moment, knownUntil) > 0) break;
    if (signal && takenNow.has(signal.identity)) continue;
    let branch = candidates.pop();
    while (branch && endedWaits.has(branch.step)) branch = candidates.pop();
    if (!branch) continue;
    endedWaits.add(branch.step);
    if (signal) takenNow.add(signal.identity);
    matches.push({ branch, signal });
  }
  return matches;
}

/**
 * `sources` may lack the newest signals. Returns the moment up to which it is complete, or undefined if no signal is
 * missing.
 *
 * @param isFresh - True if `sources` was just read from the store, so that no newer signal needs to be considered.
 */
export function completeUntil(
  sources: ReadonlyMap<string, SourceSignals>,
  isFresh: boolean,
): Moment | undefined {
  const lastSignals = (all: SourceSignals[]): Moment[] =>
    all.flatMap(({ signals }) => signals.at(-1) ?? []).sort(byTime);
  const all = [...sources.values()];
  return lastSignals(all.filter(({ isCut }) => isCut))[0] ?? (isFresh ? undefined : lastSignals(all).at(-1));
}

function arrivalsOf(
  branches: readonly OpenBranch[],
  sources: ReadonlyMap<string, SourceSignals>,
  taken: ReadonlySet<string>,
): Arrival[] {
  const arrivals: Arrival[] = [];
  const bySource = new Map<string, OpenBranch[]>();
  for (const branch of branches) {
    if (branch.came) arrivals.push({ moment: branch.came, branches: [branch] });
    if (branch.source === undefined) continue;
    const sourceBranches = bySource.get(branch.source) ?? [];
    bySource.set(branch.source, sourceBranches);
    sourceBranches.push(branch);
  }
  for (const [source, sourceBranches] of bySource) {
    sourceBranches.reverse();
    const identities = new Set<string>();
    for (const signal of sources.get(source)?.signals ?? []) {
      // Each wait consumes at most one signal, so stop once there are enough signals for all of the waits.
      if (identities.size === branches.length) break;
      if (taken.has(signal.identity) || identities.has(signal.identity)) continue;
      identities.add(signal.identity);
      arrivals.push({ moment: signal, branches: sourceBranches, signal });
    }
  }
  return arrivals.sort((a, b) => byTime(a.moment, b.moment));
}
