/** Covers what only PostgreSQL has: the SQL function `enqueue`, restricted roles, and keys that open transactions hold. */
import { randomBytes } from 'node:crypto';
import { describe, expect, it } from '@jest/globals';
import { defineJob, type JobContext } from 'nestjs-ratchet';
import type pg from 'pg';
import { findJobs } from '../../lib/stores/postgres/query/find-jobs.js';
import { connectionOf } from '../support/handler-app.js';
import { PostgresApps } from '../support/postgres-apps.js';
import { until } from '../support/until.js';

const apps = new PostgresApps();
const context = {
  capture: () => undefined,
  run: <T>(_: unknown, _ctx: unknown, next: () => T) => next(),
  tenant: 'tenantId',
};
const Global = defineJob<number>('bill', { perTenant: false });
const Scoped = defineJob<number>('bill', { perTenant: true });
const KEYS = [
  ['an idempotency key', (key: string) => ({ idempotencyKey: key })],
  ['a business key', (key: string) => ({ businessKey: key, onConflict: 'return' as const })],
] as const;

async function enqueue(client: pg.Client, options: object): Promise<string> {
  return (await client.query<{ id: string }>(`select ratchet.enqueue('bill', '1', $1) as id`, [options]))
    .rows[0]!.id;
}

async function bootProducer() {
  const { app, scheduler } = await apps.boot({}, { worker: false, context });
  const { jobs } = connectionOf(app);
  const declare = (isScoped: boolean) =>
    jobs.declareScopes([{ name: 'bill', hasTenantKeys: isScoped, needsTenant: isScoped }]);
  await declare(false);
  return { scheduler, jobs, declare, client: await apps.database.connect() };
}

const isBlocked = async () =>
  (
    await apps.database.query(
      `select from pg_stat_activity where datname = current_database() and wait_event = 'transactionid'`,
    )
  ).length > 0;

describe("SQL's enqueue beside a job from before context.tenant", () => {
  const Bill = defineJob<number>('bill');
  const REPLACE = { businessKey: 'k', onConflict: 'replace', delay: '1h' } as const;
  const ONCE = { idempotencyKey: 'k', delay: '1h' } as const;
  const encryption = { keys: { first: randomBytes(32) } };
  const old = { capture: () => ({ tenantId: 'north' }), run: context.run };

  it("passes over another tenant's job, and refuses until a worker has declared the option", async () => {
    const { scheduler } = await apps.boot({}, { worker: false, context: old });
    const [held, once] = [await scheduler.enqueue(Bill, 1, REPLACE), await scheduler.enqueue(Bill, 1, ONCE)];
    const client = await apps.database.connect();
    await expect(enqueue(client, { ...REPLACE, tenant: 'south' })).rejects.toThrow(
      /^TENANT_CONFLICT.*context.tenant/,
    );
    await apps.boot({ bill: [Bill, () => 0] }, { context });
    await enqueue(client, { ...REPLACE, tenant: 'south' });
    expect((await scheduler.get(held.id))?.status).toBe('pending');
    expect(await enqueue(client, { ...ONCE, tenant: 'south' })).not.toBe(once.id);
    expect(await enqueue(client, { ...ONCE, tenant: 'north' })).toBe(once.id);
    await enqueue(client, { ...REPLACE, tenant: 'north' });
    expect((await scheduler.get(held.id))?.status).toBe('canceled');
  });

  it('refuses if the context is encrypted, but finds an encrypted job that has no tenant', async () => {
    const before = await apps.boot({}, { worker: false, context: old, encryption });
    const webhook = { ...context, capture: () => ({ requestId: 1 }) };
    const { scheduler } = await apps.boot({ bill: [Bill, () => 0] }, { context: webhook, encryption });
    const client = await apps.database.connect();
    for (const key of [REPLACE, ONCE]) {
      await before.scheduler.enqueue(Bill, 1, key);
      await expect(enqueue(client, { ...key, tenant: 'south' })).rejects.toThrow(
        /^TENANT_CONFLICT.*encrypted/,
      );
    }
    const { id } = await scheduler.enqueue(Bill, 1, { idempotencyKey: 'webhook' });
    expect(await enqueue(client, { idempotencyKey: 'webhook', tenant: 'south' })).toBe(id);
  });
});

