/**
 * Runs the simulation's workloads on the store of `RATCHET_TEST_STORE`, on real time, so that they also meet SQL and transactions.
 * A run does not repeat exactly, and no rule with an upper bound of time applies.
 */
import { describe, expect, it } from '@jest/globals';
import { useAdmissionCursors } from '../../support/admission-cursors.js';
import type { TestDatabase } from '../../support/database.js';
import { createTestStore, HAS_TRANSACTIONS, STORE_ENTRY, type TestStore } from '../../support/test-store.js';
import { runWorkload } from '../cluster/run-workload.js';
import { report } from '../report.js';
import { pathsOf, readSavedWorkloads, savedWorkloadsOf } from '../saved-workloads.js';
import { judge, type Verdict } from '../simulate.js';
import { generateWorkload } from '../workload/generate.js';
import { FLOOD_SEEDS } from '../workload/variations.js';
import { scaleWorkload, type Workload } from '../workload/workload.js';

const FIRST_SEED = Number(process.env['RATCHET_SIMULATION_FROM'] ?? 1);
const COUNT = Number(process.env['RATCHET_SIMULATION_COUNT'] ?? 12);
/** PostgreSQL has a statement of its own for many successes, which only a flood reaches. */
const HAS_FLOOD = STORE_ENTRY.name === 'PostgreSQL' && !process.env['RATCHET_SIMULATION_FROM'];
/** These seeds have accounts, with sends in transactions. */
const ACCOUNT_SEEDS = [600_008, 600_116];
/** These seeds have streams, with transactions, kills, cancels, redrives, forks and encryption. */
const STREAM_SEEDS = [910_071, 910_086];
const SEEDS = [
  ...Array.from({ length: COUNT }, (_, index) => FIRST_SEED + index),
  ...(process.env['RATCHET_SIMULATION_FROM'] ? [] : [...ACCOUNT_SEEDS, ...STREAM_SEEDS]),
  ...(HAS_FLOOD ? FLOOD_SEEDS.slice(-1) : []),
];
/** On PostgreSQL, every third seed runs a second time, with the cursors that admissions use behind an old snapshot. */
const RUNS = [
  ...SEEDS.map((seed) => [seed, ''] as const),
  ...SEEDS.filter(
    (seed) => STORE_ENTRY.name === 'PostgreSQL' && seed % 3 === 0 && seed < FIRST_SEED + COUNT,
  ).map((seed) => [seed, ', with cursors'] as const),
];
/** A minute of the workload takes six seconds. */
const SCALE = 0.1;
const PATIENCE_MS = 150_000;
/** The jobs of this saved workload fail a fixed number of times, so its breaker opens and closes however slow the machine is. */
const BREAKER_TITLE = 'two nodes share a breaker through errors, timeouts and trials';
/** The memory store has no transactions, so this workload is not among the saved ones. */
const CLOSED_CONNECTION = {
  definitions: [{ maxRetries: 0, isTransactional: true }],
  events: [
    { kind: 'badNetwork', atMs: 0, forMs: 4_000, node: 'n1', only: 'transactions.settle', dropped: 1 },
    { kind: 'enqueue', atMs: 100, job: { label: 'j1' } },
  ],
};

function shortWorkload(seed: number): Workload {
  const workload = scaleWorkload(generateWorkload(seed), SCALE);
  // Retention needs hours.
  return { ...workload, settings: { ...workload.settings, retention: undefined } };
}

async function runOnServer(workload: Workload, hasCursors = false): Promise<Verdict> {
  const testStore = await createTestStore();
  try {
    if (hasCursors) await useAdmissionCursors((testStore as TestStore & { database: TestDatabase }).database);
    const appData = HAS_TRANSACTIONS ? { appData: await testStore.appData({ connections: 30 }) } : {};
    const stage = {
      store: testStore.store,
      ...appData,
      sampleMs: 150,
      patienceMs: PATIENCE_MS,
      waitsForSchedules: true,
    };
    return judge(workload, await runWorkload(workload, stage), false);
  } finally {
    await testStore.drop();
  }
}

describe(`a cluster on ${STORE_ENTRY.name}`, () => {
  it.each(RUNS)(
    'keeps every rule with the workload of seed %i%s',
    async (seed, variant) => {
      const verdict = await runOnServer(shortWorkload(seed), variant !== '');
      const repeat = `Try the seed again: RATCHET_SIMULATION_FROM=${seed} RATCHET_SIMULATION_COUNT=1, with this file and store.`;
      if (verdict.findings.length > 0) throw new Error(`${report(verdict)}\n${repeat}`);
      expect(verdict.history.jobs.size).toBeGreaterThan(0);
    },
    3 * PATIENCE_MS,
  );

  it(
    'keeps every rule while a breaker opens, has failed trials, and closes',
    async () => {
      const { workload } = readSavedWorkloads().find(({ title }) => title === BREAKER_TITLE)!;
      const verdict = await runOnServer(workload);
      if (verdict.findings.length > 0) throw new Error(report(verdict));
      expect(pathsOf(verdict.history)).toEqual(
        expect.arrayContaining(['breaker opened', 'breaker reopened', 'breaker closed', 'abort by timeout']),
      );
    },
    3 * PATIENCE_MS,
  );

  it(
    'keeps every rule when the connection of a transactional job is closed',
    async () => {
      const { workload } = savedWorkloadsOf('', { CLOSED_CONNECTION })[0]!;
      const verdict = await runOnServer(workload);
      if (verdict.findings.length > 0) throw new Error(report(verdict));
      expect(pathsOf(verdict.history)).toContain('execution snoozed');
    },
    3 * PATIENCE_MS,
  );
});
