import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, beforeEach, describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  type EncryptionOptions,
  Job,
  type JobContext,
  JobScheduler,
  RatchetModule,
  type RatchetModuleOptions,
  RatchetMonitor,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { BootReport } from '../../../lib/nest/boot-report.js';
import { HandlerTransactions } from '../../../lib/worker/execution/handler-transactions.js';
import { ask } from '../dashboard/support.js';
import { Apps, ended } from '../../support/module/app.js';
import { admin, type TestDatabase } from '../../support/database.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { until } from '../../support/until.js';
import { cli } from '../../support/terminal.js';
import { testKey } from '../../support/encryption-key.js';

const [OLD, NEW] = [testKey('old'), testKey('new')];
const Send = defineJob<{ to: string; password?: string; fails?: true }>('send', { maxRetries: 0 });

class Mailer {
  @Job(Send)
  send({ to, fails }: { to: string; fails?: true }, { execution }: JobContext): string {
    if (fails && execution === 1) throw new Error(`No mailbox for ${to}`);
    return to;
  }
}

const apps = new Apps();
const folder = mkdtempSync(join(tmpdir(), 'ratchet-config-'));
let database: TestDatabase;
let files = 0;
const saying = (words: string) => expect.stringContaining(words);

/** Writes a config file, and returns the flag that loads it. */
function config(source: string, extension = 'mjs'): string {
  const path = join(folder, `${(files += 1)}.${extension}`);
  writeFileSync(path, source);
  return `--config ${path}`;
}

const withKeys = (encryption: EncryptionOptions): string =>
  config(`export const encryption = ${JSON.stringify(encryption)};
          export const redact = (value) => JSON.parse(JSON.stringify(value).replaceAll('hunter2', 'xxx'));`);
const ratchet = (line: string) => cli(database.url, line);
const dataKeys = () => database.query('select wrapped_by from ratchet.data_key order by generation');

async function boot(options: Partial<RatchetModuleOptions> = { encryption: { keys: { old: OLD } } }) {
  const module = RatchetModule.forRoot({ connection: database.url, ...options } as RatchetModuleOptions);
  const app = await apps.boot({ imports: [module], providers: [Mailer] });
  return { app, scheduler: app.get(JobScheduler) };
}

async function failedJob(): Promise<string> {
  const { app, scheduler } = await boot();
  const { id } = await scheduler.enqueue(Send, { to: 'ann', password: 'hunter2', fails: true });
  await ended(app, id);
  return id;
}

async function onDashboard<T>(line: string, use: (api: string) => Promise<T>): Promise<T> {
  const stop = new AbortController();
  let url = '';
  const serving = cli(database.url, line, {
    out: (text) => (url += text.trim()),
    interruption: () => stop.signal,
  });
  await until(() => url !== '');
  try {
    return await use(`${url}api/`);
  } finally {
    stop.abort();
    await serving;
  }
}

async function finding(scheduler: JobScheduler, code: string) {
  const find = async () => (await scheduler.diagnose()).find((found) => found.code === code);
  await until(async () => (await find()) !== undefined);
  return find();
}

beforeEach(async () => {
  database = await createMigratedDatabase();
});

afterEach(async () => {
  await apps.closeAll();
  await database.drop();
});

afterAll(() => rmSync(folder, { recursive: true }));

