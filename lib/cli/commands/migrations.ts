/** `migrate`, the only command that changes the schema, and `sql`, which prints what it would run. */
import { SchemaPrivilegeError } from '../../errors/store-errors.js';
import { describeError } from '../../errors/describe-error.js';
import { accept } from '../../support/input/reader.js';
import { migrationSql, SQL_VERSION } from '../../nest/store-by-url.js';
import type { Command } from '../command.js';
import { Failure } from '../failure.js';

export const migrate: Command = {
  summary: 'Create the schema, or bring it up to date',
  forms: [['', 'apply the missing migrations, in one transaction']],
  async run({ session }) {
    const database = await session.database();
    const { version: from, needed, role, migrations } = database;
    await migrations.migrate().catch((error: unknown) => {
      if (!(error instanceof SchemaPrivilegeError)) throw error;
      throw new Failure(
        'database',
        `The database role "${role}" may not migrate: ${describeError(error.cause).message}`,
        `Connect as the owner, or give them the output of: ${session.suggest('sql', '--from', String(from))}`,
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
  summary: 'Print the migrations as SQL; needs no database',
  forms: [
    ['', 'all of them, for an empty database'],
    ['--from N', 'those after migration N, which "status" shows'],
  ],
  flags: ['from'],
  run({ flags, session: { schema } }) {
    const from = flags.read('from', accept.integer(0, SQL_VERSION)) ?? 0;
    const text = migrationSql(schema, from);
    return { json: { schema, from, version: SQL_VERSION, sql: text }, lines: text.trimEnd().split('\n') };
  },
};
