// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import {
  BrokerCoordinator,
  type BrokerLink,
  defineJob,
  JobScheduler,
  RatchetModule,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { Apps } from '../../support/module/app.js';
import { type TestDatabase } from '../../support/database.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { createTcpProxy } from '../../support/tcp-proxy.js';
import { describeGroupCommands } from '../../support/group-commands.js';
import { until } from '../../support/until.js';
import { cli } from '../../support/terminal.js';

const apps = new Apps();
const folder = mkdtempSync(join(tmpdir(), 'ratchet-instances-'));
const saying = (words: string) => expect.stringContaining(words);
/** This is valid as the id of a job and of a batch. */
const UNKNOWN = '0193b2f1-08aa-7c03-8e41-27d100000000';
let main: TestDatabase, billing: TestDatabase;
let both: string, withDown: string, jobId: string;
let files = 0;

function configWith(instances: unknown): string {
  const file = join(folder, `config-${(files += 1)}.cjs`);
  writeFileSync(file, `module.exports = { instances: ${JSON.stringify(instances)} };`);
  return file;
}

const ratchet = (line: string, config = both) => cli(main.url, `${line} --config ${config}`);

async function json(line: string, config = both): Promise<object> {
  const { code, out } = await ratchet(`${line} --json`, config);
  return { code, ...(JSON.parse(out) as object) };
}

beforeAll(async () => {
  [main, billing] = [await createMigratedDatabase(), await createMigratedDatabase()];
  const proxy = await createTcpProxy(billing.url);
  await proxy.close();
  both = configWith({ billing: { connection: billing.url } });
  withDown = configWith({ down: proxy.url, billing: billing.url });
  for (const { url } of [main, billing]) {
    const app = await apps.boot({ imports: [RatchetModule.forRoot({ connection: url, worker: false })] });
    await app
      .get(RecurringScheduler)
      .create({ id: 'nightly', expression: '@daily', job: defineJob<object>('charge'), payload: {} });
    if (url === billing.url) ({ id: jobId } = await app.get(JobScheduler).enqueueNamed('charge', {}));
  }
  await apps.closeAll();
});

afterAll(async () => {
  await Promise.all([main.drop(), billing.drop()]);
  rmSync(folder, { recursive: true });
});