describe('the command line and encryption', () => {
  it('decrypts values with the keys of --config, and redacts them afterwards, also in its dashboard', async () => {
    const id = await failedJob();
    const keys = withKeys({ keys: { old: OLD } });
    const { job } = JSON.parse((await ratchet(`explain ${id} --json ${keys}`)).out);
    expect(job).toMatchObject({ payload: { to: 'ann', password: 'xxx' }, error: saying('mailbox for ann') });

    const onlyKeys = config(`exports.encryption = async () => ({ keys: { old: '${OLD}' } });`, 'cjs');
    expect(JSON.parse((await ratchet(`explain ${id} --json ${onlyKeys}`)).out).job).toMatchObject({
      payload: saying('exports no redact'),
      error: saying('mailbox for ann'),
    });

    await until(async () => /encryption.*\n.* encrypted/i.test((await ratchet('status')).out));
    const answers = await onDashboard(`dashboard ${keys}`, (api) =>
      Promise.all(['jobs', `job?id=${id}`, 'nodes'].map(async (route) => (await ask(api + route)).json)),
    );
    expect(answers).toMatchObject([
      { jobs: [{ payloadPreview: 'to: "ann", password: "xxx", fails: true' }] },
      { job: { payload: { to: 'ann' } } },
      { nodes: [{ encryption: 'encrypted' }] },
    ]);
  });

  it('acts on jobs and schedules without keys, but shows no values and stores no payload', async () => {
    const id = await failedJob();
    const { app, scheduler } = await boot();
    await app.get(RecurringScheduler).create({ id: 'daily', job: Send, payload: { to: 'bob' }, every: '1d' });
    expect(await ratchet(`explain ${id}`)).toEqual({
      code: 0,
      out: saying('[encrypted]'),
      err: saying('Pass --config'),
    });
    const later = await scheduler.enqueue(Send, { to: 'bob' }, { delay: '1h' });
    const actions = [`redrive ${id}`, `pause ${later.id}`, `cancel ${later.id}`];
    for (const line of [...actions, 'pause schedule daily', 'resume schedule daily'])
      expect([line, await ratchet(`${line} --json`)]).toMatchObject([line, { out: saying('"changed": 1') }]);
    await until(async () => (await scheduler.get(id))?.result === 'ann');

    const signal = 'signal paid --payload "marked"';
    expect(await ratchet(signal)).toMatchObject({ code: 4, err: saying('--config') });
    const [sent, listed] = await onDashboard('dashboard', (api) =>
      Promise.all([
        ask(`${api}actions`, {}, { kind: 'signal', signal: 'paid', payload: 1 }),
        ask(`${api}jobs`),
      ]),
    );
    expect([sent, listed]).toMatchObject([{ status: 409, text: saying('--config') }, { status: 200 }]);
    expect(listed.text).not.toContain('ratchet.enc');
    expect(await ratchet(`${signal} ${withKeys({ keys: { old: OLD } })}`)).toMatchObject({ code: 0 });
    const rows = await database.query(
      'select s::text from ratchet.signal s union all select a::text from ratchet.operator_action a',
    );
    expect(JSON.stringify(rows)).toContain('ratchet.enc1');
    expect(JSON.stringify(rows)).not.toMatch(/marked|ann\b/);
  });

  it('never starts encryption, and works with keys on a schema that needs migrations', async () => {
    const keys = withKeys({ keys: { old: OLD } });
    for (const line of ['status', 'jobs', 'diagnose', 'signal paid --payload 1'])
      expect([line, await ratchet(`${line} ${keys}`)]).toMatchObject([line, { code: 0, err: '' }]);
    expect(await ratchet(`rotate-key ${keys}`)).toMatchObject({ code: 4, err: saying('has not started') });
    expect([await dataKeys(), await database.query('select from ratchet.feature')]).toEqual([[], []]);
    for (const [command, code] of Object.entries({ status: 1, diagnose: 6, migrate: 0 }))
      expect(await ratchet(`${command} --schema other ${keys}`)).toMatchObject({ code, err: '' });
  });

  it('decrypts values with a role that can only read', async () => {
    const id = await failedJob();
    const url = new URL(database.url);
    url.username = url.password = database.name;
    await database.query(`create role ${url.username} login password '${url.password}';
      grant usage on schema ratchet to ${url.username}; grant select on all tables in schema ratchet to ${url.username}`);
    const ran = await cli(url.href, `explain ${id} ${withKeys({ keys: { old: OLD } })}`);
    await database.query(`drop owned by ${url.username}`);
    await admin((client) => client.query(`drop role ${url.username}`));
    expect(ran).toEqual({ code: 0, out: saying('mailbox for ann'), err: '' });
  });

  it.each([
    ['a key without quotes', 'export const encryption = { keys: { a: KEY } };', 'is not defined'],
    ['a key after a missing comma', 'export const encryption = { keys: { a: 1 KEY } };', 'Unexpected'],
    ['a key that is parsed as JSON', "export const encryption = () => JSON.parse('KEY');", 'JSON'],
    ['an error that quotes a key', "throw new Error('Cannot use KEY here');", 'Cannot use [hidden] here'],
  ])('shows no part of the key if the file of --config has %s', async (_, source, words) => {
    const hex = `abcdef${'0123456789'.repeat(5)}fedcba98`;
    const base64 = 'qTvWmXbZkLpRsNdGhJcYfUeA+iOwQzKxVnMtByHgDlE=';
    for (const key of [hex, base64]) {
      const { code, err } = await ratchet(`rotate-key ${config(source.replace('KEY', key))}`);
      expect({ code, err }).toEqual({ code: 2, err: saying('--config: The file') });
      expect(err).not.toContain(key.slice(0, 8));
      if (key === hex) expect(err).toContain(words);
    }
  });

  it('rotates the key, logs the action, and says that the old key can go only if that is true', async () => {
    const id = await failedJob();
    await apps.closeAll();
    expect(await ratchet('rotate-key')).toMatchObject({ code: 2, err: saying('Pass --config') });
    const short = await ratchet(`rotate-key ${withKeys({ keys: { old: 'abcdef' } })}`);
    expect(short).toMatchObject({ code: 2, err: saying('--config: encryption.keys["old"] must have 32') });
    const onlyNew = withKeys({ keys: { new: NEW } });
    expect(await ratchet(`rotate-key ${onlyNew}`)).toMatchObject({ code: 4, err: saying('the key "old"') });

    expect(await ratchet(`rotate-key ${withKeys({ keys: { old: OLD, new: NEW }, current: 'new' })}`)).toEqual(
      {
        code: 0,
        out: expect.stringMatching(/"new" now wraps .* and 1 older data key\.\n.*you can remove them/),
        err: '',
      },
    );
    expect((await ratchet(`explain ${id} ${onlyNew}`)).out).toContain('mailbox for ann');
    expect(JSON.parse((await ratchet('status --json')).out).actions).toMatchObject([{ kind: 'rotate_key' }]);

    const kms = config('export const encryption = { wrap: async (key) => key, unwrap: async (key) => key };');
    expect(JSON.parse((await ratchet(`rotate-key --skip-unreadable --json ${kms}`)).out)).toMatchObject({
      rewrapped: 0,
      skipped: [expect.any(String), expect.any(String)],
      canRemoveOlderKeys: false,
    });
    expect((await dataKeys()).map((row) => row['wrapped_by'])).toEqual(['new', 'new', null]);
  });
});

