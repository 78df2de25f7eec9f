import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, JobContext, JobScheduler, RatchetModule, RecurringScheduler } from 'nestjs-ratchet';
import pg from 'pg';
import { z } from 'zod';
import { EngineEvents } from '../../lib/events/engine-events.js';
import { Apps, typeOrm } from '../support/module/app.js';
import { createTestDatabase, type TestDatabase } from '../support/database.js';

const AT = '2040-02-03T04:05:06.007Z';
const Echo = defineJob('echo', { schema: z.object({ at: z.coerce.date(), list: z.array(z.number()) }) });

class Money {
  toJSON(): string {
    return '5 EUR';
  }
}

@Injectable()
class Handlers {
  @Job(Echo)
  echo(payload: object, { tags }: JobContext): unknown {
    return { payload, tags, big: 7n, error: new Error('no'), bytes: Buffer.of(1), money: new Money() };
  }
}

/** Returns what undoes it. */
function patch(owner: object, name: string, value: unknown): () => void {
  const before = Object.getOwnPropertyDescriptor(owner, name);
  Object.defineProperty(owner, name, { value, configurable: true, writable: true });
  return () => {
    if (before) Object.defineProperty(owner, name, before);
    else Reflect.deleteProperty(owner, name);
  };
}

function localTime(this: Date): string {
  return new Date(this.getTime() + 8 * 3_600_000).toUTCString();
}

function patchParsers(): () => void {
  const { builtins } = pg.types;
  const oids = Object.values(builtins).filter((oid) => oid !== builtins.TEXT);
  const before = oids.map((oid) => [oid, pg.types.getTypeParser(oid) as (text: string) => unknown] as const);
  for (const oid of oids) pg.types.setTypeParser(oid, () => 'patched');
  return () => before.forEach(([oid, parser]) => pg.types.setTypeParser(oid, parser));
}

const PATCHES: [string, () => () => void][] = [
  ['Date.prototype.toJSON', () => patch(Date.prototype, 'toJSON', localTime)],
  ['Date.prototype.toISOString', () => patch(Date.prototype, 'toISOString', localTime)],
  ...[Array, Object, BigInt, Error, Buffer].map((type): [string, () => () => void] => [
    `${type.name}.prototype.toJSON`,
    () => patch(type.prototype as object, 'toJSON', () => 'patched'),
  ]),
  ['the type parsers of pg', patchParsers],
  ['Date.now, to the past', () => patch(Date, 'now', () => 1_000_000_000_000)],
  ['Date.now, to the future', () => patch(Date, 'now', () => 3_000_000_000_000)],
];

describe('an app that has patched', () => {
  const apps = new Apps();
  let database: TestDatabase;

  beforeAll(async () => {
    database = await createTestDatabase();
  });
  afterAll(() => database.drop());

  async function work(schema: string): Promise<object> {
    const imports = [typeOrm(database), RatchetModule.forRoot({ dataSource: 'default', schema })];
    const app = await apps.boot({ imports, providers: [Handlers] });
    const scheduler = app.get(JobScheduler);
    const recurring = app.get(RecurringScheduler);
    const at = new Date(AT);
    const payload = { at, list: [1] };
    const options = { tags: ['a'], backoff: { type: 'fixed', delay: '1s' } } as const;

    const { id } = await scheduler.enqueue(Echo, payload, { ...options, runAt: at, metadata: { list: [2] } });
    const enqueued = await scheduler.get(id);
    await scheduler.reschedule(id, { runAt: new Date(at.getTime() + 1) });
    const moved = await scheduler.get(id);

    const fired = app.get(EngineEvents, { strict: false }).next('schedule_fired');
    await recurring.create({ id: 'often', job: Echo, payload, every: '1s', ...options });
    const dueSoon = `select from ${schema}.schedule where abs(extract(epoch from next_at - now())) < 600`;
    expect(await database.query(dueSoon)).toHaveLength(1);
    return { enqueued, moved, result: await scheduler.handle((await fired).jobId!).result() };
  }

  it.each(PATCHES)('%s stores the same job data as an unpatched app', async (name, apply) => {
    const undo = apply();
    const seen = await work(name.toLowerCase().replaceAll(/\W/g, '_')).finally(() => {
      undo();
      return apps.closeAll();
    });
    const payload = { at: AT, list: [1] };
    expect(seen).toMatchObject({
      enqueued: { payload, scheduledAt: new Date(AT), tags: ['a'], metadata: { list: [2] } },
      moved: { scheduledAt: new Date(Date.parse(AT) + 1) },
      result: {
        payload,
        tags: ['a'],
        big: '7',
        error: { name: 'Error', message: 'no' },
        bytes: { type: 'Buffer', data: [1] },
        money: '5 EUR',
      },
    });
  });
});
