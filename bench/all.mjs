/**
 * `npm run bench:all -- <folder> [--only a,b]` runs every benchmark of docs/performance.md, one after
 * another, and saves each output in the folder. A part whose output is already there is left out, so a run can be continued.
 * The machine must be idle, and needs `mongod` and `redis-server` on the PATH.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';

const { values, positionals } = parseArgs({
  options: { only: { type: 'string' } },
  allowPositionals: true,
});
if (positionals.length !== 1)
  throw new Error('Name one folder for the results, as in: npm run bench:all -- ../results');
const folder = resolve(positionals[0]);

const peers = (name, only) => ['peers/start.mjs', '--only', only, '--json', join(folder, `${name}.json`)];

/** The script and the arguments of each part. */
const PARTS = {
  steady: peers('steady', 'transactions,steady,trickle'),
  backlogs: peers('backlogs', 'drain24,processes8,ordered-keys,steps1,steps5,enqueue-bulk,enqueue-single'),
  mongodb: peers('mongodb', 'mongodb-drain,mongodb-steps,mongodb-keys,mongodb-trickle20x3'),
  streams: peers('streams', 'tokens100,turns2'),
  encryption: ['encryption.mjs'],
  chunks: ['chunks.mjs'],
  metrics: ['metrics.mjs', '5'],
  tenants: ['tenants.mjs', '--only', 'postgres'],
  instances: ['instances.mjs'],
  upgrade: ['upgrade.mjs', '--from', '0.4.0', '--scale', '0.1'],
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
