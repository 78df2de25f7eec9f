/** The commits of the releases, and how tests get their code from git. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { compileFolder } from './compile.mjs';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));

/** Version 0.4.0, with format 2 on MongoDB. */
export const SCHEMA_21_RELEASE = '4d0f451d5bf64138d7e30bdc6721e19935e3a3c5';

/** Version 0.3.0, with format 2 on MongoDB. */
export const SCHEMA_20_RELEASE = 'e974a07d23eff1bba08bdab0cadf7ef5d2b97ffe';

/** Version 0.2.0, which has no tenants and no `orderKey`. */
export const SCHEMA_19_RELEASE = 'bec15e2458ffd6ebf4a11147067c45578683c6d2';

/** Version 0.1.0, which has no MongoDB store, context, debounce, expiry, encryption, archive or dates of schedules. */
export const SCHEMA_11_RELEASE = '7e8f8edb858e5cb9381ea04b1696e3fb27c08b3c';

/** The releases that have both stores, oldest first. CONTRIBUTING.md says what to do after a release. */
export const RELEASES = [
  { version: '0.2.0', commit: SCHEMA_19_RELEASE },
  { version: '0.3.0', commit: SCHEMA_20_RELEASE },
  { version: '0.4.0', commit: SCHEMA_21_RELEASE },
];

/** The release whose nodes run beside today's, and which fills a new fixture. */
export const LAST_RELEASE = RELEASES.at(-1).commit;

/** False in a tarball, or in a clone without the history. */
export function hasRelease(commit) {
  try {
    execFileSync('git', ['cat-file', '-e', `${commit}^{commit}`], { cwd: ROOT, stdio: 'ignore' });
    return true;
  } catch {
    return false;
  }
}

/**
 * Compiles the library of a commit into the folder `name`. Returns the URL of its entry, and the path of that commit's chaos worker,
 * because today's worker may use parts of the engine that the release does not have.
 */
export function compileRelease(commit, name) {
  const folder = join(ROOT, '.ratchet', 'last-release', name);
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder, { recursive: true });
  const worker = 'test/chaos/worker.mjs';
  const archive = execFileSync('git', ['archive', commit, 'lib', worker], {
    cwd: ROOT,
    maxBuffer: 2 ** 28,
  });
  execFileSync('tar', ['-x', '-C', folder], { input: archive });
  linkCronParser(commit, folder);
  compileFolder(join(folder, 'lib'), join(folder, 'compiled'));
  return { library: pathToFileURL(join(folder, 'compiled', 'index.js')).href, worker: join(folder, worker) };
}

/** Releases up to 0.4.0 need the version of cron-parser that they name, because later versions read some expressions differently. */
function linkCronParser(commit, folder) {
  const { dependencies } = JSON.parse(
    execFileSync('git', ['show', `${commit}:package.json`], { cwd: ROOT, encoding: 'utf8' }),
  );
  const oldParser = join(ROOT, 'node_modules', 'cron-parser-old');
  const { version } = JSON.parse(readFileSync(join(oldParser, 'package.json'), 'utf8'));
  if (dependencies['cron-parser'] !== version) return;
  mkdirSync(join(folder, 'node_modules'));
  symlinkSync(oldParser, join(folder, 'node_modules', 'cron-parser'));
}
