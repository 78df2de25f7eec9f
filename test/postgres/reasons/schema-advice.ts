/** The cases for the advice about a schema on PostgreSQL. advice.spec.ts runs them, as test/behaviour/advice describes. */
import { MIGRATIONS } from '../../../lib/stores/postgres/migrations/index.js';
import { migrationTableSql, stepSql } from '../../../lib/stores/postgres/migrations/migration-sql.js';
import type { SchemaCode } from '../../behaviour/advice/finding-cases.js';
import type { AdviceCase, AdviceTable } from '../../behaviour/advice/follow-advice.js';
import type { TestDatabase } from '../../support/database.js';

const casesOf = (of: string, setUpSql = ''): AdviceCase[] =>
  ['migrate', 'sql'].map((run) => ({
    of,
    run,
    async arrange(scene) {
      const { database } = scene.apps.testStore as unknown as { database: TestDatabase };
      await database.query(setUpSql);
      await scene.open({ schema: 'other', migrations: 'off' });
      return run === 'sql' ? { afterwards: (_, out) => database.query(out) } : {};
    },
  }));

export const POSTGRES_CASES: AdviceTable<SchemaCode> = {
  schema_missing: casesOf('a schema that does not exist'),
  schema_behind: casesOf(
    'a schema at the first migration',
    `create schema other; ${migrationTableSql('other')}; ${stepSql('other', MIGRATIONS[0]!)}`,
  ),
};
