/**
 * `npm run bench:all -- <folder> [--only a,b] [--brokers url,url]` runs the benchmarks of docs/performance.md and
 * results.md, one after another, and saves each output in the folder. A part whose output is already there is left out, so a run can be continued.
 * The machine must be idle, and needs `mongod` and `redis-server` on the PATH.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';

const { values, positionals } = parseArgs({
  options: { only: { type: 'string' }, brokers: { type: 'string' } },
  allowPositionals: true,
});
if (positionals.length !== 1)
  throw new Error('Name one folder for the results, as in: npm run bench:all -- ../results');
const folder = resolve(positionals[0]);

/** The script and the arguments of each part. */
const PARTS = {
  peers: ['peers/start.mjs', '--json', join(folder, 'peers.json')],
  calls: ['peers/start.mjs', 'calls', '--size', 'usual', '--json', join(folder, 'calls.json')],
  limits: ['limits.mjs', '--only', 'turn,busy', '--runs', '1', '--turns', '200'],
  'old-snapshot': ['old-snapshot.mjs'],
  steps: ['steps.mjs'],
  chunks: ['chunks.mjs'],
  encryption: ['encryption.mjs'],
  'encryption-large': ['encryption.mjs', '--bytes', '10000', '--jobs', '2000'],
  tenants: ['tenants.mjs'],
  ...(values.brokers && { brokers: ['brokers.mjs', ...values.brokers.split(',')] }),
  instances: ['instances.mjs'],
  metrics: ['metrics.mjs'],
  dashboard: ['dashboard.mjs'],
  operators: ['operators.mjs'],
  upgrade: ['upgrade.mjs'],
  'dashboard-stall': ['dashboard-stall.mjs'],
  move: ['move.mjs'],
  memory: ['memory.mjs', '--minutes', '10'],
};

const names = values.only?.split(',') ?? Object.keys(PARTS);
const unknown = names.find((name) => !Object.hasOwn(PARTS, name));
if (unknown !== undefined)
  throw new Error(`--only must list some of ${Object.keys(PARTS).join(', ')}, but it has "${unknown}".`);

mkdirSync(folder, { recursive: true });
for (const name of names.filter((one) => !existsSync(join(folder, `${one}.txt`)))) {
  const [script, ...parameters] = PARTS[name];
  const beganMs = performance.now();
  const { status, stdout } = spawnSync(process.execPath, [join(import.meta.dirname, script), ...parameters], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  writeFileSync(join(folder, status === 0 ? `${name}.txt` : `${name}.failed.txt`), stdout);
  const seconds = Math.round((performance.now() - beganMs) / 1_000);
  console.log(`${name}: ${status === 0 ? 'ended' : 'FAILED'} after ${seconds} s`);
  if (status !== 0) process.exitCode = 1;
}
