/**
 * Moves an app from BullMQ with the code of docs/migration.md, and compares its effects with a run that stays on BullMQ.
 * Delays and rate windows last for hours, and the tests promote the delayed jobs, so the speed of the machine does not matter.
 */
import { randomUUID } from 'node:crypto';
import { afterEach, expect, it } from '@jest/globals';
import { FlowProducer, type JobsOptions, Queue, Worker } from 'bullmq';
import { Redis } from 'ioredis';
import { JobScheduler, RatchetBuckets, RecurringScheduler } from 'nestjs-ratchet';
import { admin } from '../../support/database.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { until } from '../../support/until.js';
import { redisServer } from '../servers/server.js';
import { type Fault, loadPage, type Order } from './page.js';
import { bootOnBullMq, bootOnRatchet, itemsOf, MAILS_PER_HOUR, Ship, Shop } from './shop.js';

const HOUR_MS = 3_600_000;
const TIMEOUT_MS = 120_000;
/** The app charges these orders after the move. BullMQ already knows the ids of all but the last two. */
const LATER_CHARGES = ['done', 'declined-failed', 'declined-retrying', 'waiting', 'new', 'declined-new'];

const server = redisServer();
const opened: { close(): unknown }[] = [];

afterEach(async () => {
  for (const each of opened.splice(0).reverse()) await each.close();
});

it(
  'an app that moves as the page says has the same effects as an app that stays on BullMQ',
  async () => {
    const stayed = await stay(1200);
    expect(stayed).toMatchObject({
      mail: MAILS_PER_HOUR,
      'ship 1200': 1,
      'charge done': 1,
      'charge declined-retrying': 3,
      'refund declined-later': 1,
      'refund active': 1,
      'refund delayed': 1,
    });
    expect(await move(1200)).toEqual(stayed);
  },
  TIMEOUT_MS,
);

it(
  'control: one page of results, a limit for each name, a short key and default retries each change an effect',
  async () => {
    const effects = await move(101, [
      ['of labels)', 'of (await labels.page()).items)'],
      ['limits: [Mail]', "rateLimit: { max: 100, duration: '1h' }"],
      ["`, expiresIn: '365d'", "`, expiresIn: '1m'"],
      [', maxRetries: 0', ''],
    ]);
    await until(() => effects['mail'] === 120);
    expect(effects).toMatchObject({ 'ship 100': 1, 'charge new': 2, 'refund declined-later': 13 });
  },
  TIMEOUT_MS,
);

it(
  'control: old job ids as keys collide between queues',
  async () => {
    await expect(move(1, [[/const key = .*/g, 'const key = job.id;']])).rejects.toThrow(
      'IDEMPOTENCY_KEY_HELD',
    );
  },
  TIMEOUT_MS,
);

it('the script copies nothing while a worker, a job scheduler, a flow or an unknown job name is left', async () => {
  const old = openQueues();
  const { copy, scheduler } = await openScript(old);
  await old.mail.add('invoice', { orderId: 'first' });

  const worker = closing(new Worker('labels', null, old.options));
  await until(() => old.labels.getWorkersCount());
  await expect(copy()).rejects.toThrow('Stop the workers of labels');

  const flow = await old.ship(1);
  await expect(copy()).rejects.toThrow('Let the flows of orders finish');
  // A parent whose children have ended is in the same list as any other waiting job.
  await (await worker.getNextJob('token')).moveToCompleted('label', 'token', false);
  expect(await flow.job.getState()).toBe('waiting');
  await expect(copy()).rejects.toThrow('Let the flows of orders finish');
  await flow.job.remove();

  await old.orders.add('unknown', { orderId: 'second' });
  await expect(copy()).rejects.toThrow('Add orders:unknown');
  await old.schedule();
  await expect(copy()).rejects.toThrow('Remove the job schedulers of orders');

  expect((await scheduler.find({})).jobs).toEqual([]);
  expect(await old.mail.isPaused()).toBe(false);
});

it('the script continues after an invalid payload, lists that job, and skips the ended jobs of a scheduler', async () => {
  const old = openQueues();
  const { copy, scheduler } = await openScript(old);
  await old.labels.upsertJobScheduler('tick', { pattern: farCron() });
  await old.labels.promoteJobs();
  const worker = new Worker('labels', null, old.options);
  await (await worker.getNextJob('token')).moveToCompleted('done', 'token', false);
  await worker.close();
  await old.labels.removeJobScheduler('tick');
  await until(async () => !(await old.labels.getWorkersCount()));
  const invalid = await old.refund('x'.repeat(2_000_000));
  await old.refund('valid');

  await expect(copy()).rejects.toThrow(`orders:${invalid.id}: `);
  expect(await scheduler.count({})).toBe(1);
  await invalid.updateData({ orderId: 'fixed' });
  await copy();
  expect(await scheduler.count({})).toBe(2);
});

