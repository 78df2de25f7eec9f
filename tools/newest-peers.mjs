/**
 * Installs the newest version of every peer dependency over the locked versions, without changing `package.json` or the lock file.
 * The nightly workflow then runs the tests. Further arguments go to `npm install`, and `npm ci` brings the locked versions back.
 *
 * A newest version may lie outside of the range in `peerDependencies`. The tests then show whether that range can grow.
 */
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';

const root = new URL('..', import.meta.url);
const { peerDependencies, devDependencies } = JSON.parse(readFileSync(new URL('package.json', root), 'utf8'));

// Nest's packages only work together in the same major version.
const ofNest = Object.keys(devDependencies).filter((name) => name.startsWith('@nestjs/'));
const names = [...new Set([...Object.keys(peerDependencies), ...ofNest])];

// Without --force, npm rejects a version that another development dependency does not list yet.
const options = ['--no-save', '--force', '--no-audit', '--no-fund', ...process.argv.slice(2)];
const { status } = spawnSync('npm', ['install', ...options, ...names.map((name) => `${name}@latest`)], {
  cwd: root,
  stdio: 'inherit',
});
if (status !== 0) process.exit(1);

for (const name of names) {
  const { version } = JSON.parse(readFileSync(new URL(`node_modules/${name}/package.json`, root), 'utf8'));
  console.log(`${name} ${version}`);
}
