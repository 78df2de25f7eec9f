/**
 * Installs the packed tarball into the apps of test/fixtures (each with the versions of its own lock file), compiles them
 * against its typings, and runs them on a real database: as they are, bundled, and under jest and vitest.
 * Needs the registry. It makes a build of its own and never reads `dist`.
 */
import { existsSync } from 'node:fs';
import { chmod, cp, mkdtemp, readFile, rename, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import pg from 'pg';
import { Checks, pack, ROOT, run } from './packed.mjs';

const EXPECTED = Array(2)
  .fill([
    'succeeded: hello Ada 1 1',
    'succeeded: its own instance',
    'succeeded: hello committed 1 1',
    'gone',
    'true false',
  ])
  .flat()
  .join('\n');
const TSC = join(ROOT, 'node_modules', '@typescript', 'native', 'bin', 'tsc');
const BUNDLERS = ['esbuild', 'webpack', 'rspack'];

const home = await mkdtemp(join(tmpdir(), 'ratchet-fixtures-'));
const checkout = join(home, 'checkout');
const checks = new Checks();

/** As `npm install git+https://…` gets it: from sources without `dist`. */
async function packSources() {
  for (const name of [
    'lib',
    'page',
    'tools',
    '.gitignore',
    'package.json',
    'tsconfig.json',
    'tsconfig.build.json',
  ]) {
    // The build does not need the site, whose packages are large.
    const filter = (path) => path !== join(ROOT, 'tools', 'site');
    await cp(join(ROOT, name), join(checkout, name), { recursive: true, filter });
  }
  await symlink(join(ROOT, 'node_modules'), join(checkout, 'node_modules'));
  return pack(home, checkout);
}

/** What a program printed; of one that failed, why. */
function node(cwd, parameters, env) {
  return run(process.execPath, parameters, { cwd, env: { ...process.env, ...env }, timeout: 120_000 }).then(
    ({ stdout }) => stdout.trim(),
    ({ stdout, message }) => `failed: ${message}${stdout}`,
  );
}

async function install(name, tarball) {
  const folder = join(home, name);
  await cp(join(ROOT, 'test', 'fixtures', name), folder, { recursive: true });
  const npm = (...parameters) =>
    run('npm', [...parameters, '--no-audit', '--no-fund', '--prefer-offline'], { cwd: folder });
  await npm('ci');
  await npm('install', '--no-save', tarball);
  return folder;
}

async function tryFixture(name, tarball, url, tryTools) {
  const folder = await install(name, tarball);
  const env = { DATABASE_URL: url, RATCHET_SCHEMA: name };
  await cp(join(ROOT, 'test', 'fixtures', 'main.ts'), join(folder, 'main.ts'));
  checks.equal(`${name}: ${await versions(folder)} compiles`, await node(folder, [TSC]), '');
  checks.equal(`${name}: runs`, await node(folder, ['out/main.js'], env), EXPECTED);
  // Apart from the job that the app has left.
  await tryTools(folder, { ...env, RATCHET_SCHEMA: `${name}_tools` });
}

/** Apps without TypeORM. They share one installation, and one run of the compiler. */
async function tryClients(tarball, url) {
  const folder = await install('clients', tarball);
  checks.equal(
    'clients: TypeORM is not installed',
    existsSync(join(folder, 'node_modules', 'typeorm')),
    false,
  );
  const types = ['module', 'commonjs'];
  for (const type of types) {
    await cp(join(folder, 'src'), join(folder, type), { recursive: true });
    await writeFile(join(folder, type, 'package.json'), JSON.stringify({ type }));
  }
  // `generate` does not run the schema engine, but downloads it unless a path is given.
  const offline = { PRISMA_SCHEMA_ENGINE_BINARY: process.execPath, CHECKPOINT_DISABLE: '1' };
  checks.equal(
    'clients: Prisma generates',
    await node(folder, ['node_modules/prisma/build/index.js', 'generate'], offline),
    /Generated Prisma Client/,
  );
  // Apart, since the typings of Drizzle do not pass that check themselves.
  checks.equal(
    'clients: our typings compile with libraries checked',
    await node(folder, [TSC, '-p', 'tsconfig.typings.json']),
    '',
  );
  await cp(join(ROOT, 'test/unit/slow/types/declared/app.ts'), join(folder, 'declared.cts'));
  checks.equal(
    'clients: a CommonJS app can declare its transaction type',
    await node(folder, [TSC, '-p', 'tsconfig.declared.json']),
    '',
  );
  checks.equal('clients: the apps compile', await node(folder, [TSC]), '');
  const pool = new pg.Pool({ connectionString: url });
  await pool.query('create table note (text text primary key)').finally(() => pool.end());
  for (const type of types) {
    for (const client of ['pg', 'prisma', 'drizzle']) {
      checks.equal(
        `clients: ${client} runs as ${type}`,
        await node(folder, [`${type}/${client}.js`], { DATABASE_URL: url, RATCHET_SCHEMA: 'clients' }),
        'rolled back\nhello Ada\ngreeted Ada,invited Ada',
      );
    }
  }
}

async function versions(folder) {
  const version = async (name) => (await manifestOf(join(folder, 'node_modules', name))).version;
  return `Nest ${await version('@nestjs/core')}, TypeORM ${await version('typeorm')}`;
}

async function manifestOf(folder) {
  return JSON.parse(await readFile(join(folder, 'package.json'), 'utf8'));
}

/** The files of the quick start, and the test that docs/testing.md has for them. */
async function writeQuickStart(src, page) {
  const readme = await readFile(join(ROOT, 'README.md'), 'utf8');
  for (const [, name, code] of readme.matchAll(/```ts[^\n]*\n\/\/ (\S+\.ts)\n(.*?)```/gs)) {
    await writeFile(join(src, name), code);
  }
  const [, test] = /## Your app on its real database.*?```ts main(.*?)```/s.exec(page);
  const imports = `
import { Test } from '@nestjs/testing';
import { manualRatchet, RatchetTester } from 'nestjs-ratchet/testing';
import { AppModule } from './app.module';
import { SendInvoice } from './invoice.jobs';
import { OrderService } from './order.service';`;
  // The second meets what the first has left.
  await writeFile(join(src, 'quick-start.spec.ts'), imports + test + test);
}

/** Runs Jest with the configuration of the fixture's package.json, and with these further arguments. */
async function checkJest(what, folder, env, ...parameters) {
  const jest = ['node_modules/jest/bin/jest.js', '--testTimeout=20000', '--json', ...parameters];
  checks.equal(
    what,
    await node(folder, [...jest, `--cacheDirectory=${join(home, 'jest')}`], env),
    /^\{.*"success":true/,
  );
}

async function tryUntouchedJest(name, folder, env) {
  const spec = 'untouched-jest.spec.ts';
  await cp(join(ROOT, 'test', 'fixtures', spec), join(folder, 'src', spec));
  await checkJest(`${name}: jest needs no setup`, folder, { ...env, RATCHET_SCHEMA: `${name}_jest` }, spec);
}

async function toolsOfNest11(folder, env) {
  checks.equal(
    'nest11: the dashboard',
    await node(folder, ['out/dashboard.js'], env),
    'express true 200\nfastify true 200',
  );

  const page = await readFile(join(ROOT, 'docs', 'testing.md'), 'utf8');
  await writeQuickStart(join(folder, 'src'), page);
  checks.equal(
    'nest11: every entry compiles with the oldest TypeScript and "module": "commonjs" alone',
    await node(folder, ['oldest-typescript.js', join(ROOT, 'node_modules')]),
    '',
  );

  const [, recipe] = /## Jest and ESM.*?```json(.*?)```/s.exec(page);
  const config = JSON.stringify({ ...(await manifestOf(folder)).jest, ...JSON.parse(recipe) });
  await checkJest(
    'nest11: jest, by the recipe of the docs for ES modules of Nest',
    folder,
    env,
    '--config',
    config,
  );
  await tryUntouchedJest('nest11', folder, env);
}

async function toolsOfNest12(folder, env) {
  const vitest = [
    'node_modules/vitest/vitest.mjs',
    'run',
    '--testTimeout=20000',
    '--reporter=dot',
    '--no-color',
  ];
  checks.equal(
    'nest12: vitest, with fake timers and one copy of the package',
    await node(folder, vitest, env),
    /^(?!failed:)[^]*Tests +\d+ passed \(/,
  );

  checks.equal('packages external: bundles', await node(folder, ['bundle.js', 'external', folder]), '');
  checks.equal('packages external: runs without a warning', await node(folder, ['main.cjs'], env), '2030');
  for (const bundler of BUNDLERS) {
    checks.equal(`${bundler}: bundles`, await node(folder, ['bundle.js', bundler, join(home, bundler)]), '');
  }
  // As on another machine: webpack and rspack write the paths of this one into the bundle.
  await rename(folder, `${folder}-gone`);
  for (const bundler of BUNDLERS) {
    checks.equal(
      `${bundler}: runs alone, and says once that the main thread beats`,
      await node(join(home, bundler), ['main.cjs'], env),
      /^Node .*sent from the main thread.*mark nestjs-ratchet as external\. \[HEARTBEAT_IN_MAIN_THREAD\]\n2030$/,
    );
  }
}

try {
  await chmod(home, 0o755);
  const tarball = await packSources();
  const { startEmbeddedPostgres } = await import(
    pathToFileURL(join(checkout, 'dist/stores/postgres/embedded/index.js')).href
  );
  const server = await startEmbeddedPostgres({ dataDir: join(home, 'postgres') });
  const ends = await Promise.allSettled([
    tryFixture('nest11', tarball, server.url, toolsOfNest11),
    tryFixture('nest12', tarball, server.url, toolsOfNest12),
    tryClients(tarball, server.url),
    install('jest29', tarball).then((folder) =>
      tryUntouchedJest('jest29', folder, { DATABASE_URL: server.url }),
    ),
  ]);
  await server.stop();
  for (const end of ends) if (end.status === 'rejected') throw end.reason;
} finally {
  await rm(home, { recursive: true, force: true });
}
checks.finish();