async function stay(labelCount: number): Promise<Shop['effects']> {
  const old = await runUntilTheMove();
  const { shop, orders } = old;
  await old.refund('deduplicated', { deduplication: { id: 'once' } });
  await old.refund('removed', { jobId: 'removed', removeOnComplete: true });
  await old.refund('declined-later');
  for (const orderId of [...LATER_CHARGES, ...LATER_CHARGES]) await old.charge(orderId);
  await old.ship(labelCount);
  // The job scheduler gets exactly one run.
  await orders.promoteJobs();
  await orders.removeJobScheduler('report');
  await orders.resume();

  closing(await bootOnBullMq(shop, old.options));
  await until(async () => {
    await orders.promoteJobs();
    return !(await orders.getJobCountByTypes(
      'active',
      'waiting',
      'prioritized',
      'delayed',
      'waiting-children',
    ));
  }, TIMEOUT_MS);
  await until(() => shop.effects['mail']! >= MAILS_PER_HOUR);
  return shop.effects;
}

async function move(labelCount: number, faults: Fault[] = []): Promise<Shop['effects']> {
  const old = await runUntilTheMove();
  const { app, copy, database, page, scheduler } = await openScript(old, faults);
  const recurring = app.get(RecurringScheduler);
  await app.get(RatchetBuckets).pauseLane('orders');
  await old.orders.removeJobScheduler('report');
  await recurring.create({
    id: 'report',
    expression: farCron(),
    job: page.Refund,
    payload: { orderId: 'scheduled' },
  });

  // The first run fails at the worst moment: it has enqueued a job that must never run, and has not canceled it.
  const enqueueNamed = scheduler.enqueueNamed.bind(scheduler);
  const killed = new Error('killed');
  const ending = await copy({ enqueueNamed, cancel: (): Promise<never> => Promise.reject(killed) }).catch(
    (error: unknown) => error,
  );
  await copy();
  expect(ending).toMatchObject({ message: expect.stringContaining('orders:charge-done: Error: killed') });
  await expectSameDueTimes(old, scheduler);

  await scheduler.enqueue(
    page.Refund,
    { orderId: 'deduplicated' },
    { businessKey: 'orders:once', onConflict: 'return' },
  );
  await scheduler.enqueue(
    page.Refund,
    { orderId: 'removed' },
    { businessKey: 'orders:removed', onConflict: 'return' },
  );
  await scheduler.enqueue(page.Refund, { orderId: 'declined-later' });
  for (const orderId of LATER_CHARGES) await page.charge(scheduler, orderId);
  const ageKeys = `update ratchet.idempotency_key set expires_at = expires_at - interval '30 days'`;
  await admin((client) => client.query(ageKeys), database.name);
  for (const orderId of LATER_CHARGES) await page.charge(scheduler, orderId);
  await scheduler.enqueue(Ship, { count: labelCount });
  await recurring.trigger('report');
  await scheduler.reschedule({ lane: 'orders' }, { delay: 0 });
  await app.get(RatchetBuckets).resumeLane('orders');

  closing(await bootOnRatchet(old.shop, page, { connection: database.url, worker: true }));
  const liveJobs = async (lane: string) =>
    (await scheduler.find({ lane, status: ['pending', 'waiting', 'running'] })).jobs;
  const hasSettled = async () =>
    (await liveJobs('orders')).length === 0 &&
    old.shop.effects['mail']! >= MAILS_PER_HOUR &&
    (await liveJobs('mail')).every(({ status }) => status === 'waiting');
  await until(hasSettled, TIMEOUT_MS);
  if (faults.length === 0) {
    // A further run must not bring back the jobs that have ended, and the limit must have kept the other mails.
    await copy();
    await until(hasSettled);
    expect(await liveJobs('mail')).toHaveLength(20);
  }
  return old.shop.effects;
}