describe('a debounce key that a tenant holds', () => {
  const Debounced = defineJob<number>('bill', { debounce: { period: '1h', key: (id) => id } });

  it('is refused to an orderKey from SQL without a tenant, after a wait for the open transaction', async () => {
    await apps.boot({ bill: [Debounced, () => undefined] }, { context });
    const [north, webhook] = [await apps.database.connect(), await apps.database.connect()];
    await north.query('begin');
    await enqueue(north, { tenant: 'north', orderKey: 1 });
    const refused = enqueue(webhook, { orderKey: 1 }).catch(String);
    await until(isBlocked);
    await north.query('commit');
    expect(await refused).toContain('TENANT_REQUIRED');
    await enqueue(webhook, { orderKey: 2 });
  });

  it('is found among the keys of a large call, and the jobs of many tenants', async () => {
    const { scheduler, client } = await bootProducer();
    await client.query(
      `select ratchet.enqueue('other', '1', jsonb_build_object('tenant', n)) from generate_series(1, 200) n`,
    );
    await scheduler.forTenant('north').enqueue(Debounced, 0);
    const from = (first: number) => Array.from({ length: 300 }, (_, at) => ({ payload: first + at }));
    await expect(scheduler.enqueueMany(Debounced, from(0))).rejects.toMatchObject({
      code: 'TENANT_REQUIRED',
    });
    expect(await scheduler.enqueueMany(Debounced, from(1))).toHaveLength(300);
  });
});

describe('the option tenant of the SQL function enqueue', () => {
  it('reserves no job, runs the job as the tenant, and is required once a perTenant handler has started', async () => {
    const client = await apps.database.connect();
    await enqueue(client, { tenant: 7, metadata: [1], expiresIn: '1h' });
    expect(await apps.database.query('select turns from ratchet.job')).toEqual([{ turns: null }]);
    const seen: unknown[] = [];
    function run<T>(saved: unknown, _ctx: unknown, next: () => T): T {
      seen.push(saved);
      return next();
    }
    await apps.boot(
      { bill: [Scoped, (_: number, ctx: JobContext) => void seen.push(ctx.tenant, ctx.metadata)] },
      { context: { ...context, run } },
    );
    await until(() => seen.includes('7'));
    expect(seen).toEqual([{ tenantId: 7 }, '7', [1]]);
    await expect(enqueue(client, {})).rejects.toThrow(/^TENANT_REQUIRED.*option tenant/);
  });

  it.each(['select 1', 'vacuum analyze'])(
    'may be left out, and the scopes are then checked by index, after %s on empty tables',
    async (first) => {
      const client = await apps.database.connect();
      await client.query(first);
      await client.query(`begin; select ratchet.is_held_in_scope('bill', 'k', 'k', now())`);
      const { rows } = await client.query(`select relname from pg_class
      where relnamespace = 'ratchet'::regnamespace and relkind = 'i' and pg_stat_get_xact_numscans(oid) > 0 order by 1`);
      await client.query('commit');
      expect(rows).toEqual([{ relname: 'idempotency_key_twin' }, { relname: 'job_business_key_twin' }]);
    },
  );

  it('rejects an invalid tenant, and a key that looks like the stored key of a tenant', async () => {
    const client = await apps.database.connect();
    for (const tenant of [null, '', 1.5, 2 ** 53, true, [7], {}, 'a\u001fb', 'x'.repeat(201)])
      await expect(enqueue(client, { tenant })).rejects.toThrow(/^INVALID_ENQUEUE_OPTION.*tenant must be/);
    for (const [, keyed] of KEYS)
      await expect(enqueue(client, keyed('\u001ftenant\u001fa\u001fk'))).rejects.toThrow(/cannot start with/);
  });

  it.each(KEYS)(
    'keeps %s apart while perTenant is switched, for a role that only enqueues',
    async (_, keyed) => {
      const { scheduler, declare, client } = await bootProducer();
      // Every server has this role, and the grants end with the test's database.
      await client.query(`grant usage on schema ratchet to pg_monitor; grant select on ratchet.lane to pg_monitor;
      grant insert on ratchet.job, ratchet.line_change to pg_monitor; grant select, insert, update on ratchet.idempotency_key to pg_monitor;
      grant select (id, business_key, status, undo) on ratchet.job to pg_monitor; set role pg_monitor`);
      const call = (tenant: unknown, key = 'k') => enqueue(client, { tenant, ...keyed(key) });
      const first = await call(7);
      expect([await call('7'), await call(undefined)]).toEqual([first, first]);
      await expect(call("🙂'%")).rejects.toThrow(/^TENANT_CONFLICT\D*perTenant: false\D*$/);

      await declare(true);
      expect(await call(7)).toBe(first);
      const [second, third] = [await call("🙂'%"), await call("🙂'%", 'new')];
      expect((await scheduler.forTenant("🙂'%").enqueue(Scoped, 1, keyed('k'))).id).toBe(second);
      await declare(false);
      expect(await call("🙂'%", 'new')).toBe(third);
      await expect(call(undefined, 'new')).rejects.toThrow(/^TENANT_REQUIRED/);
      expect(await scheduler.count()).toBe(3);
    },
  );

  it("replaces only the tenant's own job, and lets no call without a tenant lead to that job", async () => {
    const { scheduler, declare, client } = await bootProducer();
    const replace = (tenant: string) => enqueue(client, { tenant, businessKey: 'k', onConflict: 'replace' });
    const first = await replace('a');
    await expect(replace('b')).rejects.toThrow(/^TENANT_CONFLICT/);
    await enqueue(client, { businessKey: 'k', onConflict: 'return', idempotencyKey: 'i' });
    await expect(enqueue(client, { tenant: 'b', idempotencyKey: 'i' })).rejects.toThrow(/^TENANT_CONFLICT/);
    await declare(true);
    await replace('b');
    expect(await scheduler.count({ status: 'canceled' })).toBe(0);
    await replace('a');
    expect(await scheduler.get(first)).toMatchObject({ status: 'canceled' });
    await expect(enqueue(client, { tenant: 'a', businessKey: 'k' })).rejects.toThrow(
      /businessKey "k" is held by job/,
    );
  });

  it('forgets the tenant of an idempotency key over which 0.2.0 has stored another', async () => {
    const { jobs, client } = await bootProducer();
    await enqueue(client, { tenant: 'acme', idempotencyKey: 'k' });
    const id = await enqueue(client, {});
    await client.query(
      `update ratchet.idempotency_key set job_id = $1, expires_at = expires_at + '1 day' where key = 'k'`,
      [id],
    );
    expect(await enqueue(client, { tenant: 'b', idempotencyKey: 'k' })).toBe(id);
    await jobs.removeTenant('acme');
    expect(await apps.database.query('select key, tenant from ratchet.idempotency_key')).toEqual([
      { key: 'k', tenant: null },
    ]);
  });
});

