import { describe, expect, it } from '@jest/globals';
import { explainFailure } from './explain-failure.js';
import { simulate } from './simulate.js';
import { generateWorkload } from './workload/generate.js';

const SEEDS = Array.from({ length: 40 }, (_, index) => index + 1);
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
});
