// @heartbeat-thread: Some of these tests depend on heartbeats.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { userInfo } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, jest } from '@jest/globals';
import { type TestingModule } from '@nestjs/testing';
import {
  defineJob,
  Job,
  type JobContext,
  JobScheduler,
  RatchetBuckets,
  RatchetEvents,
  RatchetModule,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { ROOT } from '../../unit/docs/markdown.js';
import { Apps, ended } from '../../support/module/app.js';
import { compileFolder } from '../../support/compile.mjs';
import { type TestDatabase } from '../../support/database.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { expectMissedHeartbeats } from '../../support/missed-heartbeats.js';
import { until } from '../../support/until.js';
import { cli, type Ran } from '../../support/terminal.js';

interface Mail {
  to?: string;
  password?: string;
  /** Of its first execution. */
  error?: string;
  hangs?: boolean;
}

const Send = defineJob<Mail>('send', { lane: 'mail', maxRetries: 0 });
const seen = new Set<string>();
const aborted = new Set<string>();

class Mailer {
  @Job(Send)
  async send({ error, hangs }: Mail, { jobId: id, signal }: JobContext): Promise<void> {
    if (seen.has(id)) return;
    seen.add(id);
    if (error) throw new Error(error);
    if (hangs) await once(signal, 'abort').then(() => aborted.add(id));
  }
}

const apps = new Apps();
let database: TestDatabase;
let app: TestingModule;
let scheduler: JobScheduler;
const ratchet = (line: string | string[]) => cli(database.url, line);
const saying = (words: string) => expect.stringContaining(words);

async function failed(mail: Mail, tags: string[] = []): Promise<string> {
  const { id } = await scheduler.enqueue(Send, mail, { tags });
  await ended(app, id);
  return id;
}

async function delayed(count: number, tag: string): Promise<string[]> {
  const items = Array.from({ length: count }, () => ({
    payload: { to: 'ann@example.com', password: 'hunter2' },
  }));
  return (await scheduler.enqueueMany(Send, items, { delay: '1h', tags: [tag] })).map(({ id }) => id);
}

beforeAll(async () => {
  database = await createMigratedDatabase();
  const module = RatchetModule.forRoot({
    connection: database.url,
    nodeId: 'web-1',
    // It learns of nothing unless it is woken.
    poll: { burst: '1h', min: '1h', max: '1h', deepIdle: '1h' },
    heartbeat: { interval: '10m', grace: '1h' },
  });
  app = await apps.boot({ imports: [module], providers: [Mailer] });
  scheduler = app.get(JobScheduler);
});

afterAll(async () => {
  await apps.closeAll();
  await database.drop();
});

describe('the command line with a running node', () => {
  it('previews a bulk change, applies it with --yes, and records the user', async () => {
    const [id] = await delayed(3, 'bulk');
    await delayed(1, 'spared');
    const preview = await ratchet('cancel --tag bulk');
    expect(preview).toMatchObject({ code: 5, out: saying('Would cancel 3 jobs (tag "bulk").') });
    expect(preview.out).toContain(id);
    expect(await scheduler.count({ status: 'canceled', tag: 'bulk' })).toBe(0);
    for (const verb of ['pause', 'resume', 'cancel']) {
      expect(JSON.parse((await ratchet(`${verb} --tag bulk -y --json`)).out)).toMatchObject({ changed: 3 });
    }
    expect(await scheduler.count({ status: 'pending', tag: 'spared' })).toBe(1);
    expect(JSON.parse((await ratchet('status --json')).out).actions[0]).toMatchObject({
      actor: `${userInfo().username} (database role ${new URL(database.url).username})`,
      via: 'cli',
      sentence: 'Canceled 3 jobs (tag "bulk").',
    });
    expect(await ratchet(['cancel', id!])).toMatchObject({ code: 0, out: saying('has the status canceled') });
    expect(await ratchet(['redrive', id!])).toMatchObject({ code: 4, err: saying('JOB_NOT_FAILED') });
  });

  it('stops a bulk change at Ctrl-C, and reports how many jobs it changed', async () => {
    const ids = await delayed(2, 'stopped');
    const ran = await cli(database.url, ['cancel', ...ids, '-y'], {
      interruption: () => AbortSignal.abort(),
    });
    expect(ran).toMatchObject({ code: 130, out: expect.stringMatching(/Canceled 0 jobs.*interrupted/) });
  });

  it('lists the next page of jobs with --cursor', async () => {
    const [oldest] = await delayed(3, 'paged');
    const [cursor] = /--cursor\S+/.exec((await ratchet('jobs --tag paged --limit 2')).err)!;
    expect(JSON.parse((await ratchet(`jobs --tag paged --json ${cursor}`)).out).jobs).toMatchObject([
      { id: oldest },
    ]);
  });

  it('redrives a group of errors, and wakes the node', async () => {
    const id = await failed({ error: 'mailbox full' });
    const [group] = /^\S+(?=.*mailbox full)/m.exec((await ratchet('jobs --errors')).out)!;
    expect(await ratchet(`redrive --error-group ${group} --yes`)).toMatchObject({
      out: saying('Redrove 1 job'),
    });
    expect(await ended(app, id)).toMatchObject({ status: 'succeeded' });
  });

  it("lists a group's messages with their counts, in jobs --errors and in a preview", async () => {
    for (const no of [1, 1, 2, 3, 4]) await failed({ error: `no mailbox ${no}` });
    const { out } = await ratchet('jobs --errors');
    const messages =
      /\n {2}2 × .*no mailbox 1\n {2}1 × .*no mailbox 4\n {2}1 × .*no mailbox 3\n {2}and 1 other\n/;
    expect(out).toMatch(messages);
    const [group] = /^[\da-f]{16}(?=.*no mailbox)/m.exec(out)!;
    expect((await ratchet(`discard --error-group ${group}`)).out).toMatch(messages);
    expect((await ratchet(`discard --error-group ${group} --yes`)).out).not.toContain('mailbox');
  });

  it('aborts a running handler when its job is canceled', async () => {
    const { id } = await scheduler.enqueue(Send, { hangs: true });
    await until(() => seen.has(id));
    expect((await ratchet('jobs --status running')).out).toMatch(/NODE[^]*web-1/);
    expect(await ratchet(['cancel', ` ${id.toUpperCase()}\r`])).toMatchObject({ code: 0 });
    await until(() => aborted.has(id));
  });

  it.each(['pause lane Mail', 'drain lane mail', 'drain node web-1'])(
    'stops jobs from starting after "%s", until the suggested resume command is run',
    async (line) => {
      const [undo] = /resume.*/.exec((await ratchet(line)).err)!;
      const { id } = await scheduler.enqueue(Send, {});
      expect((await ratchet(['explain', id])).out).toMatch(/paused|drained/);
      expect(await ratchet('status')).toMatchObject({
        code: 0,
        out: expect.stringMatching(/mail +paused +1|alive, drained/),
      });
      await ratchet(undo);
      expect(await ended(app, id)).toMatchObject({ status: 'succeeded' });
    },
  );

  it('suggests commands that work for names with a comma or a leading dash', async () => {
    const { id } = await scheduler.enqueueNamed('send,fax', {}, { lane: '-x' });
    const follow = async (): Promise<string> => {
      const [, line] = /`npx nestjs-ratchet (.*?)`/.exec((await ratchet(['explain', id])).out)!;
      return (await ratchet(line!.replaceAll("'", ''))).out;
    };
    await ratchet('pause lane -- -x');
    expect(await follow()).toContain('Resumed lane "-x"');
    expect(await follow()).toContain(
      'Would cancel 1 job (status "pending" or "waiting" or "paused", name "send,fax")',
    );
    await scheduler.cancel(id);
  });

  it("shows a node as alive while its heartbeat is within the node's own grace period", async () => {
    await database.query(`update ratchet.node set heartbeat_at = now() - interval '5 minutes'`);
    expect((await ratchet('status')).out).toMatch(/web-1 +alive/);
  });

  it('warns of two missed heartbeats but not of one, and still exits with 0', async () => {
    const { id } = await scheduler.enqueue(Send, { hangs: true });
    await until(() => seen.has(id));
    await expectMissedHeartbeats(database.url, id, (at) =>
      database.query('update ratchet.node set heartbeat_at = $1', [at]),
    );
    await scheduler.cancel(id);
  });

  it('drains a bucket', async () => {
    const buckets = app.get(RatchetBuckets);
    const { id } = (await buckets.list()).find(({ status }) => status === 'active')!;
    expect(await ratchet(['drain', 'bucket', id])).toMatchObject({ code: 0 });
    await until(async () => (await buckets.list()).every((bucket) => bucket.id !== id));
  });

  it.each([
    ['pause lane mial', 4, 'Did you mean "mail"?'],
    ['jobs --lane mial', 0, 'Did you mean "mail"?'],
    ['pause --lane mail', 5, 'To pause the lane itself, run: npx nestjs-ratchet pause lane mail'],
    ['drain node web1', 4, 'Did you mean "web-1"?'],
    ['schedules nightly', 4, 'nightly'],
    ['cancel 0193b2f0-0000-7000-8000-00000000000a', 4, 'JOB_NOT_FOUND'],
    ['jobs --cursor x', 2, 'cursor'],
  ])('prints a hint for the mistake in "%s"', async (line, code, words) => {
    expect(await ratchet(line)).toMatchObject({ code, err: saying(words) });
  });

  it('shows, pauses and resumes schedules', async () => {
    const recurring = app.get(RecurringScheduler);
    await recurring.create({ id: 'digest', every: '7d', job: Send, payload: { to: 'ann@example.com' } });
    const { job } = await recurring.trigger('digest');
    await ratchet('pause schedule digest');
    expect((await ratchet('schedules')).out).toMatch(/digest .* paused/);
    await ratchet('resume schedule digest');
    expect((await ratchet('schedules digest')).out).toMatch(new RegExp(`active.*${job!.id}`, 's'));
    for (const line of ['schedules --json', 'schedules digest'])
      expect((await ratchet(line)).out).not.toContain('ann@');
  });

  it('prints no payload, secret or control character', async () => {
    const odd = 'x\u001b[2J\u009b\u202e\u2066\r\u0007y';
    const id = await failed({ to: 'ann@example.com', error: `postgres://app:hunter2@db/shop ${odd}` }, [odd]);
    for (const line of [`explain ${id}`, `jobs --id ${id}`, 'jobs --errors', `redrive --tag ${odd}`]) {
      for (const { out, err } of [await ratchet(line), await ratchet(`${line} --json`)]) {
        expect(out).toContain('u001b');
        expect((out + err).replaceAll('\n', '')).not.toMatch(/[\p{Cc}\p{Cf}]|hunter2|ann@/u);
      }
    }
    expect(JSON.parse((await ratchet(`explain ${id} --json`)).out).job.tags).toEqual([odd]);
  });

  it('hides an error inside an explanation when the redact hook hides errors', async () => {
    const id = await failed({ error: 'no account for ann@example.com' });
    const module = RatchetModule.forRoot({
      connection: database.url,
      worker: false,
      redact: (value, { field }) => (field === 'sentence' ? value : '[private]'),
    });
    const details = await (await apps.boot({ imports: [module] })).get(Operator).job(id);
    expect(details.explanation.sentence).toContain('([private])');
    expect(JSON.stringify(details)).not.toContain('ann@');
  });

  it('shows no part of a password when a long error is truncated', async () => {
    const id = await failed({ error: `postgres://app:${'hunter2'.repeat(100)}@db/shop` });
    for (const line of [`explain ${id}`, `jobs --id ${id}`, 'jobs --errors']) {
      expect((await ratchet(`${line} --json`)).out).not.toContain('hunter2');
    }
  });
});

describe('the log of operator actions', () => {
  it('emits operator.acted for an action, and deletes entries older than 90 days', async () => {
    const [id] = await delayed(1, 'now');
    await database.query(
      `insert into ratchet.operator_action select now() - days * interval '1 day', gen_random_uuid(), days, 'cli', 'old', '' from unnest('{89,91}'::int[]) days`,
    );
    const heard: unknown[] = [];
    app.get(RatchetEvents).on('operator.acted', (event) => heard.push(event));
    await app.get(Operator).act({ kind: 'run_now', id: id! }, { actor: 'ann', via: 'dashboard' });
    expect(await ended(app, id!)).toMatchObject({ status: 'succeeded' });
    expect(heard).toMatchObject([{ actor: 'ann', kind: 'run_now' }]);
    expect(await database.query(`select actor from ratchet.operator_action where kind = 'old'`)).toEqual([
      { actor: '89' },
    ]);
  });

  it('records who started a bulk change that never finished, and keeps one entry for a finished change', async () => {
    await delayed(1, 'auth:login');
    const operator = app.get(Operator);
    const kept = async () => (await operator.actions()).filter(({ actor }) => actor === 'bob');
    const act = () =>
      operator.act({ kind: 'cancel', filter: { tag: 'auth:login' } }, { actor: 'bob', via: 'cli' });
    const cancel = jest.spyOn(scheduler, 'cancel').mockReturnValue(new Promise<never>(() => {}));
    void act();
    await until(() => cancel.mock.calls.length > 0);
    cancel.mockRestore();
    await act();
    expect(await kept()).toMatchObject([
      { sentence: 'Canceled 1 job (tag "auth:login").' },
      { sentence: saying('Started to cancel jobs') },
    ]);
  });

  it('applies an action and warns when the log entry cannot be written', async () => {
    const [id] = await delayed(1, 'unkept');
    await database.query('alter table ratchet.operator_action add constraint never check (false) not valid');
    const ran = await ratchet(['cancel', id!]);
    await database.query('alter table ratchet.operator_action drop constraint never');
    expect(ran).toEqual({ code: 0, out: saying('Canceled'), err: saying('could not be recorded') });
  });
});

describe('the command line as a process', () => {
  let folder: string;
  let id: string;

  beforeAll(async () => {
    mkdirSync(join(ROOT, '.ratchet'), { recursive: true });
    folder = mkdtempSync(join(ROOT, '.ratchet', 'cli-'));
    compileFolder(join(ROOT, 'lib'), folder);
    id = (await delayed(1_000, 'many'))[0]!;
  }, 120_000);

  afterAll(() => rmSync(folder, { recursive: true }));

  function start(line: string) {
    const env = { ...process.env, DATABASE_URL: database.url };
    const child = spawn(process.execPath, ['cli/bin.js', ...line.split(' ')], {
      cwd: folder,
      env,
      timeout: 60_000,
    });
    const printed = { out: '', err: '' };
    child.stdout.on('data', (data) => (printed.out += String(data)));
    child.stderr.on('data', (data) => (printed.err += String(data)));
    return { child, printed, end: once(child, 'close').then(([code]): Ran => ({ code, ...printed })) };
  }

  function configured(line: string, file: string, source: string): Promise<Ran> {
    writeFileSync(join(folder, file), source);
    return start(`${line} --config ${file}`).end;
  }

  it('prints only JSON and exits when the --config module logs and leaves a timer running', async () => {
    const source = `export { redactSecrets as redact } from './index.js'; console.log('loaded'); setInterval(() => {}, 1000);`;
    const { code, out } = await configured('jobs --tag many --limit 1000 --json', 'config.mjs', source);
    expect(code).toBe(0);
    expect(JSON.parse(out).jobs[999]).toMatchObject({
      id,
      payload: { to: 'ann@example.com', password: '[redacted]' },
    });
  });

  it('loads redact and coordinator from a CommonJS --config file', async () => {
    const source = `const { NoCoordinator } = require('./index.js');
      class Broker extends NoCoordinator { notifyNewWork(priority, source, lane) { console.log('woke', lane); } }
      module.exports = { redact: (value) => value, coordinator: Broker };`;
    expect(await configured('resume lane mail', 'config.cjs', source)).toMatchObject({
      code: 0,
      err: saying('woke mail'),
    });
  });

  it('asks for the compiled file when Node cannot load a TypeScript --config file', async () => {
    expect(await configured('jobs', 'config.ts', '@Module({}) export class App {}')).toMatchObject({
      code: 2,
      err: saying('Pass the compiled file'),
    });
  });

  it('exits with code 70 and a redacted error when it crashes', async () => {
    const source = `export const redact = String; Promise.reject(new Error('password=hunter2'));`;
    expect(await configured('status', 'crash.mjs', source)).toMatchObject({
      code: 70,
      err: saying('password=[redacted]'),
    });
  });

  it('exits without an error when the reader of its output closes the pipe', async () => {
    const { child, end } = start('jobs --tag many --limit 1000 --json');
    child.stdout.once('data', () => child.stdout.destroy());
    expect(await end).toMatchObject({ code: 0, err: expect.not.stringContaining('EPIPE') });
  });

  it('serves the dashboard without payloads, until Ctrl-C', async () => {
    const { child, printed, end } = start('dashboard');
    await once(child.stdout, 'data');
    const url = new URL(printed.out);
    const job = await (await fetch(new URL(`api/job?id=${id}`, url))).text();
    const second = await ratchet(`dashboard --port ${url.port}`);
    child.kill('SIGINT');
    expect(job).toContain('hidden without --config');
    expect(job).not.toContain('ann@');
    expect(second).toMatchObject({ code: 4, err: saying(url.port) });
    expect(await end).toMatchObject({ code: 0 });
  });
});