describe.each(KEYS)('%s that an open transaction holds', (_, keyed) => {
  it.each([1, 2])(
    'gives one job to the builds with and without perTenant, in calls of %i jobs',
    async (length) => {
      const { scheduler, client } = await bootProducer();
      const other = await apps.database.connect();
      for (const [key, early, late] of [
        ['on', Global, Scoped],
        ['off', Scoped, Global],
      ] as const) {
        const items = Array.from({ length }, () => ({ payload: 1, options: keyed(key) }));
        const call = async (job: typeof Global, transaction: pg.Client) => {
          await transaction.query('begin');
          return (await scheduler.forTenant('a').enqueueMany(job, items, { transaction })).map(
            ({ id }) => id,
          );
        };
        const ids = await call(early, client);
        const repeated = call(late, other);
        await until(isBlocked);
        await client.query('commit');
        expect(await repeated).toEqual(ids);
        await other.query('commit');
      }
      expect(await scheduler.count()).toBe(2);
    },
  );

  it("does not delay another tenant's own key, and rejects its global key without aborting its transaction", async () => {
    const { scheduler, client } = await bootProducer();
    const transaction = await apps.database.connect();
    await Promise.all([client.query('begin'), transaction.query('begin')]);
    await enqueue(client, { tenant: 'a', ...keyed('k') });
    await scheduler.forTenant('b').enqueue(Scoped, 1, { ...keyed('k'), transaction });
    const rejected = scheduler
      .forTenant('c')
      .enqueue(Global, 1, { ...keyed('k'), transaction })
      .catch((error: unknown) => error);
    await until(isBlocked);
    await client.query('commit');
    expect(await rejected).toMatchObject({ code: 'TENANT_CONFLICT' });
    await transaction.query('commit');
    expect(await scheduler.count()).toBe(2);
  });
});