describe('diagnose and explain with encryption', () => {
  it('diagnose and explain name the missing key of a node, of the process itself, and of a delayed job', async () => {
    const client = await boot({ worker: false, encryption: { keys: { old: OLD } } });
    const { id } = await client.scheduler.enqueue(Send, { to: 'ann' });
    const encryption = { keys: { new: NEW } };
    const lacking = await boot({ worker: false, encryption });
    expect(await finding(lacking.scheduler, 'key_unavailable')).toMatchObject({
      severity: 'critical',
      sentence: expect.stringMatching(/^This process .* rejects enqueues.* the key "old"/),
    });

    const { app } = await boot({ nodeId: 'web-1', encryption });
    expect(app.get(RatchetMonitor).snapshot().encryption).toMatchObject({ writes: 'blocked' });
    await finding(client.scheduler, 'key_unavailable');
    expect(await ratchet('diagnose')).toMatchObject({
      code: 6,
      out: expect.stringMatching(/CRITICAL key_unavailable.*\n.*Node "web-1" .* the key "old"/),
    });
    await until(async () => (await client.scheduler.explain(id)).reason === 'key_unavailable');
  });

  it('explain gives the cause of a delay without keys, although the node encrypts its other errors', async () => {
    const { scheduler } = await boot({ worker: false, encryption: { keys: { old: OLD } } });
    const { id } = await scheduler.enqueue(Send, { to: 'ann' });
    const encryption = { keys: { new: NEW } };
    await ratchet(`rotate-key --skip-unreadable ${withKeys(encryption)}`);
    await boot({ encryption });
    await until(async () => (await scheduler.executions(id)).some(({ outcome }) => outcome === 'snoozed'));
    expect(JSON.parse((await ratchet(`explain ${id} --json`)).out)).toMatchObject({
      reason: 'key_unavailable',
      sentence: saying('never uses a retry'),
    });
  });

  it('explain advises a restore or a discard for a job whose payload was changed', async () => {
    const { app, scheduler } = await boot();
    const { id } = await scheduler.enqueue(Send, { to: 'ann' }, { delay: '1h' });
    await database.query(
      `update ratchet.job set payload = to_json(left(payload #>> '{}', -4) || 'AAAA') where id = '${id}'`,
    );
    await scheduler.reschedule(id, { delay: 0 });
    await ended(app, id);
    expect(await scheduler.explain(id)).toMatchObject({ reason: 'failed', fix: saying(`discard ${id}`) });
  });

  it('diagnose names the nodes that encryption waits for, until the waiting process has been gone for a while', async () => {
    const { scheduler } = await boot({ nodeId: 'plain-1' });
    const { app } = await boot();
    expect(await finding(scheduler, 'encryption_waiting')).toMatchObject({ data: { nodes: ['plain-1'] } });
    const codes = async () => (await scheduler.diagnose()).map(({ code }) => code);
    await app.close();
    await database.query(`update ratchet.feature set wanted_at = now() - interval '6 minutes'`);
    expect(await codes()).not.toContain('encryption_waiting');
  });

  it('diagnose names a node with write: false beside a node that encrypts, as its boot line does', async () => {
    const { app } = await boot({ nodeId: 'reader', encryption: { keys: { old: OLD }, write: false } });
    const { scheduler } = await boot();
    expect(await finding(scheduler, 'encryption_partial')).toMatchObject({ data: { nodes: ['reader'] } });
    expect(app.get(BootReport).line()).toContain('the key "old", but only for reading');
  });

  it('a node does not store the error of a failing transaction, which may quote a job', async () => {
    const { app, scheduler } = await boot();
    jest.spyOn(app.get(HandlerTransactions), 'fault', 'get').mockReturnValue('No space for annabel');
    expect((await finding(scheduler, 'transactions_failing'))?.sentence).toContain('health check');
    expect(JSON.stringify(await database.query('select vitals from ratchet.node'))).not.toContain('annabel');
  });

  it('diagnose reports a process that cannot read the data keys', async () => {
    await database.query('alter table ratchet.data_key rename to hidden');
    const { scheduler } = await boot({ worker: false, encryption: { keys: { old: OLD } } });
    expect((await finding(scheduler, 'key_unavailable'))?.sentence).toContain('data_key');
  });
});
