import { afterAll, afterEach, beforeAll, describe, expect, it, jest } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import pg from 'pg';
import { DataSource } from 'typeorm';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { Apps, ended, typeOrm } from '../../support/module/app.js';

const Echo = defineJob<{ order_id: number }>('echo');

@Injectable()
class Echoes {
  @Job(Echo)
  echo(payload: { order_id: number }): unknown {
    return payload;
  }
}

const camel = (name: string): string => name.replace(/_(.)/g, (_, letter: string) => letter.toUpperCase());

function deeply(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(deeply);
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([name, each]) => [camel(name), deeply(each)]));
}

interface Query {
  _result: { rows: unknown[] };
  handleRowDescription: (this: Query, message: { fields: { name: string }[] }) => void;
  handleDataRow: (this: Query, message: unknown) => void;
}
const query = pg.Query.prototype as unknown as Query;
const { handleRowDescription, handleDataRow } = query;

function renameColumns(): void {
  jest.spyOn(query, 'handleRowDescription').mockImplementation(function (this: Query, message) {
    for (const field of message.fields) field.name = camel(field.name);
    handleRowDescription.call(this, message);
  });
}

function renameAllKeys(): void {
  jest.spyOn(query, 'handleDataRow').mockImplementation(function (this: Query, message) {
    handleDataRow.call(this, message);
    this._result.rows.push(deeply(this._result.rows.pop()));
  });
}

const apps = new Apps();
let database: TestDatabase;

beforeAll(async () => {
  database = await createTestDatabase();
});
afterEach(async () => {
  await apps.closeAll();
  jest.restoreAllMocks();
});
afterAll(() => database.drop());

describe.each([
  ['columns', renameColumns],
  ['keys at every depth', renameAllKeys],
])('a pg driver that the app has patched to return %s in camelCase', (businessKey, patch) => {
  const payload = { order_id: 7 };

  it('changes neither the payload nor the stored result of a job', async () => {
    patch();
    const app = await apps.boot({
      imports: [RatchetModule.forRoot({ connection: database.url })],
      providers: [Echoes],
    });
    const { id } = await app.get(JobScheduler).enqueue(Echo, payload);
    expect(await ended(app, id)).toMatchObject({ status: 'succeeded', executions: 1, result: payload });
    expect(await database.query('select 1 as still_patched')).toEqual([{ stillPatched: 1 }]);
  });

  it('still finds the job that holds a business key, inside and outside a DataSource transaction', async () => {
    patch();
    const app = await apps.boot({
      imports: [typeOrm(database), RatchetModule.forRoot({ dataSource: 'default', worker: false })],
    });
    const scheduler = app.get(JobScheduler);
    const { id } = await scheduler.enqueue(Echo, payload, { businessKey });
    const items = [{ payload, options: { businessKey, onConflict: 'return' as const } }, { payload }];
    const [outside] = await scheduler.enqueueMany(Echo, items);
    const [inside] = await app
      .get(DataSource)
      .transaction((transaction) => scheduler.enqueueMany(Echo, items, { transaction }));
    expect([outside?.id, inside?.id]).toEqual([id, id]);
  });
});
