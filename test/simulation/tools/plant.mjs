/**
 * Measures how strong the simulation is. It plants one fault at a time in a compiled copy of the library, and runs seeds until a rule
 * breaks. The source is never changed.
 *
 *     npm run simulate:faults -- [--faults <file>] [--only <text>] [--from <seed>] [--count <seeds for each fault>]
 */
import { spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { parseArgs } from 'node:util';
import { compileFolder } from '../../support/compile.mjs';
import { buildSimulation, ROOT } from './build.mjs';

/** The simulation must find this share of the faults. */
const REQUIRED_SHARE = 0.9;
/** A fault can send the engine into a loop that never lets the time pass. */
const MAX_MS_PER_SEED = 5_000;

const { values } = parseArgs({
  options: {
    faults: { type: 'string', default: join(import.meta.dirname, 'planted-faults.json') },
    only: { type: 'string', default: '' },
    from: { type: 'string', default: '1' },
    count: { type: 'string', default: '300' },
  },
});
for (const name of ['from', 'count'])
  if (!/^[1-9]\d*$/.test(values[name]))
    throw new Error(`--${name} must be a whole number above 0, but it is "${values[name]}".`);
const faults = JSON.parse(readFileSync(values.faults, 'utf8')).filter(({ fault }) =>
  new RegExp(values.only).test(fault),
);
if (faults.length === 0)
  throw new Error(`--only must match the name of a fault, but it is "${values.only}".`);
const { folder, command } = buildSimulation();

// Without this control, a seed that fails anyway would find every fault.
const unplanted = runSeeds();
if (unplanted) throw new Error(`The simulation fails without a planted fault. ${unplanted}`);

let found = 0;
for (const { fault, file, from, to } of faults) {
  const source = readFileSync(join(ROOT, file), 'utf8');
  const pieces = source.split(from);
  if (pieces.length !== 2)
    throw new Error(`${file} must contain "${from}" once, but contains it ${pieces.length - 1} times.`);
  install(file, pieces.join(to));
  const finding = runSeeds();
  install(file, source);
  if (finding) found++;
  console.log(finding ? `found   ${fault}. ${finding}` : `MISSED  ${fault}.`);
}
console.log(
  `The simulation found ${found} of ${faults.length} faults, with at most ${values.count} seeds for each.`,
);
process.exitCode = found >= REQUIRED_SHARE * faults.length ? 0 : 1;

/** Compiles one file into the copy of the library. */
function install(file, source) {
  const sources = join(folder, 'sources');
  mkdirSync(dirname(join(sources, file)), { recursive: true });
  writeFileSync(join(sources, file), source);
  compileFolder(sources, folder);
  rmSync(sources, { recursive: true });
}

/** Returns the line that names the first failing seed. A run that hangs or fails without naming a seed has found nothing. */
function runSeeds() {
  const { stdout } = spawnSync(
    process.execPath,
    [command, '--from', values.from, '--count', values.count, '--shrink', '0'],
    {
      cwd: folder,
      encoding: 'utf8',
      timeout: 60_000 + Number(values.count) * MAX_MS_PER_SEED,
    },
  );
  return /^Seed \d+.*/m.exec(stdout)?.[0];
}
