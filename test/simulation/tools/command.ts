/** Implements `npm run simulate`. `simulate.mjs` compiles this file and runs it. docs/simulation.md describes the options. */
import 'reflect-metadata';
import { explainFailure } from '../explain-failure.js';
import { report } from '../report.js';
import { simulate } from '../simulate.js';
import { generateWorkload } from '../workload/generate.js';
import { type Options, readOptions, USAGE } from './options.js';

const { first, count, saved, shrinkRuns, isFull, keepsGoing } = optionsOrExit();
const startedMs = performance.now();
let [passed, failed] = [0, 0];

// An error that escapes from the engine would otherwise not name its seed.
let seed = first;
process.on('uncaughtExceptionMonitor', () => console.log(`Seed ${seed} has crashed the process.`));

for (; seed < first + count && (failed === 0 || keepsGoing); seed++) {
  const verdict = await simulate(saved ?? generateWorkload(seed));
  const [finding] = verdict.findings;
  if (finding) failed++;
  else passed++;
  if (isFull || (finding && saved && shrinkRuns === 0)) console.log(report(verdict, isFull));
  else if (finding && keepsGoing)
    for (const { rule, message } of verdict.findings)
      console.log(`Seed ${seed}: ${rule}. ${message.slice(0, 200)}`);
  else if (finding)
    console.log(`Seed ${seed}: ${finding.rule}.\n${await explainFailure(verdict, shrinkRuns)}`);
}

const what = saved ? 'The saved workload' : `The seeds from ${first} to ${seed - 1}`;
console.log(`${what} took ${Math.round((performance.now() - startedMs) / 1_000)} s.`);
console.log(`${passed} passed, ${failed} failed`);
process.exitCode = failed > 0 ? 1 : 0;

function optionsOrExit(): Options {
  const given = process.argv.slice(2);
  if (given.includes('--help') || given.includes('-h')) {
    console.log(USAGE);
    return process.exit(0);
  }
  try {
    return readOptions(given);
  } catch (error) {
    console.error(`${(error as Error).message}\n\n${USAGE}`);
    return process.exit(2);
  }
}
