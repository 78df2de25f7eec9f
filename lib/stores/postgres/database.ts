/** Opens the database that the options chose: the app's DataSource, a pool of our own, or an embedded server. */
import { clearInterval, setInterval } from 'node:timers';
import { Inject, type InjectionToken } from '@nestjs/common';
import { ModuleRef, type ModulesContainer } from '@nestjs/core';
import pg, { type ClientConfig } from 'pg';
import type { DataSource } from '../../jobs/transaction-types.js';
import {
  DataSourceNotFoundError,
  DataSourceUnfitError,
  InvalidOptionError,
} from '../../errors/boot-errors.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import type { StoreContext } from '../../store/store.js';
import { type DatabaseChoice, urlIsMissing } from './database-choice.js';
import { clientConfigOf, connectionConfigOf } from './connections/connection-config.js';
import { DataSourceSqlClient } from './connections/data-source-sql-client.js';
import { PoolSqlClient } from './connections/pool-sql-client.js';
import type { SqlClient } from './sql.js';

/** The way to the database, whichever of the three the options chose. */
export interface DatabaseLink {
  /** For what the app asks: its own DataSource, or a pool. */
  readonly client: SqlClient;
  /** For the engine's own connections, asked anew for each. */
  readonly engine: () => Promise<ClientConfig>;
  /** The app's, which transactions may be enlisted from. */
  readonly dataSource: DataSource | undefined;
  /** Closes what was opened here: the pool, the embedded server. Never the app's DataSource. Idempotent. */
  close(): Promise<void>;
}

export async function openDatabase(
  database: DatabaseChoice,
  { modules, pool }: Pick<StoreContext, 'modules' | 'pool'>,
): Promise<DatabaseLink> {
  switch (database.kind) {
    case 'dataSource': {
      const dataSource = await findDataSource(database.dataSource, modules);
      const client = new DataSourceSqlClient(dataSource);
      return { client, engine: connectionConfigOf(dataSource), dataSource, close: () => client.close() };
    }
    case 'connection':
      if (database.needsDefaults) requireDefaults();
      return pooled(
        clientConfigOf(database.settings, (message) => logger.warn(message)),
        pool.client,
      );
    case 'embedded': {
      // Only here: the package that it needs is an optional peer.
      const { startEmbeddedPostgres } = await import('./embedded/index.js');
      const server = await startEmbeddedPostgres({ dataDir: database.dataDir, port: database.port });
      return pooled(clientConfigOf(server.url), pool.client, () => server.stop());
    }
  }
}

/** This check is not among those of the options, because it needs `pg`. */
function requireDefaults(): void {
  const { host, port, database, connectionString } = pg.defaults;
  if (host !== 'localhost' || port !== 5432 || Boolean(database ?? connectionString)) return;
  throw new InvalidOptionError([{ option: 'connection.url', problem: urlIsMissing('undefined') }]);
}

function pooled(engine: () => Promise<ClientConfig>, size: number, stop?: () => Promise<void>): DatabaseLink {
  const client = new PoolSqlClient(engine, size);
  const close = async (): Promise<void> => {
    await client.close();
    await stop?.();
  };
  return { client, engine, dataSource: undefined, close };
}

const REMIND_MS = 15_000;
const logger = loggerOf('RatchetModule');

/**
 * Finds the app's DataSource by name, token or as itself, without knowing @nestjs/typeorm, and waits until its factory
 * has made it, whichever of the two modules was imported first.
 *
 * @throws DataSourceNotFoundError, DataSourceUnfitError
 */
async function findDataSource(
  asked: DataSource | InjectionToken,
  modules: ModulesContainer,
): Promise<DataSource> {
  const label = labelOf(asked);
  const found: unknown = isDataSource(asked)
    ? asked
    : await resolveToken(tokensOf(asked, modules), label, modules);
  if (!isDataSource(found)) throw new DataSourceUnfitError(label, 'no TypeORM DataSource');
  if (!found.isInitialized) {
    throw new DataSourceUnfitError(
      label,
      'not initialized: await dataSource.initialize() before the app is made, or let TypeOrmModule do it',
    );
  }
  return found;
}

/** The tokens that @nestjs/typeorm 11 and 12 give a DataSource of that name; a token stands for itself. */
function tokensOf(asked: InjectionToken, modules: ModulesContainer): InjectionToken[] {
  if (asked === 'default') return [providedTokens(modules).find(isDataSourceClass) ?? 'DataSource'];
  return typeof asked === 'string' ? [`${asked}DataSource`, asked] : [asked];
}

/** TypeORM's own class, and no subclass. By shape: the package may not be installed, and a bundler may have renamed the class. */
function isDataSourceClass(token: InjectionToken): boolean {
  return (
    typeof token === 'function' &&
    ['createQueryRunner', 'createEntityManager', 'buildMetadatas'].every((name) =>
      Object.hasOwn(Object(token.prototype) as object, name),
    )
  );
}

function providedTokens(modules: ModulesContainer): InjectionToken[] {
  return [...modules.values()].flatMap((module) => [...module.providers.keys()] as InjectionToken[]);
}

async function resolveToken(
  tokens: readonly InjectionToken[],
  label: string,
  modules: ModulesContainer,
): Promise<unknown> {
  for (const token of tokens) {
    // From where it is provided: that module need neither be global nor export it.
    const host = [...modules.values()].find((module) => module.providers.has(token));
    if (!host) continue;
    const reminder = setInterval(() => {
      logger.warn(`still waiting for dataSource ${label} of ${host.name}; does it depend on Ratchet itself?`);
    }, REMIND_MS);
    try {
      return await instanceOf(token, host.providers.get(ModuleRef)?.instance as ModuleRef);
    } finally {
      clearInterval(reminder);
    }
  }
  throw new DataSourceNotFoundError(label, tokens.map(labelOf), dataSourceTokens(modules));
}

/**
 * `ModuleRef.get` returns nothing for a provider whose factory still runs; what a class injects is waited for. So a class
 * is made that injects it.
 */
async function instanceOf(token: InjectionToken, moduleRef: ModuleRef): Promise<unknown> {
  class Link {
    constructor(readonly target: unknown) {}
  }
  Inject(token)(Link, undefined, 0);
  return (await moduleRef.create(Link)).target;
}

function isDataSource(value: unknown): value is DataSource {
  return typeof value === 'object' && value !== null && 'createQueryRunner' in value && 'options' in value;
}

/** What the app has, for the message: by the names that TypeOrmModule gives. */
function dataSourceTokens(modules: ModulesContainer): string[] {
  const tokens = providedTokens(modules);
  return [...new Set(tokens.map(labelOf).filter((name) => name.endsWith('DataSource')))];
}

function labelOf(asked: unknown): string {
  if (typeof asked === 'string') return `"${asked}"`.replace(/^"(\w*DataSource)"$/, '$1');
  if (typeof asked === 'function') return asked.name;
  return typeof asked === 'symbol' ? String(asked) : 'the instance given';
}
