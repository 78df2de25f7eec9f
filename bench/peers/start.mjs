/**
 * `npm run bench:peers` and `npm run bench:calls`: installs the peers and the packed Ratchet in this folder, each only if
 * it has changed since the last time. Then it hands over to run.mjs, or to calls/run.mjs if the first argument is `calls`.
 */
import { execFileSync, spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  chmodSync,
  existsSync,
  copyFileSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { pack, ROOT } from '../../tools/packed.mjs';
import { BASELINE_PACKAGE } from './baseline.mjs';

const HERE = import.meta.dirname;
const npm = (cwd, ...parameters) =>
  execFileSync('npm', [...parameters, '--prefer-offline', '--loglevel=error'], {
    cwd,
    stdio: ['ignore', 2, 2],
  });

// The servers keep their files here too, so that an interrupted run leaves no gigabytes behind.
const scratch = mkdtempSync(join(tmpdir(), 'ratchet-peers-'));
chmodSync(scratch, 0o711); // Under root, PostgreSQL runs as another user.
process.on('exit', () => rmSync(scratch, { recursive: true, force: true, maxRetries: 5 }));

async function installIfChanged(what, sources, install) {
  const hash = createHash('sha256');
  for (const path of sources.map((source) => join(ROOT, source)).sort()) {
    if (statSync(path).isFile()) hash.update(path.slice(ROOT.length)).update(readFileSync(path));
  }
  const digest = hash.digest('hex');
  const stamp = join(HERE, 'node_modules', `.installed-${what}`);
  if (existsSync(stamp) && readFileSync(stamp, 'utf8') === digest) return;
  console.error(`installing ${what}`);
  rmSync(stamp, { force: true });
  await install();
  writeFileSync(stamp, digest);
}

await installIfChanged('peers', ['bench/peers/package-lock.json'], () => npm(HERE, 'ci'));

const lib = readdirSync(join(ROOT, 'lib'), { recursive: true }).map((file) => join('lib', file));
await installIfChanged(
  'ratchet',
  [...lib, 'package.json', 'tsconfig.json', 'tsconfig.build.json'],
  async () => {
    npm(ROOT, 'run', 'build');
    npm(HERE, 'install', '--no-save', await pack(scratch));
  },
);

/** Returns the tarball of a commit, which is built once, with the build tools of this checkout. */
async function packCommit(revision) {
  const git = (...parameters) => execFileSync('git', parameters, { cwd: ROOT, maxBuffer: 2 ** 28 });
  const commit = `${git('rev-parse', '--verify', `${revision}^{commit}`)}`.trim();
  const tarball = join(HERE, 'node_modules', `.baseline-${commit}.tgz`);
  if (existsSync(tarball)) return tarball;
  console.error(`building ${revision}`);
  const checkout = mkdtempSync(join(scratch, 'baseline-'));
  execFileSync('tar', ['-x', '-C', checkout], { input: git('archive', commit) });
  symlinkSync(join(ROOT, 'node_modules'), join(checkout, 'node_modules'));
  copyFileSync(await pack(checkout, checkout), tarball);
  return tarball;
}

const { baseline } = parseArgs({ options: { baseline: { type: 'string' } }, strict: false }).values;
if (typeof baseline === 'string') {
  const tarball = baseline.endsWith('.tgz') ? baseline : await packCommit(baseline);
  // The baseline is only unpacked, so both builds use the same Nest, drivers and other dependencies.
  const folder = join(HERE, 'node_modules', BASELINE_PACKAGE);
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder);
  execFileSync('tar', ['-xzf', tarball, '-C', folder, '--strip-components=1']);
}

const given = process.argv.slice(2);
const [folder, ...flags] = given[0] === 'calls' ? given : ['.', ...given];
const runner = spawn(process.execPath, [join(HERE, folder, 'run.mjs'), ...flags], {
  stdio: 'inherit',
  env: { ...process.env, TMPDIR: scratch },
});
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => runner.kill(signal));
runner.on('exit', (code) => (process.exitCode = code ?? 1));
