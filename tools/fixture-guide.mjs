/**
 * Follows the second part of the guide in test/fixtures/guide, a new Nest 11 project with the packed tarball. After each page, it
 * compiles the files of the code blocks, and runs their specs on a real database, with Jest's configuration as `nest new` writes it.
 * Needs the registry, and packs what is built in `dist`.
 */
import { chmod, cp, mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { pathToFileURL } from 'node:url';
import pg from 'pg';
import { applyDiff, SECOND_PART } from '../test/unit/docs/guide-files.mjs';
import { Checks, pack, ROOT, run } from './packed.mjs';

const TSC = 'node_modules/typescript/bin/tsc';
const LIVE_OUTPUT = [
  '[STEP_FAILED]',
  '[JOB_FAILED]',
  'failed Upgrade to import more than two contacts.',
  '2 of 3',
  'succeeded',
  '3 contacts',
  '0 contacts',
].join('\n');

const home = await mkdtemp(join(tmpdir(), 'ratchet-guide-'));
const app = join(home, 'crm');
const checks = new Checks();
const files = new Map();

/** Returns what a program of the app has printed, or why it has failed. */
function node(parameters, env) {
  return run(process.execPath, parameters, {
    cwd: app,
    env: { ...process.env, ...env },
    timeout: 300_000,
  }).then(
    ({ stdout }) => stdout.trim(),
    ({ stdout, message }) => `failed: ${message}${stdout}`,
  );
}

async function install() {
  await cp(join(ROOT, 'test', 'fixtures', 'guide'), app, {
    recursive: true,
    filter: (path) => !path.endsWith('live.ts'),
  });
  const npm = (...parameters) =>
    run('npm', [...parameters, '--no-audit', '--no-fund', '--prefer-offline', '--ignore-scripts'], {
      cwd: app,
    });
  await npm('ci');
  await npm('install', '--no-save', await pack(home));

  const { dependencies, devDependencies } = JSON.parse(await readFile(join(app, 'package.json'), 'utf8'));
  const installed = { 'nestjs-ratchet': '', ...dependencies, ...devDependencies };
  const page = await readFile(join(ROOT, SECOND_PART[0]), 'utf8');
  const missing = [...page.matchAll(/^npm install (?:--save-dev )?(.+)$/gm)]
    .flatMap(([, names]) => names.split(' '))
    .filter((entry) => {
      const [name, major = ''] = entry.split(/(?!^)@/);
      return !installed[name]?.replace('^', '').startsWith(major);
    });
  checks.equal('the fixture has the packages that the guide installs', missing.join(), '');
}

async function writeFilesOf(page) {
  const text = await readFile(join(ROOT, page), 'utf8');
  for (const [, language, code] of text.matchAll(/^```(ts|prisma|diff)\b.*\n([^]*?)^```$/gm)) {
    const name = /^\/\/ (\S+)\n/.exec(code)?.[1];
    if (!name) throw new Error(`Each block of ${page} must name its file in its first line:\n${code}`);
    files.set(name, language === 'diff' ? applyDiff(files.get(name), code, `${page}, ${name}`) : code);
    await mkdir(dirname(join(app, name)), { recursive: true });
    await writeFile(join(app, name), files.get(name));
  }
}

async function follow(page, env) {
  await writeFilesOf(page);
  // `generate` does not run the schema engine, but downloads it unless a path is given.
  const offline = { PRISMA_SCHEMA_ENGINE_BINARY: process.execPath, CHECKPOINT_DISABLE: '1' };
  checks.equal(
    `${page}: Prisma generates`,
    await node(['node_modules/prisma/build/index.js', 'generate'], offline),
    /Generated Prisma Client/,
  );
  // With `isolatedModules`, Jest does not check types.
  checks.equal(`${page}: compiles`, await node([TSC, '--noEmit', '--incremental', 'false']), '');
  const tests = [...files.values()].join('').match(/^it\(/gm).length;
  const jest = ['node_modules/jest/bin/jest.js', '--json', `--cacheDirectory=${join(home, 'jest')}`];
  checks.equal(
    `${page}: Jest passes all tests so far (${tests})`,
    await node([...jest, '--maxWorkers=2'], env),
    new RegExp(`^\\{.*"numPassedTests":${tests},.*"success":true`),
  );
}

async function tryLive(env) {
  await cp(join(ROOT, 'test', 'fixtures', 'guide', 'live.ts'), join(app, 'src', 'live.ts'));
  checks.equal('the app builds', await node([TSC, '-p', 'tsconfig.build.json']), '');
  checks.equal(
    'with real workers, the user sees the failure and the progress, and closes the account',
    await node(['dist/live.js'], env),
    LIVE_OUTPUT,
  );
}

try {
  await chmod(home, 0o755);
  await install();
  const { startEmbeddedPostgres } = await import(
    pathToFileURL(join(ROOT, 'dist/stores/postgres/embedded/index.js')).href
  );
  const server = await startEmbeddedPostgres({ dataDir: join(home, 'postgres') });
  try {
    const pool = new pg.Pool({ connectionString: server.url });
    await pool.query(await readFile(join(app, 'tables.sql'), 'utf8')).finally(() => pool.end());
    for (const page of SECOND_PART) await follow(page, { DATABASE_URL: server.url });
    await tryLive({ DATABASE_URL: server.url });
  } finally {
    await server.stop();
  }
} finally {
  await rm(home, { recursive: true, force: true });
}
checks.finish();
