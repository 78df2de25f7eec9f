/**
 * Creates and manages the data folder of embedded PostgreSQL, and tracks which processes use the server.
 * `embedded-postgres.ts` calls this. Several processes may share one folder, and any of them may be killed at any time.
 */
import { randomBytes } from 'node:crypto';
import { readdirSync, readlinkSync, realpathSync, rmSync } from 'node:fs';
import { chown, mkdir, readdir, readFile, rename, rm, rmdir, stat, writeFile } from 'node:fs/promises';
import { basename, dirname, join, resolve } from 'node:path';
import { ratchetError } from '../../../errors/catalogue.js';
import { describeError } from '../../../errors/describe-error.js';
import type { EngineLogger } from '../../../support/logging/engine-logger.js';
import { isLive, LOGIN } from './postmaster.js';
import { type Programs, sharedPathFor, requireOwned } from './programs.js';

/**
 * The data folder of the server, and the folder `<dataDir>.run` next to it. The `.run` folder contains the lock file,
 * the server's log, and one file for each app that uses the server.
 */
export class DataFolder {
  path: string;
  #run: string;
  readonly #user = `${process.pid}-${randomBytes(4).toString('hex')}`;

  constructor(dataDir: string) {
    this.path = withoutLinks(resolve(dataDir));
    this.#run = `${this.path}.run`;
  }

  get lockFile(): string {
    return join(this.#run, 'lock');
  }

  get logFile(): string {
    return join(this.#run, 'server.log');
  }

  /** Returns the id of the system user for whom the folder was last prepared, or `undefined` for a new folder. */
  async lastUid(): Promise<number | undefined> {
    return (await stat(this.#run).catch(() => undefined))?.uid;
  }

  /**
   * Creates the `.run` folder. If the server's system user cannot enter that folder, both folders are placed in a
   * location that every user can enter.
   */
  async prepare(programs: Programs, logger: EngineLogger): Promise<void> {
    await this.#make(programs);
    const { user } = programs;
    if (!user || (await programs.canEnter(this.#run))) return;
    const requestedPath = this.path;
    this.path = sharedPathFor(requestedPath, 'data');
    this.#run = `${this.path}.run`;
    await this.#make(programs, (made) => requireOwned(made, [0, user.uid]));
    logger.warn('EMBEDDED_DATA_MOVED', { user: user.name, requestedPath, path: this.path });
  }

  async #make(programs: Programs, check?: (made: string) => Promise<void>): Promise<void> {
    try {
      await mkdir(this.#run, { recursive: true });
      // The check must run before anything is written into the folder, and before its owner is changed.
      await check?.(this.#run);
      await mkdir(join(this.#run, 'users'), { recursive: true });
      if (programs.user) await chown(this.#run, programs.user.uid, programs.user.gid);
    } catch (error) {
      throw this.#unusable(error);
    }
  }

  /** Runs `initdb` if the folder has no data yet. Throws if the data belongs to another major version of PostgreSQL. */
  async initialize(programs: Programs): Promise<void> {
    const installed = await programs.majorVersion();
    const found = await this.#version();
    if (found !== undefined && found !== installed)
      throw ratchetError('EMBEDDED_VERSION', this.path, found, installed);
    if (found !== undefined) return;
    // The data is created in another folder and then renamed, so that a killed process cannot leave a half-initialized
    // data folder.
    const fresh = join(this.#run, 'new');
    const passwordFile = join(this.#run, 'password');
    await rm(fresh, { recursive: true, force: true });
    await writeFile(passwordFile, LOGIN.password);
    try {
      const { code, output } = await programs.run('initdb', [
        ...['-D', fresh, '-U', LOGIN.user, `--pwfile=${passwordFile}`],
        ...['--auth=scram-sha-256', '--encoding=UTF8', '--locale=C'],
      ]);
      if (code !== 0)
        throw ratchetError('EMBEDDED_FOLDER', this.path, `could not be set up by initdb: ${output.trim()}`);
      await rmdir(this.path).catch(() => undefined);
      await rename(fresh, this.path);
    } catch (error) {
      throw this.#unusable(error);
    } finally {
      await rm(passwordFile, { force: true });
    }
  }

  /** Registers this app as a user of the server, so that other processes do not stop the server. */
  async join(): Promise<void> {
    await writeFile(join(this.#run, 'users', this.#user), '');
  }

  /**
   * Unregisters this app, and returns the number of other running apps that still use the server. This method is
   * synchronous, because it also runs in the process's `exit` event.
   */
  leave(): number {
    const users = join(this.#run, 'users');
    rmSync(join(users, this.#user), { force: true });
    const others = readdirSync(users).filter((name) => {
      const live = isLive(Number.parseInt(name, 10));
      if (!live) rmSync(join(users, name), { force: true });
      return live;
    });
    return others.length;
  }

  /** Returns the last lines of the server's log, which explain why the server did not start. */
  async logTail(): Promise<string> {
    const log = await readFile(this.logFile, 'utf8').catch(() => '');
    return log.trim().split('\n').slice(-5).join('\n');
  }

  async #version(): Promise<string | undefined> {
    try {
      return (await readFile(join(this.path, 'PG_VERSION'), 'utf8')).trim();
    } catch (error) {
      if (describeError(error).code !== 'ENOENT') throw this.#unusable(error);
    }
    const entries = await readdir(this.path).catch(() => []);
    if (entries.length === 0) return undefined;
    throw ratchetError(
      'EMBEDDED_FOLDER',
      this.path,
      'is not empty and contains no PostgreSQL data. Choose another dataDir.',
    );
  }

  #unusable(error: unknown): unknown {
    const { code } = describeError(error);
    if (code === 'EMBEDDED_FOLDER' || code === undefined) return error;
    return ratchetError(
      'EMBEDDED_FOLDER',
      this.path,
      `cannot be used (${code}). Fix the folder, or choose another dataDir.`,
      error,
    );
  }
}

/**
 * Resolves the symbolic links in a path that may not exist yet. All paths to the same folder must share one lock and
 * one list of users.
 */
function withoutLinks(path: string): string {
  try {
    return realpathSync(path);
  } catch (error) {
    // Errors other than a missing folder are reported later, when the folder is used.
    if (describeError(error).code !== 'ENOENT' || dirname(path) === path) return path;
  }
  const parent = withoutLinks(dirname(path));
  try {
    return withoutLinks(resolve(parent, readlinkSync(path)));
  } catch {
    return join(parent, basename(path));
  }
}
