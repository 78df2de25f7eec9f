// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { defineJob, JobScheduler, RatchetModule, RatchetStatistics } from 'nestjs-ratchet';
import { MIGRATIONS, SCHEMA_VERSION } from '../../../lib/stores/postgres/migrations/index.js';
import { migrationTableSql, stepSql } from '../../../lib/stores/postgres/migrations/migration-sql.js';
import { Apps } from '../../support/module/app.js';
import { admin, createTestDatabase, type TestDatabase } from '../../support/database.js';
import { createTcpProxy } from '../../support/tcp-proxy.js';
import { cli } from '../../support/terminal.js';

const apps = new Apps();
let database: TestDatabase;
const ratchet = (line: string) => cli(database.url, line);
const saying = (words: string) => expect.stringContaining(words);

beforeAll(async () => {
  database = await createTestDatabase();
});

afterAll(async () => {
  await apps.closeAll();
  await database.drop();
  await admin((client) => client.query(`drop role if exists ${database.name}`));
});

describe('the command line on an empty database', () => {
  it('creates the schema only when migrate is run', async () => {
    expect(await ratchet('status')).toMatchObject({
      code: 1,
      out: saying('run: npx nestjs-ratchet migrate'),
    });
    expect(await ratchet('diagnose')).toMatchObject({ code: 6, out: saying('migrate') });
    expect((await ratchet('diagnose')).out).toContain(
      '  Runbook: node_modules/nestjs-ratchet/docs/operations.md#schema_missing',
    );
    for (const line of ['jobs', 'schedules', 'dashboard', 'cancel --lane a --yes', 'drain lane a']) {
      expect(await ratchet(line)).toEqual({ code: 3, out: '', err: saying('migrate') });
    }
    expect(await database.query(`select from pg_namespace where nspname = 'ratchet'`)).toEqual([]);

    expect(await ratchet('migrate')).toEqual({ code: 0, out: saying('Applied migration 1 '), err: '' });
    expect(JSON.parse((await ratchet('migrate --json')).out)).toMatchObject({ applied: [] });
    expect(await cli(` "${database.url}"\r\n`, 'Status')).toEqual({
      code: 0,
      out: saying('up to date'),
      err: '',
    });
    expect(await ratchet('jobs')).toEqual({ code: 0, out: 'No jobs found.\n', err: '' });
    expect(await ratchet('status --schema rachet')).toMatchObject({
      code: 1,
      out: saying('did you mean --schema ratchet?'),
    });
  });

  it('prints SQL that brings an older schema up to date', async () => {
    const steps = MIGRATIONS.slice(0, 3).map((step) => stepSql('old', step));
    await database.query(['create schema old', migrationTableSql('old'), ...steps].join(';'));
    const { code, out } = await ratchet('status --schema old --json');
    expect([code, JSON.parse(out)]).toEqual([
      1,
      { schema: { name: 'old', version: 3, needed: SCHEMA_VERSION, behind: true } },
    ]);
    expect((await ratchet('diagnose --schema old')).out).toContain(
      '`npx nestjs-ratchet --schema old migrate`',
    );
    const [suggested] = /--schema old sql[^`]*/.exec((await ratchet('diagnose --schema old --json')).out)!;
    await database.query((await cli(undefined, suggested)).out);
    expect(await ratchet('status --schema old')).toMatchObject({ code: 0 });
  });
});

describe('the command line on a full database', () => {
  it('finds rare jobs that lie beyond the range of a single search', async () => {
    await ratchet('migrate --schema many');
    const module = RatchetModule.forRoot({ connection: database.url, schema: 'many', worker: false });
    const app = await apps.boot({ imports: [module] });
    const scheduler = app.get(JobScheduler);
    await scheduler.enqueueNamed('rare');
    await scheduler.enqueueMany(
      defineJob<number>('common'),
      Array.from({ length: 12_000 }, (_, payload) => ({ payload })),
    );
    await scheduler.enqueueNamed('rare');
    expect(await app.get(RatchetStatistics).search({ name: 'rare' })).toMatchObject({ partial: true });
    expect(JSON.parse((await ratchet('jobs --name rare --schema many --json')).out)).toMatchObject({
      jobs: [{ name: 'rare' }, { name: 'rare' }],
      partial: false,
    });
  });
});

describe('the command line on a broken database', () => {
  it('does not report a newer or damaged schema as outdated', async () => {
    await ratchet('migrate --schema odd');
    await database.query(`insert into odd.migration values (99, 'later', 1)`);
    expect(await ratchet('status --schema odd')).toMatchObject({
      code: 0,
      out: saying('newer than this version'),
    });
    await database.query('drop table odd.node cascade');
    expect(await ratchet('status --schema odd')).toMatchObject({ code: 3, err: saying('odd.node') });
    expect(await ratchet('diagnose --schema odd')).toMatchObject({ out: saying('odd.node') });
    await database.query('update odd.migration set oldest_node = 99');
    expect(await ratchet('status --schema odd')).toMatchObject({ code: 3, err: saying('SCHEMA_NEWER') });
  });

  it('exits with code 3 and shows no password when the server times out, disconnects or rejects the login', async () => {
    const proxy = await createTcpProxy(database.url);
    const url = Object.assign(new URL(proxy.url), { username: 'nobody', password: 'hunter2' }).href;
    const refused = await cli(url, 'status --json');
    proxy.freeze();
    const silent = await cli(url, 'status --timeout 200ms');
    proxy.refuse(true);
    const cut = await cli(url, 'migrate');
    await proxy.close();
    expect([refused, silent, cut]).toMatchObject([
      { code: 3, err: saying('refused the connection') },
      { code: 3, err: saying('did not respond within 0.2 s') },
      { code: 3, err: saying('cannot be reached') },
    ]);
    expect(JSON.stringify([refused, silent, cut])).not.toContain('hunter2');
  });

  it('lets a read-only role read and preview, and explains why its changes are rejected', async () => {
    const role = database.name;
    const url = Object.assign(new URL(database.url), { username: role, password: 'hunter2' }).href;
    const reader = (line: string) => cli(url, `${line} --schema kept`);
    await database.query(`create role ${role} login password 'hunter2'`);
    expect(await reader('migrate')).toMatchObject({ code: 3, err: saying('sql --from 0 --schema kept') });
    await ratchet('migrate --schema kept');
    expect(await reader('status')).toMatchObject({ code: 3, err: saying('USAGE') });
    await database.query(
      `grant usage on schema kept to ${role}; grant select on all tables in schema kept to ${role}`,
    );
    for (const line of [
      'pause lane a --yes',
      'cancel --lane a --yes',
      'cancel 0193b2f0-0000-7000-8000-00000000000a',
    ]) {
      expect(await reader(line)).toEqual({ code: 3, out: '', err: saying('role lacks the privileges') });
    }
    await database.query(`alter role ${role} set default_transaction_read_only = on`);
    for (const line of ['status', 'jobs', 'jobs --errors', 'schedules', 'diagnose']) {
      expect(await reader(line)).toMatchObject({ code: 0, err: '' });
    }
    expect(await reader('cancel --lane a')).toMatchObject({ code: 5 });
    expect(await reader('pause lane a --yes')).toMatchObject({
      code: 3,
      err: saying('connection is read-only'),
    });
  });
});
