import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { migrationSql } from '../../../lib/stores/postgres/migrations/migration-sql.js';
import { FINDING_CODES } from '../../../lib/diagnosis/explanation.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { readPage, snippetsOf } from '../../unit/docs/markdown.js';

/** Roles belong to the server, not to the test's database. */
const ROLE = `app_worker_${process.pid}_${Date.now()}`;
const JOB = '01890000-0000-7000-8000-000000000001';

/** What a reader of the page would fill in. */
const VARIABLES: Record<string, () => string> = {
  app_worker: () => ROLE,
  ':"partition"': () => `"job_history_${new Date().toISOString().slice(0, 10).replaceAll('-', '')}"`,
};

function fillIn(sql: string): string {
  return Object.entries(VARIABLES).reduce((text, [name, value]) => text.replaceAll(name, value()), sql);
}

/** sql-enqueue.spec.ts runs the blocks with the mark `enqueue`. */
const snippets = ['docs/troubleshooting.md', 'docs/operations.md', 'docs/postgresql.md']
  .flatMap((page) => snippetsOf(page, 'sql'))
  .filter(({ mark }) => mark !== 'enqueue');

describe('SQL of docs/troubleshooting.md, docs/operations.md and docs/postgresql.md', () => {
  let database: TestDatabase;

  beforeAll(async () => {
    database = await createTestDatabase();
    await database.query(migrationSql('ratchet'));
  });

  afterAll(async () => {
    await database.query(`drop owned by ${ROLE}`);
    await database.query(`drop role ${ROLE}`);
    await database.drop();
  });

  it('asks nothing that the command line answers', () => {
    expect(snippets).not.toEqual([]);
    expect(snippets.filter(({ code }) => /\bselect\b[^;]*\bfrom\b/.test(code))).toEqual([]);
  });

  it.each(snippets.map((snippet) => [`${snippet.page}:${snippet.line}`, snippet] as const))(
    '%s runs',
    async (_title, { code }) => {
      const statements = fillIn(code)
        .split(/;\n/)
        .filter((statement) => statement.trim() !== '');
      for (const statement of statements) {
        const rows = await database.query(statement);
        if (/^\s*select/.test(statement)) expect(rows.length).toBeGreaterThan(0);
      }
    },
  );

  it('gives a role that owns nothing what it needs to settle', async () => {
    const client = await database.connect();
    await client.query(`set role ${ROLE}`);
    const { rows } = await client.query<{ ahead: number }>('select ratchet.ensure_partitions(15) as ahead');
    expect(rows[0]?.ahead).toBe(15);
    await client.query(
      `insert into ratchet.execution (job_id, claim_seq, number, outcome, ended_at) values ('${JOB}', 1, 1, 'retried', now())`,
    );
    await expect(client.query('drop table ratchet.execution')).rejects.toMatchObject({ code: '42501' });
  });
});

describe('what explain and diagnose can say', () => {
  it('has a runbook for each finding', () => {
    const runbooks = readPage('docs/operations.md')
      .split(/^## /m)
      .find((part) => part.startsWith('Runbooks'));
    expect(runbooks?.match(/(?<=^### ).*/gm)).toEqual(FINDING_CODES);
  });

  it('has a row for each reason', () => {
    const types = readPage('lib/diagnosis/explanation.ts').match(/^export interface \w+Data\b[^]*?^}/gm)!;
    const reasons = types.join('\n').match(/(?<=^ {2})\w+(?=:)/gm)!;
    expect(
      readPage('docs/troubleshooting.md')
        .match(/(?<=^\| `)\w+(?=`)/gm)
        ?.sort(),
    ).toEqual(reasons.sort());
  });
});
