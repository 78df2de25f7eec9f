/** Reserved jobs, and the activation of a feature, on PostgreSQL. */
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import type { Reservations } from '../../../lib/store/nodes/membership.js';
import { ReservedJobs, type ReservedJobsParts } from '../../../lib/worker/limits/reserved-jobs.js';
import { Apps } from '../../support/module/app.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { FakeClock, settled } from '../../support/fake-clock.js';
import { until } from '../../support/until.js';
import { testKey } from '../../support/encryption-key.js';

const Plain = defineJob<object, string>('features.plain');
const Limited = defineJob<object>('features.limited', { concurrency: 1 });
const ENCRYPTION = { keys: { first: testKey() } };
const context = { capture: () => 'acme', run: (_: unknown, __: unknown, next: () => unknown) => next() };

@Injectable()
class PlainHandlers {
  @Job(Plain)
  plain(): string {
    return 'done';
  }
}

@Injectable()
class LimitedHandlers {
  /** Fails, so that the dead letter shows the job's permits. */
  @Job(Limited)
  limited(): void {
    throw new Error('broken');
  }
}

describe('features on PostgreSQL', () => {
  const apps = new Apps();
  const warnings: unknown[] = [];
  let database: TestDatabase;
  beforeAll(async () => {
    database = await createTestDatabase();
  });
  afterEach(async () => {
    await apps.closeAll();
    await database.query(
      'delete from ratchet.feature; delete from ratchet.data_key; delete from ratchet.job',
    );
    expect(warnings.splice(0)).toEqual([]);
  });
  afterAll(() => database.drop());

  const logger = {
    log() {},
    error() {},
    warn: (line: string) => /limits/.test(line) && warnings.push(line),
  };
  async function boot(options: object, providers: (new () => object)[] = []): Promise<JobScheduler> {
    const imports = [RatchetModule.forRoot({ connection: database.url, ...options })];
    const app = await apps.boot({ imports, providers }, (builder) => builder.setLogger(logger));
    return app.get(JobScheduler);
  }
  const permitsOf = async (id: string, table = 'job'): Promise<unknown> =>
    (await database.query(`select turns from ratchet.${table} where id = $1`, [id]))[0]?.['turns'];
  const features = () =>
    database.query('select name, activated_at is not null as active from ratchet.feature');

  it('a job with a context or an expiry is not reserved, and activates no feature', async () => {
    const scheduler = await boot({ worker: false, context });
    expect(await permitsOf((await scheduler.enqueue(Plain, {}, { expiresIn: '1h' })).id)).toBeNull();
    expect(await features()).toEqual([]);
  });

  it('a job that 0.4.0 has reserved stays reserved when the node adds the permits of its limits', async () => {
    const { id } = await (await boot({ worker: false })).enqueueNamed(Limited.name, {}, { maxRetries: 0 });
    await database.query(
      `update ratchet.job set status = 3, turns = array[E'#feature\\texpiry'], line_order = 0, line = id`,
    );
    const scheduler = await boot({}, [LimitedHandlers]);
    await expect(scheduler.handle(id).result()).rejects.toThrow('broken');
    expect(await permitsOf(id, 'dead_letter')).toEqual(['features.limited\t', '#feature\texpiry']);
  });

  it.each(['node', 'feature'])(
    'only one succeeds if a node without encryption registers during the activation, and the write to %s is first',
    async (table) => {
      await boot({ worker: false });
      // The trigger stops the first write just before its commit, until this session releases its lock.
      const locker = await database.connect();
      await locker.query(`
        create or replace function public.pause() returns trigger language plpgsql set lock_timeout = 0 as
          'begin perform pg_advisory_xact_lock_shared(1); return null; end';
        create trigger pause after insert on ratchet.${table} for each row execute function public.pause();
        select pg_advisory_lock(1)`);
      const waiting = `select from pg_stat_activity where datname = current_database() and wait_event = 'advisory'`;
      const waiters = (count: number) => until(async () => (await database.query(waiting)).length === count);
      const register = () =>
        boot({}, [PlainHandlers]).then(
          () => 'started',
          () => 'rejected',
        );
      const activate = () => boot({ worker: false, encryption: ENCRYPTION });
      const first = table === 'node' ? register() : activate();
      await waiters(1);
      const second = table === 'node' ? activate() : register();
      await waiters(2);
      await locker.query('select pg_advisory_unlock(1)');
      const outcomes = await Promise.all([first, second]);
      await until(async () => (await features()).length === 1);
      await locker.query(`drop trigger pause on ratchet.${table}`);
      expect([outcomes.includes('started'), await features()]).toEqual([
        table === 'node',
        [{ name: 'encryption', active: table === 'feature' }],
      ]);
    },
  );

  it('a role that has only privileges on tables and sequences can activate a feature and register a node', async () => {
    const role = `${database.name}_app`;
    await database.query(`
      create role ${role} login password 'secret';
      alter role ${role} set default_transaction_isolation = 'serializable';
      grant usage on schema ratchet to ${role};
      grant select, insert, update, delete on all tables in schema ratchet to ${role};
      grant usage on all sequences in schema ratchet to ${role};
      revoke execute on function ratchet.check_node_features() from public`);
    try {
      const url = Object.assign(new URL(database.url), { username: role, password: 'secret' });
      const scheduler = await boot({ connection: url.href, migrations: 'check', encryption: ENCRYPTION }, [
        PlainHandlers,
      ]);
      expect(await (await scheduler.enqueue(Plain, {})).result()).toBe('done');
      await until(async () => (await features())[0]?.['active'] === true);
    } finally {
      await apps.closeAll();
      await database.query(`drop owned by ${role}; drop role ${role}`);
    }
  });
});

describe("a node's search for reserved jobs", () => {
  function setUp(found: Reservations, connected = true, hasContext = false) {
    const clock = new FakeClock();
    const store = { found, checks: 0 };
    const reservations = (): Promise<Reservations> => {
      store.checks += 1;
      return Promise.resolve(store.found);
    };
    const parts = {
      clock,
      messages: { connected },
      nodes: { reservations },
      names: () => ['a'],
      hasContext,
      onChange() {},
    };
    const reserved = new ReservedJobs(parts as unknown as ReservedJobsParts);
    reserved.start();
    const pass = async (seconds: number): Promise<void> => {
      for (let second = 0; second < seconds; second += 1) {
        await settled();
        clock.advance(1_000);
      }
      await settled();
    };
    return { reserved, store, pass };
  }

  it('ends a minute after the last reserved job', async () => {
    const { reserved, store, pass } = setUp('likely');
    await pass(1);
    store.found = 'none';
    await pass(58);
    expect(reserved.areExpected).toBe(true);
    await pass(2);
    expect(reserved.areExpected).toBe(false);
  });

  it('begins within five seconds if no wakeups arrive', async () => {
    const { reserved, store, pass } = setUp('unused', false);
    await pass(1);
    store.found = 'likely';
    await pass(5);
    expect(reserved.areExpected).toBe(true);
  });

  it.each([
    ['none', false, 2],
    ['unused', true, 2],
    ['unused', false, 1],
  ] as const)(
    'checks again after a redrive only if jobs can be reserved (%s, context: %s)',
    async (found, hasContext, checks) => {
      const { reserved, store, pass } = setUp(found, true, hasContext);
      await pass(1);
      reserved.checkSoon();
      reserved.checkSoon();
      await pass(10);
      expect(store.checks).toBe(checks);
    },
  );
});
