/** The behaviour specs must run on every store. A test that needs PostgreSQL itself belongs in test/postgres. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from '@jest/globals';
import { ROOT } from '../docs/markdown.js';

/** Drivers, the PostgreSQL store, the SQL test database, and the fixtures that are built on it. */
const SQL_MODULE =
  /^(pg|typeorm|@nestjs\/typeorm)\b|postgres|\/(migrated-)?database\.js$|\/(flaky-network|tcp-proxy)\.js$/;
/** These come from support files that also have exports for every store. */
const SQL_HELPER = /\b(createPostgresNode|createPlainStore|createStore|transactionOf|typeOrm)\b/;

/** Returns the static and dynamic imports of a source text that tie it to PostgreSQL. */
function findSqlImports(source: string): string[] {
  return [...source.matchAll(/\b(?:import|export)\b(?:[^;']*?\bfrom)?[ (]*'([^']+)'/g)]
    .filter(([statement, module = '']) => SQL_MODULE.test(module) || SQL_HELPER.test(statement))
    .map(([statement]) => statement);
}

/** Returns the calls and imports of a source text that do not follow virtual time. */
function findSystemTime(source: string): string[] {
  return source.match(/\b(Date|performance)\.now\(|\bnew Date\(\)|\bset(Timeout|Interval)\b/g) ?? [];
}

describe('the behaviour specs', () => {
  const files = readdirSync(join(ROOT, 'test/behaviour'), { recursive: true, encoding: 'utf8' })
    .filter((file) => /\.m?[jt]s$/.test(file))
    .map((file) => join('test/behaviour', file));

  it('take the time from test/support/time.ts, and not from the system', () => {
    const found = files.flatMap((file) =>
      findSystemTime(readFileSync(join(ROOT, file), 'utf8')).map((call) => `${file}: ${call}`),
    );
    expect(found).toEqual([]);
  });

  it.each([
    'Date.now()',
    'performance.now()',
    'new Date()',
    "import { setTimeout as sleep } from 'node:timers/promises';",
  ])('would fail that check of the time with %j', (source) => {
    expect(findSystemTime(source)).toHaveLength(1);
  });

  it('import nothing that needs PostgreSQL', () => {
    expect(files.length).toBeGreaterThan(5);
    const found = files.flatMap((file) =>
      findSqlImports(readFileSync(join(ROOT, file), 'utf8')).map((statement) => `${file}: ${statement}`),
    );
    expect(found).toEqual([]);
  });

  it.each([
    "import pg from 'pg';",
    "import type { DataSource } from 'typeorm';",
    "import {\n  PostgresJobStore,\n} from '../../../lib/stores/postgres/postgres-job-store.js';",
    "const { postgresStore } = await import('nestjs-ratchet/postgres');",
    "import { createTestDatabase } from '../../support/database.js';",
    "import { createMigratedDatabase } from '../../support/migrated-database.js';",
    "import { createStore, newJob } from '../../support/store.js';",
  ])('would fail that import check with %j', (source) => {
    expect(findSqlImports(source)).toHaveLength(1);
  });
});
