/** Tests what only PostgreSQL has of the order of keys: SQL's `enqueue`, the stored orders, and rows that 0.4.0 changes. */
import { describe, expect, it } from '@jest/globals';
import { defineJob, type JobContext, RecurringScheduler } from 'nestjs-ratchet';
import { PostgresApps } from '../../support/postgres-apps.js';
import { testKey } from '../../support/encryption-key.js';

const Echo = defineJob<object>('echo');
const echo = [
  Echo,
  (payload: object, { metadata }: JobContext) => JSON.stringify([payload, metadata]),
] as const;
const UNSORTED = { b: 1, a: 2 };
const apps = new PostgresApps();

async function select(sql: string, values: unknown[] = []): Promise<unknown[]> {
  const client = await apps.database.connect();
  return (await client.query<{ value: unknown }>(sql, values)).rows.map(({ value }) => value);
}

describe("SQL's enqueue", () => {
  const written = String.raw`{ "total" : "{\"a\": 1\\", "rows": [{"y": 1, "x": {}}, {"x": 2, "y": 3}], "\u0061 :": null, "é": 1 }`;

  it.each(['text', 'json'])(
    'keeps the order of the keys in a payload and metadata of the type %s',
    async (type) => {
      const { scheduler } = await apps.boot({ echo });
      for (const more of ['', ', "businessKey": "key", "expiresIn": "1h"']) {
        const call = `select ratchet.enqueue('echo', $1::${type}, $2::${type}) as value`;
        const [id] = await select(call, [written, `{"metadata": ${written}${more}}`]);
        expect(await scheduler.handle(id as string).result()).toBe(
          JSON.stringify(JSON.parse(`[${written}, ${written}]`)),
        );
      }
    },
  );

  it('stores no order if jsonb keeps the order', async () => {
    await apps.boot({}, { worker: false });
    await select(`select ratchet.enqueue('echo', '{"a":1,"b":{"z":1,"id":2}}', '{"version":1}')`);
    expect(await select('select metadata as value from ratchet.job')).toEqual([null]);
  });
});

describe('the stored order of keys', () => {
  it('changes no value after an old node has replaced the payload without it', async () => {
    const { scheduler } = await apps.boot({}, { worker: false });
    const { id } = await scheduler.enqueue(Echo, UNSORTED);
    for (const payload of [{ a: 1 }, { a: 1, b: 2, c: 3 }, { x: 1, y: 2 }, [1], 'text']) {
      await select('update ratchet.job set payload = $1', [JSON.stringify(payload)]);
      expect(JSON.stringify((await scheduler.get(id))?.payload)).toBe(JSON.stringify(payload));
    }
  });

  it('does not exist for encrypted values', async () => {
    const report = (payload: object, ctx: JobContext): object => {
      ctx.progress(payload);
      return payload;
    };
    const { app, scheduler } = await apps.boot(
      { echo: [Echo, report] },
      { encryption: { keys: { first: testKey() } } },
    );
    await (await scheduler.enqueue(Echo, UNSORTED, { metadata: UNSORTED })).result();
    await app.get(RecurringScheduler).create({ id: 'plan', every: '1h', job: Echo, payload: UNSORTED });
    const rows = await select(`select to_json(j)::text as value from ratchet.jobs j
                               union all select to_json(s)::text from ratchet.schedule s`);
    expect(rows).toEqual([expect.not.stringContaining('Order'), expect.not.stringContaining('Order')]);
  });

  it('goes with the payload of a schedule or a waiting run, whichever node erases or encrypts that payload', async () => {
    const { app } = await apps.boot({}, { worker: false });
    const recurring = app.get(RecurringScheduler);
    await recurring.create({ id: 'plan', every: '1h', job: Echo, payload: UNSORTED, overlap: 'queue' });
    for (let no = 0; no < 2; no += 1) await recurring.trigger('plan', { payload: UNSORTED });
    const orders = `select key_orders as value from ratchet.schedule where key_orders is not null
                    union all select key_orders from ratchet.occurrence where key_orders is not null`;
    expect(await select(orders)).toHaveLength(2);
    await select(`update ratchet.occurrence set payload = null`);
    await select(`update ratchet.schedule set payload = '"ratchet.enc"'`);
    expect(await select(orders)).toEqual([]);
  });
});
