/**
 * Runs workloads until a rule breaks, and prints the finding as JSON. `plant.mjs` starts this file once for each fault, with a
 * `Search` as the only argument. A run that crashes or hangs prints nothing, so it has found nothing.
 */
import 'reflect-metadata';
import { readSavedWorkloads, SEEDS } from '../saved-workloads.js';
import { simulate } from '../simulate.js';
import { generateWorkload } from '../workload/generate.js';
import { FLOOD_SEEDS } from '../workload/variations.js';

interface Search {
  readonly run: 'seeds' | 'saved' | 'tests';
  readonly from: number;
  readonly count: number;
  /** The title of a saved workload that is likely to find the fault. */
  readonly first?: string;
}

const { run, from, count, first } = JSON.parse(process.argv[2]!) as Search;
const saved = run === 'seeds' ? [] : readSavedWorkloads();
const seeds = {
  seeds: Array.from({ length: count }, (_, index) => from + index),
  saved: [],
  tests: [...SEEDS, ...FLOOD_SEEDS],
}[run];
saved.sort((one, other) => Number(other.title === first) - Number(one.title === first));

for (const each of [...saved, ...seeds]) {
  const isSeed = typeof each === 'number';
  const [finding] = (await simulate(isSeed ? generateWorkload(each) : each.workload)).findings;
  if (!finding) continue;
  console.log(JSON.stringify({ rule: finding.rule, ...(isSeed ? { seed: each } : { title: each.title }) }));
  process.exit(0);
}
console.log('{}');