describe.each(KEYS)('%s of a job without the option perTenant', (_, keyed) => {
  const Bill = defineJob<number>('bill');
  const key = keyed('k');

  async function boot() {
    const { scheduler } = await apps.boot({ other: [defineJob('other'), () => undefined] }, { context });
    const [one, two] = [await apps.database.connect(), await apps.database.connect()];
    return { north: scheduler.forTenant('north'), scheduler, one, two };
  }

  it('belongs to the tenant that SQL names', async () => {
    const { north, one } = await boot();
    const [id, other] = [
      await enqueue(one, { tenant: 'north', ...key }),
      await enqueue(one, { tenant: 'south', ...key }),
    ];
    expect([(await north.enqueue(Bill, 1, key)).id, other === id]).toEqual([id, false]);
  });

  it("makes SQL without a tenant wait for a tenant's transaction, and succeed if that transaction rolls back", async () => {
    const { north, one, two } = await boot();
    for (const end of ['rollback', 'commit']) {
      await one.query('begin');
      await north.enqueue(Bill, 1, { ...keyed(end), transaction: one });
      const webhook = enqueue(two, keyed(end)).catch((error: unknown) => (error as Error).message);
      await until(isBlocked);
      await one.query(end);
      expect((await webhook).startsWith('TENANT_REQUIRED')).toBe(end === 'commit');
    }
  });

  it('makes a tenant wait for the transaction of SQL without a tenant', async () => {
    const { north, one, two } = await boot();
    await Promise.all([one.query('begin'), two.query('begin')]);
    const id = await enqueue(one, key);
    const repeat = north.enqueue(Bill, 1, { ...key, transaction: two });
    await until(isBlocked);
    await one.query('commit');
    expect((await repeat).id).toBe(id);
    await two.query('commit');
  });

  it.each([
    ['north', undefined, '40001'],
    [undefined, 'north', '40001'],
    ['north', 'south', 'created'],
  ])(
    'of %s, committed after the snapshot of a stricter transaction of %s, gives %s',
    async (first, second, outcome) => {
      const { one, two } = await boot();
      await two.query('begin isolation level repeatable read; select 1');
      await enqueue(one, { tenant: first, ...key });
      const result = await enqueue(two, { tenant: second, ...key }).then(
        () => 'created',
        (error: unknown) => (error as { code: string }).code,
      );
      await two.query('rollback');
      expect(result).toBe(outcome);
    },
  );

  it('does not make the serializable transactions of two tenants fail each other', async () => {
    const { scheduler, one, two } = await boot();
    // PostgreSQL tracks reads by page, so the index of the keys must have several pages. A quiet app has no rows in key_lock.
    const items = Array.from({ length: 500 }, (_item, no) => ({ payload: 1, options: keyed(String(no)) }));
    await scheduler.forTenant('west').enqueueMany(Bill, items);
    await one.query('truncate ratchet.key_lock');
    for (const client of [one, two]) await client.query('begin isolation level serializable');
    for (const name of ['first', 'second']) {
      await enqueue(one, { tenant: 'north', ...keyed(`${name} of north`) });
      await enqueue(two, { tenant: 'south', ...keyed(`${name} of south`) });
    }
    for (const client of [one, two]) expect((await client.query('commit')).command).toBe('COMMIT');
  });

  it('fails a stricter transaction that sees an earlier call without a tenant, but not the latest', async () => {
    const { scheduler, one, two } = await boot();
    const shortLived = 'idempotencyKey' in key ? { idempotencyKey: { key: 'k', expiresIn: 1 } } : key;
    await scheduler.cancel((await scheduler.enqueue(Bill, 1, shortLived)).id);
    await two.query('begin isolation level repeatable read; select 1');
    await enqueue(one, key);
    await expect(enqueue(two, { tenant: 'north', ...key })).rejects.toMatchObject({ code: '40001' });
    await two.query('rollback');
  });

  it("locks more keys in one transaction than the server's lock table could hold", async () => {
    const { north, one } = await boot();
    const items = Array.from({ length: 2_000 }, (_item, no) => ({ payload: 1, options: keyed(String(no)) }));
    await one.query('begin');
    await north.enqueueMany(Bill, items, { transaction: one });
    const { rowCount } = await one.query('select from pg_locks where pid = pg_backend_pid()');
    await one.query('rollback');
    expect(rowCount).toBeLessThan(200);
  });
});

describe('an expired idempotency key whose job is live', () => {
  it('survives the retention of 0.4.0, but not the removal of its tenant', async () => {
    const { jobs, client } = await bootProducer();
    const id = await enqueue(client, { tenant: 'a', idempotencyKey: 'default' });
    await enqueue(client, { idempotencyKey: { key: 'own', expiresIn: '24h' } });
    await client.query(`update ratchet.idempotency_key set expires_at = expires_at - interval '25h', named_until = named_until - interval '25h';
      delete from ratchet.idempotency_key where expires_at <= now()`);
    const keys = () => apps.database.query('select key from ratchet.idempotency_key');
    expect(await keys()).toEqual([{ key: 'default' }]);
    expect(await enqueue(client, { tenant: 'a', idempotencyKey: 'default' })).toBe(id);
    await jobs.removeTenant('a');
    expect(await keys()).toEqual([]);
  });
});

it('finds the business key of any tenant without reading the other jobs', async () => {
  const { declare, client } = await bootProducer();
  await declare(true);
  await enqueue(client, { tenant: 'a', businessKey: 'k' });
  const columns =
    'name, version, lane, priority, scheduled_at, created_at, metadata, claim_seq, executions, failures, crashes';
  await client.query(`insert into ratchet.job_history (${columns}, id, business_key, outcome, ended_at)
    select ${columns}, gen_random_uuid(), business_key || n, 'succeeded', now() from ratchet.job, generate_series(1, 20000) n;
    analyze ratchet.job_history`);
  const { text, parameters } = findJobs(
    'ratchet',
    { businessKeys: ['k'], hasScopedKeys: true },
    { limit: 1 },
  )!;
  const plan = JSON.stringify((await client.query(`explain analyze ${text}`, [...parameters])).rows);
  expect(plan).toContain('regexp_replace_idx');
  expect(plan).not.toMatch(/Removed by Filter: \d\d/);
});
