/**
 * Decides which open waits of a job end, and with what. Whatever came first wins, however late the job checks: a signal that was sent after
 * the timer expired has lost. A job takes each signal once, and the wait that started first gets it. This file does no I/O.
 */
import type { Moment, OpenBranch, SentSignal, SourceSignals } from '../../store/step-store.js';

export interface Match {
  readonly branch: OpenBranch;
  readonly signal?: SentSignal | undefined;
}

/** A timer or the end of a batch has one branch. A signal has all branches of its source, with the first one last. */
interface Arrival {
  readonly moment: Moment;
  readonly branches: OpenBranch[];
  readonly signal?: SentSignal;
}

const byTime = (a: Moment, b: Moment): number => a.at - b.at || a.rank - b.rank;

/**
 * Returns the matches in the order of arrival.
 *
 * @param branches - in the order in which their waits started.
 * @param taken - the identities of signals that the job has taken since `sources` were read.
 * @param knownUntil - nothing later than this is used, because a signal that is not in `sources` may have come before it.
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

/** The moment up to which `sources` are complete. @param isFresh - no signal can have come since they were read. */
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
    const ofSource = bySource.get(branch.source) ?? [];
    bySource.set(branch.source, ofSource);
    ofSource.push(branch);
  }
  for (const [source, ofSource] of bySource) {
    ofSource.reverse();
    const identities = new Set<string>();
    for (const signal of sources.get(source)?.signals ?? []) {
      // The waits cannot take more signals than this.
      if (identities.size === branches.length) break;
      if (taken.has(signal.identity) || identities.has(signal.identity)) continue;
      identities.add(signal.identity);
      arrivals.push({ moment: signal, branches: ofSource, signal });
    }
  }
  return arrivals.sort((a, b) => byTime(a.moment, b.moment));
}
