import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { ConsoleLogger, Logger, type Type } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { afterAll, beforeAll, describe, expect, it, jest } from '@jest/globals';
import { type JobHandle, JobScheduler, RecurringScheduler } from 'nestjs-ratchet';
import { createTestDatabase, type TestDatabase } from '../support/database.js';
import { until } from '../support/until.js';
import { patternOf, tidy } from '../unit/docs/shown-output.js';
import { snippetsOf, writeSnippets } from '../unit/docs/markdown.js';

interface QuickStart {
  AppModule: Type;
  OrderService: Type<{ place(order: object): Promise<JobHandle> }>;
}

describe('the quick start of README', () => {
  const files = writeSnippets(snippetsOf('README.md', 'ts'), 'quick-start');
  let database: TestDatabase;
  let code: QuickStart;

  const load = async (file: string): Promise<object> => {
    const path = files.find(({ fileName }) => fileName === file)?.path ?? join('missing', file);
    return (await import(pathToFileURL(path).href)) as object;
  };

  beforeAll(async () => {
    database = await createTestDatabase();
    const before = process.env['DATABASE_URL'];
    process.env['DATABASE_URL'] = database.url;
    try {
      code = Object.assign({}, await load('app.module.ts'), await load('order.service.ts')) as QuickStart;
    } finally {
      if (before === undefined) delete process.env['DATABASE_URL'];
      else process.env['DATABASE_URL'] = before;
    }
  });

  afterAll(() => database.drop());

  it('logs the line that the README shows when main.ts runs', async () => {
    const lines: string[] = [];
    const logger = new ConsoleLogger({ logLevels: ['error', 'fatal'] });
    logger.log = (message: unknown, ...rest: unknown[]) =>
      void lines.push(`LOG [${String(rest.at(-1))}] ${String(message)}`);
    Logger.overrideLogger(logger);
    // main.ts leaves its app running, so the test needs the app in order to close it.
    const create = jest.spyOn(NestFactory, 'createApplicationContext');
    await load('main.ts');
    const app = await (create.mock.results[0]!.value as ReturnType<
      typeof NestFactory.createApplicationContext
    >);
    try {
      const line = await until(() => lines.find((each) => each.includes('[RatchetJob invoice.send')));
      expect(tidy(line)).toMatch(patternOf(snippetsOf('README.md', 'text')[0]!.code));
    } finally {
      create.mockRestore();
      await app.close();
    }
  });

  it('sends the invoice of a placed order, once', async () => {
    const app = await NestFactory.createApplicationContext(code.AppModule, {
      logger: ['error', 'fatal'],
      abortOnError: false,
    });
    try {
      const orders = app.get(code.OrderService);
      const order = { id: '4712', customer: 'Ana' };
      const job = await orders.place(order);
      await job.result();
      const { id } = job;
      expect(await orders.place(order)).toMatchObject({ id, created: false });
      expect(await app.get(RecurringScheduler).get('daily-digest')).toMatchObject({
        timeZone: 'Europe/Lisbon',
      });
      expect(await app.get(JobScheduler).get(id)).toMatchObject({ status: 'succeeded', executions: 1 });
    } finally {
      await app.close();
    }
  });
});
