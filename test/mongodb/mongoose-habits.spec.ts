/** Checks what a developer meets who comes from Mongoose or Agenda: the usual mistakes, and the manual's way over. */
import { pathToFileURL } from 'node:url';
import { afterEach, describe, expect, it } from '@jest/globals';
import mongoose, { type Connection } from 'mongoose';
import { defineJob, type JobDefinition, type JobScheduler } from 'nestjs-ratchet';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import { z } from 'zod';
import { cli } from '../support/terminal.js';
import { snippetsOf, writeSnippets } from '../unit/docs/markdown.js';
import { HandlerApps } from '../support/handler-app.js';
import { type MongoTestDatabase } from '../support/mongodb/database.js';

const apps = new HandlerApps();
const connections: Connection[] = [];
afterEach(async () => {
  for (const connection of connections.splice(0)) await connection.close();
});

const Echo = defineJob<unknown>('echo');

async function boot(handlers?: Parameters<HandlerApps['boot']>[0]) {
  const { url } = (apps.testStore as unknown as { database: MongoTestDatabase }).database;
  const connection = await mongoose.createConnection(url).asPromise();
  connections.push(connection);
  const store = mongoStore({ client: connection });
  const { scheduler } = await apps.boot(handlers ?? {}, { store, ...(!handlers && { worker: false }) });
  const Order = connection.model('Order', new mongoose.Schema({ sku: { type: String, required: true } }));
  return { connection, scheduler, Order };
}

describe('the habits of Mongoose', () => {
  it('get errors that name the fix', async () => {
    const { scheduler, Order } = await boot();
    const order = new Order({ sku: 'a' });
    const messageOf = (payload: unknown, options?: object): Promise<unknown> =>
      scheduler.enqueue(Echo, payload, options).catch((error: unknown) => (error as Error).message);
    expect(await messageOf({ id: order._id })).toContain('Pass id.toString()');
    expect(await messageOf(order)).toContain('Pass document.id');
    expect(await messageOf(0, { idempotencyKey: order._id })).toContain('pass id.toString()');
    expect(await messageOf(0, { session: {} })).toContain('pass transaction: session');
    expect(await messageOf(0, { transaction: order.$session() })).toMatchObject({ created: true });
  });

  it('include a step that returns a document, whose fields keep their types', async () => {
    const { scheduler, Order } = await boot({
      echo: [
        Echo,
        async (_, ctx): Promise<string[]> => {
          const order = await ctx.step('create', () => Order.create({ sku: 'a' }));
          return [order.sku, typeof (order._id satisfies string)];
        },
      ],
    });
    expect(await (await scheduler.enqueue(Echo, 0)).result()).toEqual(['a', 'string']);
  });
});

describe('a MongoDB URL without a database', () => {
  it.each([
    'mongodb://127.0.0.1:1',
    'mongodb://ann:s3cret@127.0.0.1:1/?w=1',
    'mongodb://127.0.0.1:1?tlsCAFile=/ca',
  ])('is rejected as %s, unless the option database or a client names the database', async (url) => {
    expect(() => mongoStore({ url })).toThrow('url names no database');
    expect(() => mongoStore({ url, database: 'shop' })).not.toThrow();
    expect(() => mongoStore({ url, client: mongoose.connection })).not.toThrow();
    expect(await cli(url, 'status')).toMatchObject({
      code: 2,
      err: expect.stringContaining('must name the database'),
    });
  });

  it.each([undefined, '127.0.0.1:1/shop'])('is offered by the command line if the URL is %s', async (url) => {
    expect(await cli(url, 'status')).toMatchObject({
      code: 2,
      err: expect.stringContaining('mongodb://host/database'),
    });
  });
});

describe("the manual's moveFromAgenda", () => {
  type Move = (
    connection: Connection,
    scheduler: JobScheduler,
    name: string,
    job: JobDefinition,
    keyOf?: (payload: { to: string }) => string,
  ) => Promise<unknown[]>;

  it('keeps the time, the priority and the key, and goes on after a job that it cannot move', async () => {
    const files = writeSnippets(snippetsOf('docs/migration.md', 'ts'), 'mongodb');
    const path = files.find(({ fileName }) => fileName === 'move-from-agenda.ts')?.path ?? 'missing';
    const { moveFromAgenda } = (await import(pathToFileURL(path).href)) as { moveFromAgenda: Move };
    const { connection, scheduler } = await boot();
    const nextRunAt = new Date(Date.now() + 86_400_000);
    const old = connection.collection('agendaJobs');
    await old.insertMany([
      { name: 'mail', data: { to: 42 }, priority: 0, nextRunAt },
      { name: 'mail', data: { to: 'ann' }, priority: 20, nextRunAt },
      { name: 'sweep', data: null, priority: 0, nextRunAt },
    ]);
    const Mail = defineJob('mail', { schema: z.object({ to: z.string() }) });
    const Sweep = defineJob('sweep', { schema: z.void() });
    const left = await moveFromAgenda(connection, scheduler, 'mail', Mail, ({ to }) => `mail ${to}`);
    expect(left).toMatchObject([{ error: { code: 'PAYLOAD_INVALID' } }]);
    expect(await moveFromAgenda(connection, scheduler, 'sweep', Sweep)).toEqual([]);
    expect((await scheduler.find({ name: Mail })).jobs).toMatchObject([
      { priority: 'critical', businessKey: 'mail ann', scheduledAt: nextRunAt },
    ]);
    expect([await scheduler.count({}), await old.distinct('data.to')]).toEqual([2, [42]]);
  });
});
