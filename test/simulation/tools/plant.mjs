/**
 * Measures how strong the simulation is. It plants one fault at a time in a compiled copy of the library, and runs workloads until a
 * rule breaks. The source is never changed.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { parseArgs } from 'node:util';
import { compileFolder } from '../../support/compile.mjs';
import { buildSimulation, ROOT } from './build.mjs';

const USAGE = `Usage: npm run simulate:faults -- [--faults <file>] [--only <text>] [--run tests | --run saved | --from <seed> --count <seeds>]
docs/simulation.md describes the options.`;

/** Generated seeds must find this share of the faults. */
const SHARE_OF_SEEDS = 0.9;
/** The saved workloads alone must find this share, because the fixed seeds change with the generator. */
const SHARE_OF_SAVED = 0.8;
/** A fault can send the engine into a loop that never lets the time pass. */
const MAX_MS_PER_SEED = 5_000;
const MAX_MS_OF_TESTS = 300_000;
/** Remembers which saved workload has found each fault. That workload runs first the next time, which only saves time. */
const FINDERS_FILE = join(ROOT, '.ratchet', 'simulation-finders.json');

const { search, faults } = readArgumentsOrExit();
const finders = existsSync(FINDERS_FILE) ? JSON.parse(readFileSync(FINDERS_FILE, 'utf8')) : {};
const { folder } = buildSimulation();

// Without this control, a workload that fails anyway would find every fault.
const unplanted = runWorkloads();
if (!unplanted || unplanted.rule)
  throw new Error(`The simulation fails without a planted fault. ${describe(unplanted)}`);

const results = faults.map(({ list, fault, file, from, to }) => {
  const source = readFileSync(join(ROOT, file), 'utf8');
  const pieces = source.split(from);
  if (pieces.length !== 2)
    throw new Error(`${file} must contain "${from}" once, but contains it ${pieces.length - 1} times.`);
  install(file, pieces.join(to));
  const finding = runWorkloads(finders[fault]);
  install(file, source);
  if (finding?.title) {
    finders[fault] = finding.title;
    writeFileSync(FINDERS_FILE, JSON.stringify(finders));
  }
  console.log(`${finding?.rule ? 'found ' : 'MISSED'}  ${fault}. ${describe(finding)}`);
  return { list, ...finding };
});

if (search.run === 'seeds') {
  const found = results.filter(({ rule }) => rule).length;
  console.log(
    `The simulation found ${found} of ${faults.length} faults, with at most ${search.count} seeds for each.`,
  );
  process.exitCode = found >= SHARE_OF_SEEDS * faults.length ? 0 : 1;
} else {
  for (const list of new Set(results.map((each) => each.list)))
    console.log(`${list}: ${scoreOf(results.filter((each) => each.list === list))}`);
  console.log(`In all: ${scoreOf(results)}`);
  process.exitCode = results.filter(({ title }) => title).length / faults.length >= SHARE_OF_SAVED ? 0 : 1;
}

function readArgumentsOrExit() {
  try {
    return readArguments();
  } catch (error) {
    console.error(`${error.message}\n${USAGE}`);
    process.exit(2);
  }
}

function readArguments() {
  const text = { type: 'string' };
  const { values } = parseArgs({ options: { faults: text, only: text, run: text, from: text, count: text } });
  const { run = 'seeds', only = '', from = '1', count = '300' } = values;
  if (!['seeds', 'saved', 'tests'].includes(run))
    throw new Error(`--run must be seeds, saved or tests, but it is "${run}".`);
  for (const [name, value] of Object.entries({ from, count })) {
    if (!/^[1-9]\d*$/.test(value))
      throw new Error(`--${name} must be a whole number above 0, but it is "${value}".`);
    if (run !== 'seeds' && name in values) throw new Error(`--run ${run} cannot be combined with --${name}.`);
  }
  const names = readdirSync(import.meta.dirname).filter((name) =>
    run === 'seeds' && !only ? name === 'planted-faults.json' : name.endsWith('-faults.json'),
  );
  const files =
    values.faults === undefined ? names.map((name) => join(import.meta.dirname, name)) : [values.faults];
  const faults = files
    .flatMap((file) =>
      JSON.parse(readFileSync(file, 'utf8')).map((each) => ({ ...each, list: basename(file) })),
    )
    .filter(({ fault }) => fault.includes(only));
  if (faults.length === 0)
    throw new Error(`--only must be part of the name of a fault, but it is "${only}".`);
  return { search: { run, from: Number(from), count: Number(count) }, faults };
}

/** Compiles one file into the copy of the library. */
function install(file, source) {
  const sources = join(folder, 'sources');
  mkdirSync(dirname(join(sources, file)), { recursive: true });
  writeFileSync(join(sources, file), source);
  compileFolder(sources, folder);
  rmSync(sources, { recursive: true });
}

/** Returns the first broken rule with its seed or title, `{}` if all rules hold, and undefined if the run crashes or hangs. */
function runWorkloads(first) {
  const { stdout } = spawnSync(
    process.execPath,
    [join(folder, 'test/simulation/tools/first-finding.js'), JSON.stringify({ ...search, first })],
    {
      cwd: folder,
      encoding: 'utf8',
      timeout: search.run === 'seeds' ? 60_000 + search.count * MAX_MS_PER_SEED : MAX_MS_OF_TESTS,
    },
  );
  const line = /^\{.*\}$/m.exec(stdout)?.[0];
  return line && JSON.parse(line);
}

function describe(finding) {
  if (!finding) return 'The run has crashed or hung.';
  const { rule, seed, title } = finding;
  return rule ? `${title ? `"${title}"` : `Seed ${seed}`}: ${rule}.` : '';
}

function scoreOf(results) {
  const count = (field) => results.filter((result) => field in result).length;
  const bySeeds = search.run === 'tests' ? `, and the fixed seeds ${count('seed')} more` : '';
  return `the saved workloads found ${count('title')} of ${results.length} faults${bySeeds}.`;
}
