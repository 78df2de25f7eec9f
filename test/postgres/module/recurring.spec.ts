import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import {
  defineJob,
  Job,
  RatchetModule,
  Recurring,
  RecurringScheduler,
  type TransactionalJobContext,
} from 'nestjs-ratchet';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { Apps, typeOrm } from '../../support/module/app.js';

const Send = defineJob<{ list: string }, string>('list.send');

const apps = new Apps();
let database: TestDatabase;

beforeAll(async () => {
  database = await createTestDatabase();
});
afterEach(() => apps.closeAll());
afterAll(() => database.drop());

describe('an app with @Recurring', () => {
  it('runs a schedule in a transaction when its @Job is transactional', async () => {
    @Injectable()
    class Closing {
      @Job(Send, { transactional: true })
      @Recurring('0 6 * * *', { id: 'closing', payload: { list: 'z' } })
      async run({ list }: { list: string }, ctx: TransactionalJobContext): Promise<string> {
        const rows: unknown = await ctx.manager.query('select 1 as one');
        return `${list} ${JSON.stringify(rows)} ${String(ctx.recurrence?.scheduleId)}`;
      }
    }
    const ratchet = RatchetModule.forRoot({ dataSource: 'default' });
    const app = await apps.boot({ imports: [typeOrm(database), ratchet], providers: [Closing] });
    const { job } = await app.get(RecurringScheduler).trigger('closing');
    expect(await job?.result({ timeout: '10s' })).toBe('z [{"one":1}] closing');
  });
});