/** Runs the app on BullMQ, stops its workers, and leaves jobs in every state. */
async function runUntilTheMove(): Promise<Queues> {
  const old = openQueues();
  const { mail, orders } = old;
  await old.charge('done');
  await old.charge('declined-failed', { attempts: 1 });
  await old.charge('declined-retrying');
  await old.refund('declined-early');
  await old.ship(2);
  const app = await bootOnBullMq(old.shop, old.options);
  // BullMQ puts a parent at the front of its queue, so the shipment can overtake the older jobs.
  const { effects } = old.shop;
  await until(() => effects['ship 2'] && effects['refund declined-early']).finally(() => app.close());

  const active = await old.refund('active');
  const crashed = new Worker('orders', null, { ...old.options, lockDuration: 1 });
  await crashed.getNextJob('token');
  await crashed.close(true);
  expect(await active.getState()).toBe('active');

  await orders.pause();
  await old.charge('waiting');
  await old.refund('declined-waiting');
  await old.refund('prioritized', { priority: 5 });
  await old.refund('deduplicated', { deduplication: { id: 'once' } });
  await old.refund('removed', { jobId: 'removed', removeOnComplete: true });
  await old.refund('delayed', { delay: HOUR_MS });
  const postponed = await old.refund('postponed', { delay: 2 * HOUR_MS, timestamp: Date.now() - HOUR_MS });
  await postponed.changeDelay(3 * HOUR_MS);
  await old.schedule();
  // These mails fill more than one page of the script, and have the same ids as the orders.
  await mail.addBulk(
    itemsOf(MAILS_PER_HOUR + 20).map((data, n) => ({ name: n % 2 ? 'invoice' : 'remind', data })),
  );
  for (const queue of [mail, orders, old.labels]) await until(async () => !(await queue.getWorkersCount()));
  return old;
}

/** Reads BullMQ's due times from its events, which the script does not use. */
async function expectSameDueTimes({ orders, redis }: Queues, scheduler: JobScheduler): Promise<void> {
  const dueMsById = new Map<string | undefined, number>();
  for (const [, [, event, , id, , dueMs]] of await redis.xrange(orders.toKey('events'), '-', '+')) {
    if (event === 'delayed') dueMsById.set(id, Number(dueMs));
  }
  const delayed = await orders.getDelayed();
  expect(delayed).toHaveLength(3);
  const { jobs } = await scheduler.find({ lane: 'orders' });
  expect(jobs.map(({ scheduledAt }) => scheduledAt.getTime())).toEqual(
    expect.arrayContaining(delayed.map(({ id }) => dueMsById.get(id))),
  );
}

type Queues = ReturnType<typeof openQueues>;

/** Opens empty queues, and returns them with the callers of the old app. */
function openQueues() {
  const options = { connection: { host: '127.0.0.1', port: server.port }, prefix: randomUUID() };
  const redis = new Redis(options.connection);
  closing({ close: () => redis.quit() });
  const open = (name: string) => closing(new Queue<Order>(name, options));
  const orders = open('orders');
  const flows = closing(new FlowProducer(options));
  return {
    shop: new Shop(),
    options,
    redis,
    orders,
    mail: open('mail'),
    labels: open('labels'),
    charge: (orderId: string, more?: JobsOptions) =>
      orders.add(
        'charge',
        { orderId },
        { jobId: `charge-${orderId}`, attempts: 3, backoff: HOUR_MS, ...more },
      ),
    refund: (orderId: string, more?: JobsOptions) => orders.add('refund', { orderId }, more),
    schedule: () =>
      orders.upsertJobScheduler(
        'report',
        { pattern: farCron() },
        { name: 'refund', data: { orderId: 'scheduled' } },
      ),
    ship: (count: number) =>
      flows.add({
        name: 'ship',
        queueName: 'orders',
        children: itemsOf(count).map((data) => ({ name: 'label', queueName: 'labels', data })),
      }),
  };
}

async function openScript({ shop, mail, orders, labels, redis }: Queues, faults: Fault[] = []) {
  const page = await loadPage(faults);
  const database = await createMigratedDatabase();
  closing({ close: () => database.drop() });
  const app = closing(await bootOnRatchet(shop, page, { connection: database.url, worker: false }));
  const scheduler = app.get(JobScheduler);
  const names = {
    'mail:invoice': page.SendInvoice.name,
    'mail:remind': page.Remind.name,
    'orders:charge': page.Charge.name,
    'orders:refund': page.Refund.name,
  };
  const copy = (target: Parameters<typeof page.copyJobs>[3] = scheduler) =>
    page.copyJobs([mail, orders, labels], names, redis, target);
  return { app, copy, database, page, scheduler };
}

/** Returns an expression that is next due in about half a year. */
function farCron(): string {
  return `0 0 1 ${((new Date().getMonth() + 6) % 12) + 1} *`;
}

function closing<T extends { close(): unknown }>(resource: T): T {
  opened.push(resource);
  return resource;
}
