/** Turns a failed run into a message that says how to repeat the run, and shows a smaller workload that fails in the same way. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { relative } from 'node:path';
import { report } from './report.js';
import { pathsOf, type SavedWorkload } from './saved-workloads.js';
import { simulate, type Verdict } from './simulate.js';
import { shrink } from './workload/shrink.js';
import { type Workload } from './workload/workload.js';

const FOLDER = '.ratchet/simulation';

/** @param maxRuns - How many smaller workloads are tried. */
export async function explainFailure(verdict: Verdict, maxRuns: number): Promise<string> {
  const { seed, events } = verdict.workload;
  const { rule } = verdict.findings[0]!;
  let smallest = verdict;
  const stillFails = async (workload: Workload): Promise<boolean> => {
    const smaller = await simulate(workload);
    const findings = smaller.findings.filter((finding) => finding.rule === rule);
    if (findings.length > 0) smallest = { ...smaller, findings };
    return findings.length > 0;
  };
  await shrink(verdict.workload, stillFails, maxRuns);
  const file = `${FOLDER}/seed-${seed}.json`;
  mkdirSync(FOLDER, { recursive: true });
  writeFileSync(file, JSON.stringify(smallest.workload, undefined, 2));
  return [
    `Seed ${seed} has failed. Its workload was shrunk from ${events.length} events to ${smallest.workload.events.length}.`,
    report(smallest),
    `Repeat the seed:           npm run simulate -- --seed ${seed}`,
    `Repeat the smaller run:    npm run simulate -- --workload ${file} --full`,
  ].join('\n');
}

/** Returns undefined if the run has kept every rule, and has reached what the workload is saved for. */
export function explainSavedFailure(
  { file, title, reaches }: SavedWorkload,
  verdict: Verdict,
): string | undefined {
  const paths = pathsOf(verdict.history);
  const missed = reaches.filter((path) => !paths.includes(path));
  if (verdict.findings.length + missed.length === 0) return undefined;
  return [
    ...missed.map((path) => `The run did not reach "${path}", but only: ${paths.join(', ')}.`),
    report(verdict),
    `Repeat the run: npm run simulate -- --workload ${relative('.', file)} --only "${title}" --full`,
  ].join('\n');
}
