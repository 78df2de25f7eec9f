/**
 * One PostgreSQL server for the whole run: RATCHET_TEST_DATABASE_URL when it is set, else the library's own embedded one, so
 * that it also starts where only root can enter (a clone below /root).
 */
import { randomBytes } from 'node:crypto';
import { existsSync } from 'node:fs';
import { chmod, mkdtemp, readdir, rm, statfs } from 'node:fs/promises';
import { freemem, tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import pg from 'pg';
import { compileFolder, forgetOldCompilations } from './compile.mjs';
import { packPeers } from './packed-peers.mjs';

const ROOT = join(dirname(fileURLToPath(import.meta.url)), '..', '..');
/** Fast and forgetful: these data live as long as the run. */
const SETTINGS = {
  fsync: 'off',
  synchronous_commit: 'off',
  full_page_writes: 'off',
  max_connections: '300',
  max_wal_size: '256',
};
const MEMORY = '/dev/shm';
const ROOM_BYTES = 4e9;

/** Another version in a container, where a Docker engine runs: `RATCHET_TEST_IMAGE=postgres:16 npm test`. */
async function startContainer(image) {
  const { GenericContainer, Wait } = await import('testcontainers');
  const settings = Object.entries(SETTINGS).flatMap(([name, value]) => ['-c', `${name}=${value}`]);
  const container = await new GenericContainer(image)
    .withEnvironment({ POSTGRES_PASSWORD: 'postgres' })
    .withExposedPorts(5432)
    .withCommand(['postgres', ...settings])
    // The image starts a server twice: first to initialise itself.
    .withWaitStrategy(Wait.forLogMessage(/ready to accept connections/, 2))
    .start();
  const address = `${container.getHost()}:${container.getMappedPort(5432)}`;
  process.env.RATCHET_TEST_DATABASE_URL = `postgres://postgres:postgres@${address}/postgres`;
  globalThis.__RATCHET_STOP__ = () => container.stop();
}

/** In memory, where there is room: each database that is made, emptied or dropped is hundreds of files. */
async function makeDataFolder() {
  const room = await statfs(MEMORY).then(
    ({ bavail, bsize }) => bavail * bsize,
    () => 0,
  );
  if (Math.min(room, freemem()) < ROOM_BYTES) return mkdtemp(join(tmpdir(), 'ratchet-test-'));
  // What interrupted runs have left.
  for (const name of await readdir(MEMORY)) {
    const pid = /^ratchet-test-(\d+)-/.exec(name)?.[1];
    if (pid && !existsSync(`/proc/${pid}`)) await rm(join(MEMORY, name), { recursive: true }).catch(() => {});
  }
  return mkdtemp(join(MEMORY, `ratchet-test-${process.pid}-`));
}

/** That of migrated-database.ts, from a server that outlives the run. */
async function dropTemplate() {
  const client = new pg.Client({ connectionString: process.env.RATCHET_TEST_DATABASE_URL });
  await client.connect();
  await client.query(`drop database if exists ${process.env.RATCHET_TEST_TEMPLATE}`);
  await client.end();
}

export default async function setup() {
  packPeers();
  await import('../../tools/build-page.mjs');
  if (process.env.RATCHET_TEST_STORE === 'mongodb') {
    const { provideMongoServer } = await import('./mongodb/run-server.mjs');
    globalThis.__RATCHET_STOP_MONGODB__ = await provideMongoServer();
  }
  process.env.RATCHET_TEST_TEMPLATE = `t_template_${randomBytes(6).toString('hex')}`;
  if (process.env.RATCHET_TEST_DATABASE_URL) {
    globalThis.__RATCHET_STOP__ = dropTemplate;
    return;
  }
  if (process.env.RATCHET_TEST_IMAGE) return startContainer(process.env.RATCHET_TEST_IMAGE);
  // Of this run alone: another may be going on.
  forgetOldCompilations();
  const library = join(ROOT, '.ratchet', `test-library-${process.pid}`);
  compileFolder(join(ROOT, 'lib'), library);
  const { startEmbeddedPostgres } = await import(
    pathToFileURL(join(library, 'stores', 'postgres', 'embedded', 'index.js')).href
  );
  const folder = await makeDataFolder();
  await chmod(folder, 0o755);
  const dataDir = join(folder, 'data');
  const first = await startEmbeddedPostgres({ dataDir });
  const client = new pg.Client({ connectionString: first.url });
  await client.connect();
  for (const [name, value] of Object.entries(SETTINGS))
    await client.query(`alter system set ${name} = ${value}`);
  // Tests open thousands of connections, and by default the driver hashes the password 4096 times for each.
  await client.query('set scram_iterations = 1');
  await client.query(`alter role current_user password ${client.escapeLiteral(client.password)}`);
  await client.end();
  await first.stop();
  const server = await startEmbeddedPostgres({ dataDir });
  process.env.RATCHET_TEST_DATABASE_URL = server.url;
  globalThis.__RATCHET_STOP__ = async () => {
    await server.stop();
    await rm(library, { recursive: true, force: true });
    await rm(folder, { recursive: true, force: true });
  };
}
