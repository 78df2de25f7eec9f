import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable, type LoggerService, type Type } from '@nestjs/common';
import { Test, type TestingModule } from '@nestjs/testing';
import { defineJob, Job, RatchetModule, TransactionalJobContext } from 'nestjs-ratchet';
import { DataSource } from 'typeorm';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';

const Write = defineJob('write');

@Injectable()
class Writes {
  @Job(Write, { transactional: true })
  async write(_payload: unknown, ctx: TransactionalJobContext): Promise<string> {
    await ctx.manager.query(`insert into note values ('row')`);
    return 'done';
  }
}

let database: TestDatabase;
const closing: (() => Promise<unknown>)[] = [];
const lines: string[] = [];
const logger: LoggerService = {
  log: (line: unknown) => void lines.push(String(line)),
  warn: () => undefined,
  error: () => undefined,
};
beforeAll(async () => {
  database = await createTestDatabase();
  await database.query('create table note (text text)');
});
afterEach(async () => {
  for (const close of closing.splice(0).toReversed()) await close();
  await database.query('truncate note');
});
afterAll(() => database.drop());

async function sourceOf(options: object = {}): Promise<DataSource> {
  const source = new DataSource({ type: 'postgres', url: database.url, ...options });
  await source.initialize();
  closing.push(() => source.destroy());
  return source;
}

async function boot(options: object, provider: Type = Writes): Promise<TestingModule> {
  const imports = [RatchetModule.forRoot(options as never)];
  const app = await Test.createTestingModule({ imports, providers: [provider] })
    .setLogger(logger)
    .compile();
  closing.push(() => app.close());
  return await app.init();
}

describe('the boot of an app with transactional handlers', () => {
  it('fails without a DataSource, and names the handler and the fix', async () => {
    await expect(boot({ connection: database.url })).rejects.toMatchObject({
      code: 'TRANSACTIONAL_NEEDS_DATA_SOURCE',
      message: expect.stringMatching(/Writes\.write: .* option dataSource/),
    });
  });

  it.each([{ poolSize: 2 }, { extra: { max: 2 } }])('fails with a pool of two (%j)', async (options) => {
    await expect(boot({ dataSource: await sourceOf(options) })).rejects.toMatchObject({
      code: 'TRANSACTIONAL_POOL_TOO_SMALL',
      message: expect.stringMatching(/poolSize is 2, which is too small for Writes\.write.*at least 3/),
    });
  });

  it.each([
    [{}, 8, 10],
    [{ poolSize: 3 }, 1, 3],
    [{ poolSize: 3, extra: { max: 20 } }, 18, 20],
  ])('logs how many of them can run at once (%j)', async (options, atOnce, size) => {
    lines.length = 0;
    await boot({ dataSource: await sourceOf(options) });
    expect(lines.join('\n')).toContain(
      `At most ${atOnce} transactional ${atOnce === 1 ? 'handler' : 'handlers'} can run at once, because the DataSource has ${size} connections.`,
    );
  });
});
