/**
 * The commands `migrate` and `sql`, which execute.ts registers. `migrate` is the only command that changes the schema.
 * `sql` prints the migrations instead of running them.
 */
import { isRatchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import { accept } from '../../support/input/reader.js';
import { migrationSql, SQL_VERSION } from '../../nest/store-by-url.js';
import type { Command } from '../command.js';
import { Failure } from '../failure.js';

export const migrate: Command = {
  async run({ session }) {
    const database = await session.database();
    const { version: from, needed, role, migrations } = database;
    await migrations.migrate().catch((error: unknown) => {
      if (!isRatchetError(error, 'SCHEMA_PRIVILEGE')) throw error;
      throw new Failure(
        'database',
        `The database role "${role}" is not allowed to run the migrations: ${describeError(error.cause).message}`,
        session.isOnMongo
          ? 'Connect as a user that has the role "readWrite" on the database.'
          : 'Connect as the owner, or ask the owner to run the SQL that this command prints: ' +
              session.suggest('sql', '--from', String(from)),
      );
    });
    const version = Math.max(from, needed);
    const applied = migrations.all.slice(from).map((step) => ({ version: step.version, name: step.name }));
    return {
      json: { schema: session.schema, from, version, applied },
      lines: [
        ...applied.map((step) => `Applied migration ${step.version} (${step.name}).`),
        ...session.describe({ ...database, version }),
      ],
    };
  },
};

export const sql: Command = {
  usesDefaultInstance: true,
  needsOneMember: 'The SQL names the schema of that member.',
  hasRawOutput: true,
  run({ flags, session }) {
    if (session.isOnMongo)
      throw new Failure(
        'usage',
        `The database is MongoDB, whose migrations are not SQL. To apply them, run: ${session.suggest('migrate')}`,
      );
    const { schema } = session;
    const from = flags.read('from', accept.integer(0, SQL_VERSION)) ?? 0;
    const text = migrationSql(schema, from);
    return { json: { schema, from, version: SQL_VERSION, sql: text }, lines: text.trimEnd().split('\n') };
  },
};
