/**
 * Installs the built package into test/fixtures/mongoose, deletes `pg`, and runs the MongoDB sample and the command line there.
 * The fixture has Nest 11, Mongoose 8 and version 6 of the driver, while the specs use the latest versions.
 * The last checks replace the driver with 6.0.0, which is the oldest version in the peer range.
 * Needs the registry, a build in `dist`, and a MongoDB server as `npm run test:mongodb` does.
 */
import { cp, mkdtemp, readdir, rename, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { provideMongoServer } from '../test/support/mongodb/run-server.mjs';
import { Checks, pack, ROOT, run } from './packed.mjs';

const STORY = [
  'Bob: rolled back (Error: the card was declined)',
  'Ada: welcomed in execution 2',
  'customer Ada, credit 10',
];

const checks = new Checks();
const folder = await mkdtemp(join(tmpdir(), 'ratchet-mongoose-'));
const npm = (...parameters) =>
  run('npm', [...parameters, '--no-audit', '--no-fund', '--prefer-offline'], { cwd: folder });

/** Returns what a program has printed, and why it failed. */
function node(parameters, env) {
  return run(process.execPath, parameters, {
    cwd: folder,
    env: { ...process.env, ...env },
    timeout: 120_000,
  }).then(
    ({ stdout, stderr }) => (stdout + stderr).trim(),
    ({ stdout, message }) => `failed: ${message}${stdout}`,
  );
}

async function install() {
  await cp(join(ROOT, 'test/fixtures/mongoose'), folder, { recursive: true });
  await cp(join(ROOT, 'sample/mongodb'), join(folder, 'src'), { recursive: true });
  await npm('ci');
  await npm('install', '--no-save', await pack(folder));
  const modules = join(folder, 'node_modules');
  for (const name of await readdir(modules))
    if (/^pg($|-|pass)/.test(name)) await rm(join(modules, name), { recursive: true });
}

async function checkOldestDriver(env) {
  const driver = join(folder, 'node_modules/mongodb');
  await rm(driver, { recursive: true });
  await rename(join(folder, 'node_modules/mongodb-oldest'), driver);
  checks.equal(
    'driver 6.0.0: the heartbeat thread and the coordinator connect',
    await node(['worker.mjs', '--without-mongoose'], env),
    'connected',
  );
  checks.equal(
    'driver 6.0.0: transactions keep their guarantees',
    await node(['transactions.mjs'], env),
    'guarded',
  );
}

const stopServer = await provideMongoServer();
try {
  await install();
  const url = process.env.RATCHET_TEST_MONGODB_URL;
  checks.equal('mongoose: compiles', await node([join(ROOT, 'node_modules/@typescript/native/bin/tsc')]), '');
  // The sample's own failure must be the only warning.
  const lines = (await node(['src/main.js'], { DATABASE_URL: url })).split('\n');
  const story = lines.filter((line) => !line.includes('a simulated failure'));
  checks.equal('mongoose: the sample runs without pg', story.join('\n'), STORY.join('\n'));
  const env = { DATABASE_URL: url.replace(/(\/\/[^/?]+)[^?]*/, '$1/ratchet_sample') };
  checks.equal(
    'mongoose: the heartbeat thread and the coordinator connect',
    await node(['worker.mjs'], env),
    'connected',
  );
  const cli = (...words) => node(['node_modules/nestjs-ratchet/dist/cli/bin.js', ...words], env);
  checks.equal(
    'mongoose: the command line lists the job',
    await cli('jobs'),
    /customer\.welcome.*succeeded|succeeded.*customer\.welcome/,
  );
  checks.equal(
    'mongoose: the command line shows the status',
    await cli('status'),
    /^Schema "ratchet" .* is up to date/,
  );
  await checkOldestDriver(env);
} finally {
  await stopServer();
  await rm(folder, { recursive: true, force: true });
}
checks.finish();
