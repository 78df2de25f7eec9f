/** Implements `npm run simulate`. `simulate.mjs` compiles this file and runs it. docs/simulation.md describes the options. */
import 'reflect-metadata';
import { readFileSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { explainFailure } from '../explain-failure.js';
import { report } from '../report.js';
import { simulate } from '../simulate.js';
import { generateWorkload } from '../workload/generate.js';
import { type Workload } from '../workload/workload.js';

const text = { type: 'string' } as const;
const flag = { type: 'boolean' } as const;
const { values } = parseArgs({
  options: {
    seed: text,
    from: text,
    count: text,
    workload: text,
    shrink: text,
    full: flag,
    'keep-going': flag,
  },
});

const first = wholeNumber('seed', wholeNumber('from', 1));
const count = (values.seed ?? values.workload) ? 1 : wholeNumber('count', 100);
const shrinkRuns = wholeNumber('shrink', values.workload || values['keep-going'] ? 0 : 300);
const startedMs = performance.now();
const expected = new Map<string, number>();
let [passed, failed] = [0, 0];

// An error that escapes from the engine would otherwise not name its seed.
let seed = first;
process.on('uncaughtExceptionMonitor', () => console.log(`Seed ${seed} has crashed the process.`));

for (; seed < first + count && (failed === 0 || values['keep-going']); seed++) {
  const workload = values.workload
    ? (JSON.parse(readFileSync(values.workload, 'utf8')) as Workload)
    : generateWorkload(seed);
  const verdict = await simulate(workload);
  const [finding] = verdict.findings;
  for (const rule of verdict.expectedFailures) expected.set(rule, (expected.get(rule) ?? 0) + 1);
  if (finding) failed++;
  else passed++;
  if (values.full) console.log(report(verdict, true));
  else if (finding && values['keep-going'])
    for (const { rule, message } of verdict.findings)
      console.log(`Seed ${seed}: ${rule}. ${message.slice(0, 200)}`);
  else if (finding)
    console.log(`Seed ${seed}: ${finding.rule}.\n${await explainFailure(verdict, shrinkRuns)}`);
}

for (const [rule, seeds] of expected) console.log(`Expected failure in ${seeds} seeds: ${rule}`);
console.log(
  `The seeds from ${first} to ${seed - 1} took ${Math.round((performance.now() - startedMs) / 1_000)} s.`,
);
console.log(`${passed} passed, ${failed} failed`);
process.exitCode = failed > 0 ? 1 : 0;

function wholeNumber(name: 'seed' | 'from' | 'count' | 'shrink', fallback: number): number {
  const given = values[name];
  if (given === undefined) return fallback;
  if (/^\d{1,15}$/.test(given) && (name !== 'count' || Number(given) > 0)) return Number(given);
  console.error(
    `--${name} must be a whole number${name === 'count' ? ' above 0' : ''}, but it is "${given}".`,
  );
  return process.exit(2);
}
