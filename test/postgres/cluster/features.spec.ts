/** Features in a cluster that has only new nodes. upgrade/rolling-deploy.spec.ts adds a real node of version 0.1.0. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import type { TestingModule } from '@nestjs/testing';
import { defineJob, Job, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import { manualRatchet, RatchetTester } from 'nestjs-ratchet/testing';
import { FeatureActivator } from '../../../lib/client/feature-activator.js';
import type { FeatureState, Reservations } from '../../../lib/store/nodes/membership.js';
import { ReservedJobs, type ReservedJobsParts } from '../../../lib/worker/limits/reserved-jobs.js';
import { Apps } from '../../support/module/app.js';
import { testLogger } from '../../support/test-logger.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { FakeClock, settled } from '../../support/fake-clock.js';
import { until } from '../../support/until.js';

const Plain = defineJob<object, string>('features.plain');
const Limited = defineJob<object>('features.limited', { concurrency: 1 });
const EXPIRING = { expiresIn: '1h' } as const;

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
    await database.query('delete from ratchet.feature; delete from ratchet.job');
    expect(warnings.splice(0)).toEqual([]);
  });
  afterAll(() => database.drop());

  const logger = {
    log() {},
    error() {},
    warn: (line: string) => /limits|activated/.test(line) && warnings.push(line),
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

  it('an app that uses no feature activates none', async () => {
    const scheduler = await boot({}, [PlainHandlers]);
    await (await scheduler.enqueue(Plain, {})).result();
    expect(await features()).toEqual([]);
  });

  it('a process without a worker activates the feature of its options at boot, and reserves no job', async () => {
    const context = { capture: () => 'acme', run: (_: unknown, __: unknown, next: () => unknown) => next() };
    const scheduler = await boot({ worker: false, context });
    expect(await features()).toEqual([{ name: 'context', active: true }]);
    expect(await permitsOf((await scheduler.enqueue(Plain, {})).id)).toBeNull();
  });

  it('a node without limits runs the first, reserved job of another process at once, and later processes reserve none', async () => {
    await boot({}, [PlainHandlers]);
    const first = await (await boot({ worker: false })).enqueue(Plain, {}, { ...EXPIRING, delay: 300 });
    expect(await permitsOf(first.id)).toEqual(['#feature\texpiry']);
    expect(await first.result({ timeout: '10s' })).toBe('done');

    const later = await (await boot({ worker: false })).enqueue(Plain, {}, { ...EXPIRING, delay: '1h' });
    expect(await permitsOf(later.id)).toBeNull();
  });

  it('a reserved job stays reserved when the node adds the permits of its limits', async () => {
    const { id } = await (
      await boot({ worker: false })
    ).enqueueNamed(Limited.name, {}, { ...EXPIRING, maxRetries: 0 });
    const scheduler = await boot({}, [LimitedHandlers]);
    await expect(scheduler.handle(id).result()).rejects.toThrow('broken');
    expect(await permitsOf(id, 'dead_letter')).toEqual(['features.limited\t', '#feature\texpiry']);
  });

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
      const scheduler = await boot({ connection: url.href, migrations: 'check' }, [PlainHandlers]);
      expect(await (await scheduler.enqueue(Plain, {}, EXPIRING)).result()).toBe('done');
      await until(async () => (await features())[0]?.['active'] === true);
    } finally {
      await apps.closeAll();
      await database.query(`drop owned by ${role}; drop role ${role}`);
    }
  });

  it('the test kit neither reserves jobs nor activates features', async () => {
    const imports = [RatchetModule.forRoot({ connection: database.url })];
    const app: TestingModule = await apps.boot({ imports, providers: [PlainHandlers] }, manualRatchet);
    const { id } = await app.get(JobScheduler).enqueue(Plain, {}, EXPIRING);
    expect(await permitsOf(id)).toBeNull();
    expect(await RatchetTester.of(app).runNext()).toMatchObject({ outcome: 'succeeded' });
    expect(await features()).toEqual([]);
  });

  it('the memory store needs no activation', async () => {
    const app = await apps.boot({
      imports: [RatchetModule.forRoot({ store: memoryStore(), worker: false })],
    });
    expect(app.get(FeatureActivator, { strict: false })).toBeNull();
  });
});

describe('the activation in the background', () => {
  function setUp(activate: (names: readonly string[]) => Promise<FeatureState[]>) {
    const clock = new FakeClock();
    const warnings: unknown[] = [];
    const gate = new FeatureActivator({
      activate,
      clock,
      settings: { worker: true },
      handlers: { watch: () => undefined, all: () => [] },
      connectsLazily: true,
      messages: { newWork() {} },
      logger: testLogger({ log() {}, error() {}, warn: (line: unknown) => void warnings.push(line) }),
    });
    const pass = async (ms: number): Promise<void> => {
      await settled();
      clock.advance(ms);
      await settled();
    };
    return { clock, gate, warnings, pass };
  }

  it("retries after errors and refusals, outside the caller's async context", async () => {
    const caller = new AsyncLocalStorage<string>();
    const contexts: unknown[] = [];
    const { clock, gate, warnings, pass } = setUp(() => {
      const attempt = contexts.push(caller.getStore());
      if (attempt <= 2) return Promise.reject(new Error('permission denied'));
      return Promise.resolve([
        { name: 'expiry', isActive: attempt > 3, lackedBy: attempt > 3 ? [] : ['old'] },
      ]);
    });
    caller.run('transaction', () => [gate.isActive('expiry'), gate.isActive('expiry')]);
    await pass(2_000);
    await pass(2_000);
    expect(gate.waiting).toEqual([{ feature: 'expiry', nodes: ['old'] }]);
    await pass(2_000);
    expect([gate.isActive('expiry'), gate.waiting, clock.pending]).toEqual([true, [], 0]);
    expect(contexts).toEqual([undefined, undefined, undefined, undefined]);
    expect(warnings).toEqual([expect.stringContaining('permission denied')]);
  });

  it('sends nothing at a lazy boot or after the shutdown', async () => {
    let attempts = 0;
    const { clock, gate, pass } = setUp(() => {
      attempts += 1;
      return Promise.resolve([]);
    });
    await gate.onApplicationBootstrap();
    gate.isActive('expiry');
    await gate.close();
    await pass(60_000);
    gate.isActive('debounce');
    await pass(60_000);
    expect([attempts, clock.pending]).toEqual([1, 0]);
  });
});

describe("a node's search for reserved jobs", () => {
  function setUp(found: Reservations, connected = true) {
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
    ['none', 2],
    ['unused', 1],
  ] as const)('checks again after a redrive only if the app uses features (%s)', async (found, checks) => {
    const { reserved, store, pass } = setUp(found);
    await pass(1);
    reserved.checkSoon();
    reserved.checkSoon();
    await pass(10);
    expect(store.checks).toBe(checks);
  });
});
