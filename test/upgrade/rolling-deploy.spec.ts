/** A deploy introduces context, debounce and expiry while a real node of version 0.1.0 has the same handlers. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { type ChildProcess, fork } from 'node:child_process';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import type { TestingModule } from '@nestjs/testing';
import {
  defineJob,
  Job,
  type JobContext,
  JobScheduler,
  OnJobFailure,
  type PayloadOf,
  RatchetModule,
  RatchetMonitor,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { degradations } from '../../lib/health/health-rules.js';
import { Apps } from '../support/module/app.js';
import { createTestDatabase, type TestDatabase } from '../support/database.js';
import { compileRelease, hasRelease, SCHEMA_11_RELEASE } from '../support/last-release.mjs';
import { until } from '../support/until.js';

const Work = defineJob<{ fails?: 'once' | 'permanently' }, string | undefined>('deploy.work', {
  maxRetries: 1,
  backoff: { type: 'fixed', delay: 1 },
});
const Fresh = defineJob<object>('deploy.fresh', { expiresIn: '1h' });
const Index = defineJob<object>('deploy.index', { debounce: { key: () => 'a', period: 10 } });

const tenant = new AsyncLocalStorage<string | undefined>();
const context = {
  capture: () => tenant.getStore(),
  run: <T>(saved: string | undefined, _: unknown, next: () => T): T => tenant.run(saved, next),
};
const QUICK = {
  heartbeat: { interval: '200ms', grace: '5s' },
  poll: { burst: '50ms', min: '50ms', max: '100ms' },
} as const;

@Injectable()
class Handlers {
  readonly failureTenants: unknown[] = [];

  @Job(Work)
  work({ fails }: PayloadOf<typeof Work>, ctx: JobContext): string | undefined {
    if (fails === 'once' && ctx.execution === 1) throw new Error('not yet');
    if (fails === 'permanently' && ctx.execution === 1) throw new UnrecoverableError('broken');
    return tenant.getStore();
  }

  @OnJobFailure(Work)
  failed(): void {
    this.failureTenants.push(tenant.getStore());
  }
}

@Injectable()
class HandlersWithOptions {
  @Job(Fresh)
  fresh(): void {}

  @Job(Index)
  index(): void {}
}

interface Reply {
  readonly no?: number;
  readonly ran?: string;
  readonly value?: unknown;
  readonly error?: string;
}

(hasRelease(SCHEMA_11_RELEASE) ? describe : describe.skip)('a deploy that introduces job options', () => {
  const apps = new Apps();
  const ranOnOld: string[] = [];
  const complaints: unknown[] = [];
  let database: TestDatabase;
  let oldProcess: ChildProcess;
  let calls = 0;

  beforeAll(async () => {
    const { library } = compileRelease(SCHEMA_11_RELEASE, 'rolling-deploy');
    oldProcess = fork(new URL('old-node.mjs', import.meta.url), [library], { execArgv: [] });
    oldProcess.on('message', ({ ran }: Reply) => ran && ranOnOld.push(ran));
    database = await createTestDatabase();
    await bootNew({ worker: false }, []);
    await apps.closeAll();
  }, 120_000);
  beforeEach(async () => {
    await database.query('truncate ratchet.feature, ratchet.node, ratchet.bucket');
    ranOnOld.length = 0;
  });
  afterEach(async () => {
    await Promise.all([old('close'), apps.closeAll()]);
    expect(complaints.splice(0)).toEqual([]);
  }, 30_000);
  afterAll(async () => {
    oldProcess.disconnect();
    await database.drop();
  });

  function old(command: string, argument?: unknown): Promise<unknown> {
    const no = (calls += 1);
    return new Promise((resolve, reject) => {
      oldProcess.on('message', function listener(reply: Reply) {
        if (reply.no !== no) return;
        oldProcess.off('message', listener);
        if (reply.error === undefined) resolve(reply.value);
        else reject(new Error(reply.error));
      });
      oldProcess.send({ no, command, argument });
    });
  }

  const bootOld = (options: object = {}): Promise<unknown> =>
    old('boot', { connection: database.url, nodeId: 'old', ...QUICK, ...options });

  function bootNew(
    options: object = {},
    providers: (new () => object)[] = [Handlers],
  ): Promise<TestingModule> {
    const imports = [RatchetModule.forRoot({ connection: database.url, ...QUICK, ...options })];
    const note = (message: unknown): void => {
      if (/limit|feature/i.test(String(message))) complaints.push(message);
    };
    return apps.boot({ imports, providers }, (builder) =>
      builder.setLogger({ log() {}, warn: note, error() {} }),
    );
  }

  async function activeFeatures(): Promise<string[]> {
    const rows = await database.query<{ name: string }>(
      'select name from ratchet.feature where activated_at is not null order by name',
    );
    return rows.map(({ name }) => name);
  }

  /** Shows that the old node has claimed jobs since this call, and returns the id of the job that it ran. */
  async function runPlainJobOnOld(scheduler: JobScheduler): Promise<string> {
    const { id } = await scheduler.enqueue(Work, {});
    await until(() => ranOnOld.includes(id));
    return id;
  }

  it('runs the new jobs only on new nodes, and rejects old nodes once the last one has left', async () => {
    await bootOld();
    const web = await bootNew({ worker: false, context }, []);
    const scheduler = web.get(JobScheduler);
    const [fromSql] = await database.query<{ id: string }>(
      `select ratchet.enqueue('deploy.work', '{}', '{"expiresIn": "1h"}') as id`,
    );
    const jobs = [
      await tenant.run('acme', () => scheduler.enqueue(Work, { fails: 'once' })),
      scheduler.handle(fromSql!.id),
      await scheduler.enqueue(Work, {}, { expiresIn: '1h' }),
      await scheduler.enqueue(Fresh, {}),
      await scheduler.enqueue(Index, {}),
    ];
    const plain = await runPlainJobOnOld(scheduler);

    expect(await scheduler.explain(jobs[0]!.id)).toMatchObject({
      reason: 'version_too_new',
      lacksFeatures: ['context'],
      sentence: expect.stringContaining('node "old"'),
    });
    await until(() => web.get(RatchetMonitor).snapshot().waitingFeatures?.length === 3);
    expect(degradations(web.get(RatchetMonitor).snapshot())).toContainEqual(
      expect.stringMatching(/"context" is in use, but these nodes lack it: old\./),
    );
    const findings = await scheduler.diagnose();
    expect(findings.find(({ code }) => code === 'feature_waiting')?.data).toEqual({
      features: ['context', 'debounce', 'expiry'],
      nodes: ['old'],
    });
    expect(findings.map(({ code }) => code)).toContain('version_too_new');

    const worker = await bootNew({ context }, [Handlers, HandlersWithOptions]);
    const [result] = await Promise.all(jobs.map((job) => job.result()));
    expect(result).toBe('acme');
    expect(ranOnOld).toEqual([plain]);
    expect(await activeFeatures()).toEqual([]);

    await old('close');
    await until(async () => (await activeFeatures()).length === 3);
    await until(() => worker.get(RatchetMonitor).snapshot().waitingFeatures === undefined);
    expect((await scheduler.diagnose()).map(({ code }) => code)).not.toContain('feature_waiting');
    for (const migrations of ['auto', 'off'])
      await expect(bootOld({ migrations })).rejects.toThrow(
        /Node "old" .* may not start, .* lacks: context, debounce, expiry\. .* run "delete from ratchet\.feature where name in \('context', 'debounce', 'expiry'\)"/,
      );

    await apps.closeAll();
    await database.query('delete from ratchet.feature');
    await bootOld();
    await runPlainJobOnOld((await bootNew({ worker: false }, [])).get(JobScheduler));
  }, 60_000);

  it('keeps a failed job and its failure handler away from an old node, even if that node redrives the job', async () => {
    await bootOld();
    const worker = await bootNew({ context });
    const scheduler = worker.get(JobScheduler);
    const job = await tenant.run('acme', () => scheduler.enqueue(Work, { fails: 'permanently' }));
    const { failureTenants } = worker.get(Handlers);
    await until(() => failureTenants.length + ranOnOld.length > 0);
    expect(failureTenants).toEqual(['acme']);

    await apps.closeAll();
    await old('redrive', job.id);
    const web = (await bootNew({ worker: false }, [])).get(JobScheduler);
    const plain = await runPlainJobOnOld(web);
    await bootNew({ context });
    expect(await web.handle(job.id).result()).toBe('acme');
    expect(ranOnOld).toEqual([plain]);
  }, 60_000);

  it('keeps the jobs of a dead node reserved when an old node rescues them', async () => {
    await bootOld({ maxCrashRedeliveries: 1 });
    const scheduler = (await bootNew({ worker: false, context }, [])).get(JobScheduler);
    const enqueue = () => tenant.run('acme', () => scheduler.enqueue(Work, {}));
    const [survivor, doomed] = [await enqueue(), await enqueue()];
    await database.query(
      `with dead as (
         insert into ratchet.bucket (id, lane, node_id, node_epoch, status, created_at, status_at)
         values (gen_random_uuid(), 'default', 'dead', -1, 'active', now(), now()) returning id)
       update ratchet.job set status = 1, claim_seq = 1, executions = 1, begun_at = now(), bucket = (select id from dead),
              crashes = (id = $2)::int where id in ($1, $2)`,
      [survivor.id, doomed.id],
    );
    await until(async () => (await scheduler.get(doomed.id))?.status === 'failed');
    await database.query('update ratchet.job set scheduled_at = created_at');
    const plain = await runPlainJobOnOld(scheduler);

    const { failureTenants } = (await bootNew({ context })).get(Handlers);
    expect(await survivor.result()).toBe('acme');
    await until(() => failureTenants.length + ranOnOld.length > 1);
    expect([failureTenants, ranOnOld]).toEqual([['acme'], [plain]]);
  }, 60_000);

  it('does not credit an old node with the features of the new node whose id it takes over', async () => {
    await database.query(
      `insert into ratchet.node (id, epoch, host, pid, version, lanes, handlers, state, started_at, heartbeat_at, features)
       values ('old', -1, 'here', 1, '0.2.0', '{}', '{}', 'running', now(), now(), '{context}')`,
    );
    await bootOld();
    const web = await bootNew({ worker: false, context }, []);
    await until(() => web.get(RatchetMonitor).snapshot().waitingFeatures !== undefined);
    expect(await activeFeatures()).toEqual([]);
  }, 60_000);

  it('does not let an old node return that was declared dead before the activation', async () => {
    await bootOld();
    const locker = await database.connect();
    await locker.query(`begin; lock table ratchet.node; delete from ratchet.node;
      insert into ratchet.feature values ('context', now(), now()); commit`);
    await until(async () => /may not start/.test(String(await old('errors'))));
    expect(await database.query('select from ratchet.node')).toEqual([]);
  }, 60_000);

  it.each(['node', 'feature'])(
    'lets only one succeed if an old registration races an activation, and the write to %s is first',
    async (table) => {
      // The trigger stops the first write just before its commit, until this session releases its lock.
      const locker = await database.connect();
      await locker.query(`
        create or replace function public.pause() returns trigger language plpgsql set lock_timeout = 0 as
          'begin perform pg_advisory_xact_lock_shared(1); return null; end';
        create trigger pause after insert on ratchet.${table} for each row execute function public.pause();
        select pg_advisory_lock(1)`);
      const waiters = (count: number): Promise<void> =>
        until(async () => {
          const rows = await database.query(
            `select from pg_stat_activity where datname = current_database() and wait_event = 'advisory'`,
          );
          return rows.length === count;
        });
      const register = () =>
        bootOld().then(
          () => 'started',
          () => 'rejected',
        );
      const activate = () => bootNew({ worker: false, context }, []);
      const first = table === 'node' ? register() : activate();
      await waiters(1);
      const second = table === 'node' ? activate() : register();
      await waiters(2);
      await locker.query('select pg_advisory_unlock(1)');
      const outcomes = await Promise.all([first, second]);
      await until(async () => (await database.query('select from ratchet.feature')).length === 1);
      await locker.query(`drop trigger pause on ratchet.${table}`);
      expect([outcomes.includes('started'), await activeFeatures()]).toEqual(
        table === 'node' ? [true, []] : [false, ['context']],
      );
    },
    60_000,
  );
});
