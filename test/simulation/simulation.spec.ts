import { describe, expect, it } from '@jest/globals';
import { explainFailure, explainSavedFailure } from './explain-failure.js';
import { traceOf } from './report.js';
import { readSavedWorkloads, SEEDS } from './saved-workloads.js';
import { simulate } from './simulate.js';
import { generateWorkload } from './workload/generate.js';
import { FLOOD_SEEDS } from './workload/variations.js';
import { type Workload } from './workload/workload.js';

/** A failing seed is shrunk, which takes this many further runs. */
const SHRINK_RUNS = 30;
const TIMEOUT_MS = 120_000;

describe('a simulated cluster', () => {
  it.each(SEEDS)(
    'keeps every rule with the workload of seed %i',
    async (seed) => {
      const verdict = await simulate(generateWorkload(seed));
      if (verdict.findings.length > 0) throw new Error(await explainFailure(verdict, SHRINK_RUNS));
      expect(verdict.history.calls.length).toBeGreaterThan(0);
    },
    TIMEOUT_MS,
  );

  it.each(FLOOD_SEEDS)(
    'keeps every rule with the flood of seed %i, which records at least 50 successes in one request',
    async (seed) => {
      const { findings, history } = await simulate(generateWorkload(seed));
      expect(findings).toEqual([]);
      expect(history.maxSuccessesPerRequest).toBeGreaterThanOrEqual(50);
    },
    TIMEOUT_MS,
  );

  it.each(readSavedWorkloads().map((saved) => [saved.title, saved] as const))(
    'keeps every rule with the saved workload for "%s"',
    async (_, saved) => {
      const verdict = await simulate(saved.workload);
      const failure = explainSavedFailure(saved, verdict);
      if (failure) throw new Error(failure);
      expect(verdict.history.calls.length).toBeGreaterThan(0);
    },
    TIMEOUT_MS,
  );

  it(
    'repeats a run exactly, also with kills, freezes and lost replies',
    async () => {
      const has = ({ events }: Workload, kind: string): boolean =>
        events.some((event) => event.kind === kind);
      let seed = 1;
      while (!['kill', 'freeze', 'badNetwork'].every((kind) => has(generateWorkload(seed), kind))) seed++;
      const traceWith = async (workload: Workload) => traceOf((await simulate(workload)).history);
      const first = await traceWith(generateWorkload(seed));
      expect(await traceWith({ ...generateWorkload(seed), seed: seed + 2 })).not.toBe(first);
      expect(await traceWith(generateWorkload(seed))).toBe(first);
    },
    TIMEOUT_MS,
  );
});