describe('the command line with several instances', () => {
  it('reads the default instance unless --instance names another, and names the instance in JSON', async () => {
    expect(await ratchet('jobs')).toEqual({
      code: 0,
      out: 'Instance "default":\n  No jobs found.\n',
      err: saying('only the default instance'),
    });
    expect(await json('jobs --instance Billing')).toMatchObject({
      instance: 'billing',
      jobs: [{ id: jobId }],
    });
    expect(await json(`jobs --url ${billing.url}`)).not.toHaveProperty('instance');
  });

  it('shows the other answers with --all when one database is down, and exits with 3', async () => {
    expect(await json('jobs --all', withDown)).toMatchObject({
      code: 3,
      instances: [
        { instance: 'default', jobs: [] },
        { instance: 'down', error: { kind: 'database' } },
        { instance: 'billing', jobs: [{ id: jobId }] },
      ],
    });
    expect((await ratchet('diagnose --all', withDown)).out).toMatch(/Instance "down":\n.*ECONNREFUSED/);
  });

  it.each(['limits', 'schedules'])(
    'does not call "%s NAME --all" incomplete because an instance has no such name',
    async (command) => {
      expect(await json(`${command} unknown --all`)).toEqual({ code: 4, instances: expect.any(Array) });
      expect(await json(`${command} unknown --all`, withDown)).toMatchObject({ code: 3, missing: ['down'] });
    },
  );

  it('migrates each instance in its own schema, and suggests commands for the same instance', async () => {
    const config = configWith({ default: main.url, fresh: { connection: billing.url, schema: 'fresh' } });
    expect(await ratchet('status --all', config)).toMatchObject({
      code: 1,
      out: expect.stringMatching(
        /"default":\n.*up to date[^]*"fresh":[^]*migrate .*--config=.*--instance=fresh/,
      ),
    });
    expect(await json('migrate --all', config)).toMatchObject({
      code: 0,
      instances: [{ applied: [] }, { instance: 'fresh', schema: 'fresh', from: 0 }],
    });
  });

  it('finds a job in any instance, and reports an id as missing only if all instances have answered', async () => {
    expect(await json(`pause ${jobId}`, withDown)).toMatchObject({
      code: 0,
      instance: 'billing',
      changed: 1,
    });
    expect(await ratchet(`explain ${UNKNOWN}`, withDown)).toMatchObject({
      code: 3,
      err: saying('"down" could not be searched'),
    });
    expect(await ratchet(`batch ${UNKNOWN}`)).toMatchObject({
      code: 4,
      err: saying('No instance has the batch'),
    });
    expect(await json(`jobs --id ${jobId}`)).toMatchObject({
      code: 0,
      instances: [{ jobs: [] }, { instance: 'billing', jobs: [{ id: jobId }] }],
    });
  });

  it('sends a signal on a named instance, and names the instance in the output and in an error', async () => {
    expect(await ratchet('signal paid --instance billing')).toMatchObject({
      code: 0,
      out: expect.stringMatching(/^Instance "billing":\n {2}Sent/),
    });
    expect(await billing.query('select name from ratchet.signal')).toEqual([{ name: 'paid' }]);
    expect(await ratchet('rotate-key --instance billing')).toMatchObject({
      code: 2,
      err: expect.stringMatching(/^Instance "billing":\n.*in the entry of the instance/),
    });
    expect((await ratchet('sql --instance billing')).out).not.toContain('Instance "billing"');
  });

  it("wakes the nodes of a named instance on that instance's channel, after it has found the job there", async () => {
    const sent: string[] = [];
    const open = (link: BrokerLink) =>
      Promise.resolve((text: string) => {
        if (text.includes('"default"')) sent.push(link.channel);
        return Promise.resolve();
      });
    class Bus extends BrokerCoordinator {
      constructor() {
        super({ name: 'Bus', open });
      }
    }
    Object.assign(globalThis, { bus: new Bus() });
    const entry = `{ connection: '${billing.url}', coordinator: { useFactory: () => globalThis.bus } }`;
    const config = join(folder, 'bus.cjs');
    writeFileSync(config, `module.exports = { instances: { billing: ${entry} } };`);
    await ratchet(`pause ${jobId}`);
    expect(await json(`resume ${jobId}`, config)).toMatchObject({ code: 0, changed: 1 });
    expect(sent).toEqual(['ratchet.ratchet.billing']);
  });

  it('serves one dashboard for all instances, and shows an instance that was down when it is back', async () => {
    const proxy = await createTcpProxy(billing.url);
    proxy.refuse(true);
    const stop = new AbortController();
    let url = '';
    const serving = cli(main.url, `dashboard --config ${configWith({ billing: proxy.url })}`, {
      out: (text) => (url = text.trim()),
      interruption: () => stop.signal,
    });
    const overview = async (search = '') => (await fetch(new URL(`api/instances${search}`, url))).json();
    try {
      await until(() => url !== '');
      expect(await overview()).toMatchObject([
        { name: 'default', status: 'up' },
        { name: 'billing', status: 'down' },
      ]);
      proxy.refuse(false);
      expect(await overview(`?id=${jobId}`)).toMatchObject([{ hasJob: false }, { hasJob: true }]);
    } finally {
      stop.abort();
      await serving.finally(() => proxy.close());
    }
    expect(await serving).toMatchObject({ code: 0, err: saying('Instance "billing" is not available') });
  });

  it('does not guess the instance of a change, and rejects flags and entries that are unclear', async () => {
    const unset = configWith({ billing: {} });
    const member = { connection: billing.url, group: 'shards' };
    const broken = join(folder, 'broken.cjs');
    writeFileSync(broken, 'exports.instances = { default: missing };');
    for (const [line, words, config] of [
      ['cancel --name charge --yes', 'Choose an instance'],
      ['signal paid', 'Choose an instance'],
      ['migrate', '--instance NAME or --all'],
      ['migrate', 'cannot be loaded', broken],
      ['status', 'Each key of "instances" must be a name', configWith({ 'a b': billing.url })],
      ['cancel --name charge --yes --all', 'one instance at a time'],
      ['pause schedule nightly', '"default" and "billing" have the schedule'],
      ['status --instance biling', 'Did you mean "billing"?'],
      ['status --all --schema other', 'cannot be combined'],
      ['migrate --instance billing', 'instances.billing.connection must be a database URL', unset],
      ['status', 'instances.a.shema is not a known option', configWith({ a: { shema: 'b' } })],
      ['status', 'Rename the group', configWith({ a: { group: 'b' }, b: {} })],
      ['status', 'instances.a.group must be a name', configWith({ a: { group: 'b c' } })],
      ['status', '"a" and "b" must differ', configWith({ a: member, b: member })],
      ['status', 'one entry for each name', configWith([billing.url])],
    ] as const)
      expect(await ratchet(line, config)).toEqual({ code: 2, out: '', err: saying(words) });
    expect(await cli(main.url, 'migrate --instance billing')).toMatchObject({
      code: 2,
      err: saying('needs --config'),
    });
  });
});

describeGroupCommands(() => billing.url);

it('explains a spooled job while its own database is down, in the command line and in the dashboard', async () => {
  const proxy = await createTcpProxy(main.url);
  await proxy.close();
  const app = await apps.boot({
    imports: [
      RatchetModule.forRoot({ name: 'billing', connection: billing.url, worker: false }),
      RatchetModule.forRoot({
        connection: proxy.url,
        worker: false,
        startup: { onDatabaseDown: 'continue' },
        spool: { instance: 'billing' },
      }),
    ],
  });
  const [scheduler, Mail] = [app.get(JobScheduler), defineJob<number>('mail')];
  const single = await scheduler.enqueue(Mail, 1);
  const [, second] = await scheduler.enqueueMany(Mail, [{ payload: 2 }, { payload: 3 }]);
  await apps.closeAll();
  for (const { id } of [single, second!]) {
    expect(await json(`explain ${id}`, withDown)).toMatchObject({
      code: 0,
      instance: 'billing',
      reason: 'spooled',
      entryId: expect.any(String),
    });
  }
  expect(await ratchet(`cancel ${single.id}`)).toMatchObject({
    code: 4,
    err: saying('No instance has the job'),
  });

  const stop = new AbortController();
  let url = '';
  const serving = cli(main.url, `dashboard --config ${both}`, {
    out: (text) => (url = text.trim()),
    interruption: () => stop.signal,
  });
  try {
    await until(() => url !== '');
    const found = await fetch(new URL(`api/instances?id=${single.id}`, url));
    expect(await found.json()).toMatchObject([{ hasJob: false }, { hasJob: true }]);
  } finally {
    stop.abort();
    await serving;
  }
});
