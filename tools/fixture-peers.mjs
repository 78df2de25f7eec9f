/**
 * Installs the built package into test/fixtures/peers, and runs its apps with each peer's latest version: as ES modules, as
 * CommonJS, and in a workspace with older versions, whose copies Ratchet cannot import. Also tests the hooks of MikroORM 6 and 7.
 * Needs the registry, a build in `dist`, and a MongoDB server as `npm run test:mongodb` does.
 */
import { chmod, cp, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import pg from 'pg';
import { startEmbeddedPostgres } from '../dist/stores/postgres/embedded/index.js';
import { provideMongoServer } from '../test/support/mongodb/run-server.mjs';
import { Checks, pack, ROOT, run } from './packed.mjs';

const WITH_CLS = ['middleware', 'guard', 'interceptor'].map(
  (mount) => `${mount}: north request-1 shop of north, declined, failed; 2 jobs; notes: paid`,
);
const WITH_OTHERS = [
  'class-transformer: hello ADA',
  'OpenTelemetry: true true',
  'class-validator: PAYLOAD_INVALID',
  'rxjs: true succeeded',
  'mongoose: 1',
  'schedule: yearly',
  'terminus: ok',
  'prom-client: true',
];
const APPS = { module: 'module', commonjs: 'commonjs', 'older/src': 'commonjs' };

const checks = new Checks();
const folder = await mkdtemp(join(tmpdir(), 'ratchet-peers-'));
let databases = 0;

const npm = (...parameters) =>
  run('npm', [...parameters, '--no-audit', '--no-fund', '--prefer-offline'], { cwd: folder });

/** Returns what a program has printed, and why it failed. */
function node(parameters, env, cwd = '.') {
  return run(process.execPath, parameters, {
    cwd: join(folder, cwd),
    env: { ...process.env, ...env },
    timeout: 120_000,
  }).then(
    ({ stdout }) => stdout.trim(),
    ({ stdout, message }) => `failed: ${message}${stdout}`,
  );
}

async function install() {
  await cp(join(ROOT, 'test/fixtures/peers'), folder, { recursive: true });
  for (const [app, type] of Object.entries(APPS)) {
    await cp(join(folder, 'src'), join(folder, app), { recursive: true });
    await writeFile(join(folder, app, 'package.json'), JSON.stringify({ type }));
  }
  await cp(join(folder, 'mikro-orm.mjs'), join(folder, 'older/mikro-orm.mjs'));
  await npm('ci');
  await npm('install', '--no-save', await pack(folder));
}

/** Returns the URLs of an empty database on each server. */
async function emptyDatabases(server) {
  const name = `${process.env.RATCHET_TEST_MONGODB_PREFIX}${(databases += 1)}`;
  const pool = new pg.Pool({ connectionString: server.url });
  await pool.query(`create database ${name}`).finally(() => pool.end());
  const named = (url) => url.replace(/(\/\/[^/?]+)[^?]*/, `$1/${name}`);
  return { DATABASE_URL: named(server.url), MONGODB_URL: named(process.env.RATCHET_TEST_MONGODB_URL) };
}

await using cleanups = new AsyncDisposableStack();
cleanups.defer(() => rm(folder, { recursive: true, force: true }));
cleanups.defer(await provideMongoServer());
await chmod(folder, 0o755);
await install();
const server = await startEmbeddedPostgres({ dataDir: join(folder, 'postgres') });
cleanups.defer(() => server.stop());

checks.equal('peers: compiles', await node([join(ROOT, 'node_modules/@typescript/native/bin/tsc')]), '');
for (const app of Object.keys(APPS)) {
  const env = await emptyDatabases(server);
  checks.equal(`peers: nestjs-cls in ${app}`, await node([`${app}/cls.js`], env), WITH_CLS.join('\n'));
  checks.equal(`peers: the others in ${app}`, await node([`${app}/others.js`], env), WITH_OTHERS.join('\n'));
  checks.equal(
    `peers: the brokers in ${app}`,
    await node([`${app}/brokers.js`]),
    /^Redis .*, Redis .*, NATS .*, AMQP /,
  );
}
for (const [version, cwd] of Object.entries({ 6: 'older', 7: '.' })) {
  const test = ['--test', '--test-reporter=spec', '--test-timeout=20000', 'mikro-orm.mjs'];
  checks.equal(
    `peers: the hooks of MikroORM ${version}`,
    await node(test, await emptyDatabases(server), cwd),
    new RegExp(`^(?!failed:)[^]*MikroORM ${version} on MongoDB`),
  );
}
await rm(join(folder, 'node_modules/@nestjs-cls'), { recursive: true });
checks.equal(
  'peers: nestjs-cls with a plugin that only the app can import',
  await node(['older/src/cls.js'], await emptyDatabases(server)),
  WITH_CLS.join('\n'),
);
checks.finish();
