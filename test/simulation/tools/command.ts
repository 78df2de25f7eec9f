/** Implements `npm run simulate`. `simulate.mjs` compiles this file and runs it. docs/simulation.md describes the options. */
import 'reflect-metadata';
import { explainFailure } from '../explain-failure.js';
import { report } from '../report.js';
import { pathsOf } from '../saved-workloads.js';
import { simulate } from '../simulate.js';
import { generateWorkload } from '../workload/generate.js';
import { type Options, readOptions, USAGE } from './options.js';

const { first, count, saved, shrinkRuns, isFull, keepsGoing } = optionsOrExit();
const startedMs = performance.now();
let [passed, failed] = [0, 0];

// An error that escapes from the engine would otherwise not name its seed.
let name = '';
process.on('uncaughtExceptionMonitor', () => console.log(`${name} has crashed the process.`));

for (let index = 0; index < count && (failed === 0 || keepsGoing); index++) {
  const { title, workload = generateWorkload(first + index), reaches = [] } = saved?.[index] ?? {};
  name = title ? `"${title}"` : `Seed ${first + index}`;
  const verdict = await simulate(workload);
  const [finding] = verdict.findings;
  const paths = pathsOf(verdict.history);
  const missed = reaches.filter((path) => !paths.includes(path));
  if (finding || missed.length > 0) failed++;
  else passed++;
  if (missed.length > 0) console.log(`${name} did not reach: ${missed.join(', ')}.`);
  if (isFull || (finding && saved && shrinkRuns === 0))
    console.log(`${name}\n${report(verdict, isFull)}\nReached: ${paths.join(', ')}.`);
  else if (finding && keepsGoing)
    for (const { rule, message } of verdict.findings)
      console.log(`${name}: ${rule}. ${message.slice(0, 200)}`);
  else if (finding) console.log(`${name}: ${finding.rule}.\n${await explainFailure(verdict, shrinkRuns)}`);
}

const what = saved ? 'The saved workloads' : `The seeds from ${first} to ${first + passed + failed - 1}`;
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
