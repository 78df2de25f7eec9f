import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { type Type } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { type JobHandle, JobScheduler, RecurringScheduler } from 'nestjs-ratchet';
import { createTestDatabase, type TestDatabase } from '../support/database.js';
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

  it('sends the invoice of a placed order, once', async () => {
    const app = await NestFactory.createApplicationContext(code.AppModule, {
      logger: ['error', 'fatal'],
      abortOnError: false,
    });
    try {
      const orders = app.get(code.OrderService);
      const order = { id: '4711', customer: 'Ana' };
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
