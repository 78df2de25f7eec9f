/**
 * Finds out whether a PostgreSQL server is already running on a data folder, and whether Ratchet set that server up.
 * `embedded-postgres.ts` calls this before and after it starts a server. "Postmaster" is the server's main process.
 */

import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { realpath, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { ratchetError } from '../../../errors/catalogue.js';
import { describeError } from '../../../errors/describe-error.js';

/** A server that runs on a data folder. */
export interface Postmaster {
  readonly pid: number;
  readonly port: number;
}

export const LOGIN = Object.freeze({
  user: 'postgres',
  password: 'ratchet',
  database: 'postgres',
  host: '127.0.0.1',
});

const POLL_EVERY_MS = 100;
const MAX_WAIT_MS = 60_000;

/**
 * Returns the server that is already running on the folder, or `undefined` if there is none. The server may have been
 * left by a killed process, or be in use by another process.
 *
 * `postmaster.pid` may be stale, so the server must confirm that it uses this folder. This function waits for a server
 * that is starting, recovering or stopping. It removes the file if the process is gone, or if the id now belongs to
 * another program.
 */
export async function findPostmaster(dataDir: string): Promise<Postmaster | undefined> {
  const giveUpAt = performance.now() + MAX_WAIT_MS;
  for (;;) {
    const noted = readPidFile(dataDir);
    if (!noted) return undefined;
    const answer = isLivePostgres(noted.pid) ? await identifyServer(noted, dataDir) : 'gone';
    if (answer === 'ours') return noted;
    if (answer === 'gone' || answer === 'elsewhere') {
      await rm(pidFile(dataDir), { force: true });
      return undefined;
    }
    if (answer === 'stranger') {
      throw ratchetError(
        'EMBEDDED_FOLDER',
        dataDir,
        `is in use by a PostgreSQL server (pid ${noted.pid}, port ${noted.port}) that Ratchet did not set up. ` +
          'Choose another dataDir.',
      );
    }
    if (performance.now() > giveUpAt) {
      throw ratchetError(
        'EMBEDDED_FOLDER',
        dataDir,
        `is in use by a PostgreSQL server (pid ${noted.pid}, port ${noted.port}) that does not respond. ` +
          `Stop that server with \`kill -INT ${noted.pid}\`, and start the app again.`,
      );
    }
    await sleep(POLL_EVERY_MS);
  }
}

/** Reads the process id and port of the server from `postmaster.pid`. */
function readPidFile(dataDir: string): Postmaster | undefined {
  try {
    const lines = readFileSync(pidFile(dataDir), 'utf8').split('\n');
    const pid = Number.parseInt(lines[0] ?? '', 10);
    // The port is still missing from the file while the server is starting.
    const port = Number.parseInt(lines[3] ?? '', 10);
    return pid > 0 ? { pid, port: Number.isNaN(port) ? 0 : port } : undefined;
  } catch {
    return undefined;
  }
}

function pidFile(dataDir: string): string {
  return join(dataDir, 'postmaster.pid');
}

/** True if a process with this id exists, even if the process belongs to another user. */
export function isLive(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch (error) {
    return describeError(error).code === 'EPERM';
  }
}

/**
 * True if the process is a running PostgreSQL. Checking that the process exists is not enough, because process ids are
 * reused, and a container without an init process leaves zombies.
 */
function isLivePostgres(pid: number): boolean {
  if (!isLive(pid)) return false;
  const state = programOf(pid);
  return state === undefined || (!state.startsWith('Z') && state.includes('postgres'));
}

/**
 * Returns the state and program name of a process, such as `S postgres`, or `undefined` if the system does not report
 * them.
 */
function programOf(pid: number): string | undefined {
  if (process.platform === 'win32') return undefined;
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
    const end = stat.lastIndexOf(')');
    return `${stat.slice(end + 2, end + 3)} ${stat.slice(stat.indexOf('(') + 1, end)}`;
  } catch {
    const { stdout, status } = spawnSync('ps', ['-o', 'stat=,comm=', '-p', String(pid)], {
      encoding: 'utf8',
    });
    return status === 0 ? stdout.trim() : undefined;
  }
}

/**
 * Connects to the server and checks which data folder it uses. A process id can be reused, so the server may belong to
 * another folder, in which case the result is `elsewhere`. The result `silent` means no reply, and `stranger` means
 * that Ratchet's login was rejected.
 */
async function identifyServer(
  { port }: Postmaster,
  dataDir: string,
): Promise<'ours' | 'elsewhere' | 'silent' | 'stranger'> {
  if (port === 0) return 'silent';
  const client = new pg.Client({ ...LOGIN, port, ssl: false, connectionTimeoutMillis: 2_000 });
  client.on('error', () => undefined);
  try {
    await client.connect();
    const { rows } = await client.query<{ folder: string }>(
      `select current_setting('data_directory') as folder`,
    );
    // The server reports the path as it was given, with symbolic links, and with forward slashes on Windows.
    const served = await realpath(rows[0]?.folder ?? '').catch(() => undefined);
    return served === (await realpath(dataDir)) ? 'ours' : 'elsewhere';
  } catch (error) {
    // The codes 28P01 and 28000 mean that a server is running, but does not accept Ratchet's login.
    return describeError(error).code?.startsWith('28') ? 'stranger' : 'silent';
  } finally {
    await client.end().catch(() => undefined);
  }
}
