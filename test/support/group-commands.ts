/** The tests of the command line on a group, for both databases. The members are two new schemas of one database. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import {
  defineJob,
  Job,
  RatchetInstances,
  RatchetModule,
  RatchetMonitor,
  type RatchetModuleOptions,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { isMongoUrl, optionsFor } from '../../lib/nest/store-by-url.js';
import { Apps } from './module/app.js';
import { createTcpProxy, type TcpProxy } from './tcp-proxy.js';
import { cli } from './terminal.js';
import { until } from './until.js';

type ListName = 'jobs' | 'schedules';
type Answer = Record<ListName, { id: string; instance: string }[]> & { code: number; cursor?: string };

const saying = (words: string) => expect.stringContaining(words);
const INCOMPLETE = { code: 3, incomplete: true, missing: ['b'] };

export function describeGroupCommands(urlOf: () => string): void {
  describe('the command line on a group', () => {
    const apps = new Apps();
    /** Newest first. */
    const jobs: { id: string; instance: string }[] = [];
    let folder: string, refusing: TcpProxy, hanging: TcpProxy;

    const text = (line: string, config = 'up', databaseUrl?: string) =>
      cli(databaseUrl, `${line} --config ${join(folder, `${config}.cjs`)}`);

    async function json(line: string, config?: string): Promise<Answer> {
      const { code, out } = await text(`${line} --instance shards --json`, config);
      return { ...(JSON.parse(out) as Answer), code };
    }

    async function pages(list: ListName, cursor?: string): Promise<Answer[ListName][]> {
      const page = await json(`${list} --limit 3${cursor ? ` --cursor=${cursor}` : ''}`);
      return [page[list], ...(page.cursor ? await pages(list, page.cursor) : [])];
    }

    const members = (options: Pick<RatchetModuleOptions, 'worker' | 'context'> = {}) =>
      ['a', 'b'].map((name) =>
        RatchetModule.forRoot({
          ...optionsFor(urlOf()),
          name,
          group: 'shards',
          schema: `shard_${name}`,
          startup: { onDatabaseDown: 'fail' },
          ...options,
        }),
      );

    beforeAll(async () => {
      const url = urlOf();
      folder = mkdtempSync(join(tmpdir(), 'ratchet-group-'));
      const firstHost = url.replace(/,[^/]*/, '');
      [refusing, hanging] = await Promise.all([createTcpProxy(firstHost), createTcpProxy(firstHost)]);
      refusing.refuse(true);
      hanging.freeze();
      const member = (name: string, connection = url) => ({
        connection,
        schema: `shard_${name}`,
        group: 'shards',
      });
      const refused = new URL(refusing.url);
      if (isMongoUrl(url)) refused.searchParams.set('serverSelectionTimeoutMS', '100');
      for (const [name, others] of Object.entries({
        up: { b: member('b'), outside: refused.href },
        refusing: { b: member('b', refused.href) },
        hanging: { b: member('b', hanging.url) },
        whole: { b: member('b') },
        short: {},
        two: { b: { ...member('b'), group: 'others' } },
        copied: { b: member('a') },
        clashing: { shards: url },
        unmigrated: { b: member('new') },
      })) {
        const instances = JSON.stringify({ a: member('a'), ...others });
        writeFileSync(join(folder, `${name}.cjs`), `exports.instances = ${instances};`);
      }
      expect(await json('migrate')).toMatchObject({ code: 0, instances: [{ from: 0 }, { from: 0 }] });
      const instances = (await apps.boot({ imports: members({ worker: false }) })).get(RatchetInstances);
      const job = defineJob<object>('sync', { instance: 'shards' });
      for (const instance of 'aaaabab')
        jobs.push({ instance, id: (await instances.get(instance).scheduler.enqueue(job, {})).id });
      jobs.sort((a, b) => b.id.localeCompare(a.id));
      for (const instance of instances.list())
        for (const id of ['x', 'y'])
          await instance.get(RecurringScheduler).create({ id, expression: '@yearly', job, payload: {} });
      await apps.closeAll();
    }, 120_000);

    afterAll(async () => {
      await Promise.all([apps.closeAll(), refusing.close(), hanging.close()]);
      rmSync(folder, { recursive: true });
    });

    it('pages through one list of all members, with each row once', async () => {
      expect(await pages('jobs')).toMatchObject([jobs.slice(0, 3), jobs.slice(3, 6), jobs.slice(6)]);
      const schedules = (await pages('schedules')).map((rows) => rows.map((row) => row.instance + row.id));
      expect(schedules).toEqual([['ax', 'ay', 'bx'], ['by']]);
    });

    it('lists the missed jobs of a member that comes back between two pages', async () => {
      const first = await json('jobs --limit 3', 'refusing');
      expect(first).toMatchObject(INCOMPLETE);
      const listed = [first.jobs, ...(await pages('jobs', first.cursor))].flat();
      expect(listed.sort((a, b) => b.id.localeCompare(a.id))).toMatchObject(jobs);
      expect(await json('jobs', 'refusing')).not.toHaveProperty('cursor');
    });

    it('adds up the counts, and names a member that the total lacks', async () => {
      const whole = await json('cancel --name sync');
      expect(whole).toMatchObject({ code: 5, group: 'shards', total: { matched: 7 } });
      expect(whole).not.toHaveProperty('incomplete');
      expect(await json('status', 'unmigrated')).toMatchObject({ ...INCOMPLETE, code: 1, total: { due: 5 } });
      expect(await text('status', 'refusing')).toMatchObject({
        code: 3,
        out: expect.stringMatching(/In total \(without "b"\): 5 due.*\n\n.*incomplete.*"b"/),
      });
    });

    it('finds a job on its member, and never says "not found" while that member is down', async () => {
      const { id } = jobs.find(({ instance }) => instance === 'b')!;
      expect(await json(`explain ${id}`)).toMatchObject({ code: 0, instance: 'b' });
      expect(await json(`explain ${id}`, 'refusing')).toMatchObject(INCOMPLETE);
      for (const line of [`explain ${id}`, `jobs --id ${id}`]) {
        const { code, out, err } = await text(`${line} --timeout 500ms`, 'hanging');
        expect([code, out + err]).toEqual([3, expect.stringMatching(/incomplete[^]*"b"/)]);
        expect(out + err).not.toMatch(/(not|No jobs) found/);
      }
    });

    it('changes every member, and names a member that it could not change', async () => {
      expect(await json('pause lane default')).toMatchObject({ code: 0, total: { changed: 2 } });
      expect(await json('pause schedule x')).toMatchObject({ code: 0, total: { changed: 2 } });
      expect(await json('resume schedule x', 'refusing')).toMatchObject({
        ...INCOMPLETE,
        total: { changed: 1 },
      });
    });

    it('calls an unknown lane incomplete only if a member is down', async () => {
      const { code, out } = await text('pause lane nowhere --instance shards');
      expect([code, out]).toEqual([4, saying('add --yes')]);
      expect(out).not.toContain('incomplete');
      expect(await json('pause lane nowhere', 'refusing')).toMatchObject(INCOMPLETE);
    });

    it('adds up the removal of a tenant, and its preview', async () => {
      const context: RatchetModuleOptions['context'] = {
        capture: () => undefined,
        run: (_, __, next) => next(),
        tenant: 'tenantId',
      };
      const instances = (await apps.boot({ imports: members({ worker: false, context }) })).get(
        RatchetInstances,
      );
      const job = defineJob<object>('bill', { instance: 'shards' });
      for (const name of 'aab') await instances.get(name).scheduler.forTenant('acme').enqueue(job, {});
      await apps.closeAll();
      expect(await json('remove-tenant acme')).toMatchObject({ code: 5, total: { jobs: 3 } });
      expect(await json('remove-tenant acme --yes')).toMatchObject({ code: 0, total: { jobs: 3, left: 0 } });
    });

    it('suggests commands that undo and redrive on the whole group', async () => {
      const job = defineJob<object>('doomed', { instance: 'shards', lane: 'doomed', maxRetries: 0 });
      class Handlers {
        @Job(job)
        fail(): void {
          throw new Error('no');
        }
      }
      const app = await apps.boot({ imports: members(), providers: [Handlers] });
      for (const { scheduler } of app.get(RatchetInstances).list())
        await expect((await scheduler.enqueue(job, {})).result()).rejects.toThrow('no');
      await apps.closeAll();
      for (const line of ['jobs --errors', 'pause lane doomed']) {
        expect((await text(`${line} --instance a`)).err).toContain('--instance=a');
        const { err } = await text(`${line} --instance shards`);
        const suggested = /run: .*?nestjs-ratchet (.*)/.exec(err)![1]!;
        expect((await cli(undefined, `${suggested} --yes`)).out).toMatch(/In total: .*2 changed/);
      }
    });

    it('reads the only group of the file although DATABASE_URL is set, and says what it has left out', async () => {
      expect(await text('jobs --name sync', 'whole', urlOf())).toEqual({
        code: 0,
        out: saying(jobs[0]!.id),
        err: expect.stringMatching(/DATABASE_URL.*--instance default/),
      });
      for (const line of ['jobs --instance default', `jobs --id ${jobs[0]!.id}`])
        expect((await text(`${line} --json`, 'whole', urlOf())).out).toMatch(/"instance": ?"default"/);
    });

    it('picks the member that the app picks, and refuses if the file lacks that member', async () => {
      const instances = (await apps.boot({ imports: members() })).get(RatchetInstances);
      await until(async () => (await instances.get('a').get(RatchetMonitor).nodes()).length > 0);
      for (const [key, instance] of Object.entries({ 2: 'b', 3: 'a' })) {
        expect(instances.pick('shards', key).name).toBe(instance);
        for (const line of ['enqueue late --yes', 'signal paid'])
          expect(await json(`${line} --pick ${key}`)).toMatchObject({ code: 0, instance });
      }
      expect(await text('enqueue late --yes --pick 2', 'short')).toMatchObject({
        code: 4,
        err: saying('picks "b"'),
      });
      expect(await json('enqueue late --yes --pick 2', 'refusing')).toMatchObject({ code: 3, instance: 'b' });
      await apps.closeAll();
    });

    it('warns if a job or a signal with a key goes to a member by name', async () => {
      for (const line of ['enqueue late --yes --order-key 2', 'signal paid --key 2']) {
        expect(await text(`${line} --instance a`)).toMatchObject({
          code: 0,
          err: saying('returns "b" for "2"'),
        });
        expect(await text(`${line} --pick 2`)).toMatchObject({
          code: 0,
          err: expect.not.stringContaining('--pick'),
        });
      }
      expect((await text('enqueue late --yes --instance a')).err).not.toContain('--pick');
    });

    it.each([
      ['status', 'copied', '"a" and "b" must differ in connection or schema'],
      ['status', 'clashing', '"shards" names an instance and a group'],
      ['trigger x', 'whole', '--instance also takes the group "shards"'],
      ['enqueue sync --pick 2', 'two', '--pick needs one group'],
    ])('rejects "%s" with the file "%s"', async (line, config, words) => {
      expect(await text(line, config)).toEqual({ code: 2, out: '', err: saying(words) });
    });

    it.each([
      ['enqueue sync --instance shards --order-key 2', '--pick KEY'],
      ['enqueue sync --instance a --pick 2', '--pick needs one group'],
      ['enqueue sync --pick 2 --schema shard_a', '--pick cannot be combined'],
      ['enqueue sync --instance shards', 'Choose one of "a" and "b"'],
      ['signal paid --instance shards', 'needs one member'],
      ['pause lane default', '--instance also takes the group "shards"'],
      ['jobs --cursor nonsense', '--cursor must come from a page of this group'],
      ['jobs --status faild', "Did you mean 'failed'?"],
      ['jobs --group shards', 'Did you mean "--instance"?'],
    ])('rejects "%s"', async (line, words) => {
      expect(await text(line, 'refusing')).toEqual({ code: 2, out: '', err: saying(words) });
    });
  });
}
