import { describe, expect, it } from '@jest/globals';
import { z } from 'zod';
import { defineJob } from '../../../lib/jobs/definition/define-job.js';
import { type JobDefinition } from '../../../lib/jobs/definition/job-definition.js';
import { type Canceled, type JobView, type Redriven } from '../../../lib/store/jobs/job-control.js';
import { listScheduler } from './support.js';

const SendInvoice = defineJob<{ orderId: string }>('invoice.send', {
  lane: 'mail',
  priority: 'high',
  maxRetries: 5,
  backoff: { delay: '10s' },
  timeout: '2m',
  version: 3,
});
const Tick = defineJob('tick');
/** An object that cannot be read to the end. */
const trap = (key: string): object =>
  Object.defineProperty({}, key, {
    enumerable: true,
    get: () => {
      throw new Error('trap');
    },
  });
const ID = '0199f1f0-0000-7000-8000-000000000000';
const matching = (message: string | RegExp): unknown =>
  typeof message === 'string' ? expect.stringContaining(message) : expect.stringMatching(message);

describe('JobScheduler.enqueue', () => {
  it('stores lane, priority and version of the definition, but not its retries, backoff and timeout', async () => {
    const { scheduler, jobs } = listScheduler();
    const handle = await scheduler.enqueue(SendInvoice, { orderId: 'o-1' });
    expect(handle).toEqual({ id: jobs[0]?.id, created: true });
    expect(jobs).toEqual([
      {
        id: expect.stringMatching(/^[0-9a-f-]{14}7/),
        calledAtMs: expect.any(Number),
        name: 'invoice.send',
        version: 3,
        lane: 'mail',
        priority: 3,
        payload: '{"orderId":"o-1"}',
        delayMs: 0,
        tags: [],
      },
    ]);
  });

  it('stores the given options with the job', async () => {
    const { scheduler, jobs } = listScheduler();
    await scheduler.enqueue(
      SendInvoice,
      { orderId: 'o-1' },
      {
        priority: 'lowest',
        lane: 'bulk',
        delay: '5m',
        tags: ['a', 'b', 'a'],
        maxRetries: 0,
        backoff: { type: 'fixed', delay: '1m' },
        timeout: '30s',
        metadata: { tenant: 7 },
        businessKey: 'invoice:o-1',
        onConflict: 'return',
        idempotencyKey: { key: 'req-1', expiresIn: '1h' },
      },
    );
    expect(jobs[0]).toMatchObject({
      priority: 0,
      lane: 'bulk',
      delayMs: 300_000,
      tags: ['a', 'b'],
      maxRetries: 0,
      backoff: { type: 'fixed', delayMs: 60_000 },
      timeoutMs: 30_000,
      metadata: '{"tenant":7}',
      businessKey: 'invoice:o-1',
      onConflict: 'return',
      idempotencyKey: { key: 'req-1', expiresInMs: 3_600_000 },
    });
  });

  it('accepts runAt, and uses the expiry of the module for a plain idempotency key', async () => {
    const { scheduler, jobs } = listScheduler({ maker: { idempotencyExpiryMs: 5_000 } });
    const runAt = new Date('2026-12-24T18:00:00Z');
    await scheduler.enqueue(Tick, undefined, { runAt, idempotencyKey: 'k' });
    expect(jobs[0]).toMatchObject({ runAt, delayMs: 0, idempotencyKey: { key: 'k', expiresInMs: 5_000 } });
  });

  it('creates ids in call order, even when a schema is slow', async () => {
    let release = (): void => undefined;
    const gate = new Promise<void>((resolve) => (release = resolve));
    const Slow = defineJob('slow', { schema: z.string().refine(async () => (await gate, true)) });
    const { scheduler } = listScheduler();
    const slow = scheduler.enqueue(Slow, 'x');
    const quick = await scheduler.enqueue(Tick);
    release();
    expect((await slow).id < quick.id).toBe(true);
  });

  it.each<[string, unknown, string | RegExp]>([
    ['an unknown key', { prioritty: 'high' }, 'prioritty is not a known key. Did you mean priority?'],
    [
      'an unknown priority',
      { priority: 'urgent' },
      `priority must be 'lowest', 'low', 'normal', 'high' or 'critical', but it is the string "urgent"`,
    ],
    ['an empty lane', { lane: '' }, /lane must be .*, but it is an empty string/],
    [
      'a delay with an unknown unit',
      { delay: '5 months' },
      /delay must be .*milliseconds, or a string.*, but it is the string "5 months"/,
    ],
    ['a negative delay', { delay: -1 }, /delay must be .*, but it is the number -1/],
    ['delay together with runAt', { delay: 1, runAt: new Date() }, 'runAt cannot be combined with delay'],
    ['an invalid date', { runAt: new Date('x') }, /runAt must be a valid Date.*, but it is Invalid Date/],
    [
      'a string as runAt',
      { runAt: '2026-12-24' },
      /runAt must be a valid Date.*, but it is the string "2026-12-24"/,
    ],
    ['a runAt in the far future', { runAt: new Date(8.64e15) }, '100 years from now'],
    ['tags that are not an array', { tags: 'a' }, /tags must be .*, but it is the string "a"/],
    ['too many tags', { tags: Array.from({ length: 21 }, String) }, 'at most 20'],
    ['a tag that is not a string', { tags: ['a', 7] }, /tags\[1\] must be .*, but it is the number 7/],
    ['a hole in tags', { tags: [undefined] }, /tags\[0\] must be .*, but it is null/],
    ['a fractional maxRetries', { maxRetries: 1.5 }, /maxRetries must be .*, but it is the number 1\.5/],
    [
      'an invalid backoff delay',
      { backoff: { delay: 'soon' } },
      /backoff\.delay must be .*, but it is the string "soon"/,
    ],
    ['a timeout of 0', { timeout: 0 }, 'timeout must be longer than 0 ms, but it is the number 0'],
    ['metadata that is not JSON', { metadata: { at: new Date(0) } }, 'metadata must be JSON'],
    [
      'metadata["ratchet:schedule"]',
      { metadata: { tenant: 7, 'ratchet:schedule': 'digest' } },
      'reserved for the jobs of recurring schedules',
    ],
    [
      'a business key that is too long',
      { businessKey: 'x'.repeat(201) },
      /businessKey must be .*, but it is the string "xxx/,
    ],
    ['NUL in a key', { businessKey: 'a\0b' }, 'without NUL'],
    ['an unpaired surrogate in a key', { idempotencyKey: '\ud800' }, 'idempotencyKey must be '],
    [
      'an empty object as idempotency key',
      { idempotencyKey: {} },
      'idempotencyKey must be a string or an object { key, expiresIn }, but it is {}',
    ],
    [
      'an invalid expiresIn',
      { idempotencyKey: { key: 'k', expiresIn: '1y' } },
      /idempotencyKey\.expiresIn must be .*, but it is the string "1y"/,
    ],
    ['a misspelt expiresIn', { idempotencyKey: { key: 'k', expires: '1h' } }, 'Did you mean expiresIn?'],
    [
      'an unknown onConflict',
      { businessKey: 'k', onConflict: 'ignore' },
      "must be 'reject', 'return', 'replace' or 'interrupt'",
    ],
    ['onConflict without businessKey', { onConflict: 'return' }, 'onConflict "return" needs a businessKey'],
    ['a string as options', 'high', /options must be .*, but it is the string "high"/],
    ['null as options', null, /options must be an object.*, but it is null/],
    ['a getter that throws', trap('lane'), 'options cannot be read, because reading it threw an error: trap'],
    ['a transaction getter that throws', trap('transaction'), 'transaction cannot be read'],
    [
      'a proxy that throws',
      new Proxy(
        {},
        {
          ownKeys: () => [],
          get: () => {
            throw new Error('trap');
          },
        },
      ),
      'threw an error: trap',
    ],
    ['a nested getter that throws', { backoff: trap('delay') }, 'options cannot be read'],
  ])('rejects %s with an error that names the job and the problem', async (_, options, message) => {
    const { scheduler, jobs } = listScheduler();
    const refused = scheduler.enqueue(SendInvoice, { orderId: 'o-1' }, options as never);
    await expect(refused).rejects.toMatchObject({
      code: 'INVALID_ENQUEUE_OPTION',
      message: matching(message),
    });
    await expect(refused).rejects.toThrow('"invoice.send"');
    expect(jobs).toEqual([]);
  });

  it('treats undefined options as not given', async () => {
    const { scheduler, jobs } = listScheduler();
    await scheduler.enqueue(
      SendInvoice,
      { orderId: 'o-1' },
      { priority: undefined, delay: undefined, maxRetries: undefined },
    );
    expect(jobs[0]).toMatchObject({ priority: 3, delayMs: 0 });
    expect(jobs[0]).not.toHaveProperty('maxRetries');
  });

  it('rejects an argument that is not a definition, and suggests enqueueNamed()', async () => {
    const { scheduler } = listScheduler();
    for (const wrong of ['invoice.send', undefined, class Invoice {}]) {
      await expect(scheduler.enqueue(wrong as never, {})).rejects.toMatchObject({
        code: 'INVALID_ENQUEUE_OPTION',
        message: expect.stringContaining('enqueueNamed()'),
      });
    }
  });

  it('rejects an invalid payload before anything is sent', async () => {
    const { scheduler, jobs } = listScheduler();
    await expect(scheduler.enqueue(SendInvoice, { orderId: 'a\0b' })).rejects.toMatchObject({
      code: 'PAYLOAD_NOT_JSON',
    });
    expect(jobs).toEqual([]);
  });

  it('passes the transaction separately from the job', async () => {
    const { scheduler, transactions, jobs } = listScheduler();
    const transaction = {} as never;
    await scheduler.enqueue(Tick, undefined, { transaction });
    expect(transactions[0]).toBe(transaction);
    expect(jobs[0]).not.toHaveProperty('transaction');
  });

  it('returns created: false for a repeat, and throws BUSINESS_KEY_HELD for a held key', async () => {
    await expect(
      listScheduler({ answer: () => ({ outcome: 'existing', id: ID }) }).scheduler.enqueue(Tick),
    ).resolves.toEqual({ id: ID, created: false });

    const held = listScheduler({ answer: () => ({ outcome: 'held', holder: ID, running: true }) }).scheduler;
    const options = { businessKey: 'k' };
    await expect(held.enqueue(Tick, undefined, options)).rejects.toMatchObject({
      code: 'BUSINESS_KEY_HELD',
      businessKey: 'k',
      holder: ID,
      running: false,
    });
    await expect(held.enqueue(Tick, undefined, { ...options, onConflict: 'replace' })).rejects.toMatchObject({
      running: true,
    });
  });
});

describe('JobScheduler.enqueueMany', () => {
  it('submits all jobs in one call with ordered ids, and item options override common options', async () => {
    const { scheduler, jobs, transactions } = listScheduler();
    const transaction = {} as never;
    const handles = await scheduler.enqueueMany(
      SendInvoice,
      [
        { payload: { orderId: '1' } },
        { payload: { orderId: '2' }, options: { priority: 'critical', businessKey: 'b' } },
        { payload: { orderId: '3' }, options: { runAt: new Date(2e12) } },
      ],
      { priority: 'low', delay: '1m', transaction },
    );
    expect(handles.map(({ id }) => id)).toEqual(jobs.map(({ id }) => id));
    expect([...handles.map(({ id }) => id)].sort()).toEqual(handles.map(({ id }) => id));
    expect(transactions).toEqual([transaction]);
    expect(jobs.map(({ priority, delayMs, runAt }) => [priority, delayMs, runAt?.getTime()])).toEqual([
      [1, 60_000, undefined],
      [4, 60_000, undefined],
      [1, 0, 2e12],
    ]);
    expect(jobs[1]?.businessKey).toBe('b');
  });

  it('sends nothing for no items', async () => {
    const { scheduler, transactions } = listScheduler();
    await expect(scheduler.enqueueMany(SendInvoice, [])).resolves.toEqual([]);
    expect(transactions).toEqual([]);
  });

  it.each<[string, unknown, unknown, string | RegExp]>([
    [
      'an invalid option of an item',
      [{ payload: { orderId: '1' } }, { payload: { orderId: '2' }, options: { delay: 'x' } }],
      {},
      /items\[1\]\.options\.delay must be .*, but it is the string "x"/,
    ],
    [
      'a transaction in an item',
      [{ payload: {}, options: { transaction: {} } }],
      {},
      'items[0].options.transaction',
    ],
    [
      'a bare payload as an item',
      ['a'],
      {},
      'items[0] must be an object { payload, options }, but it is a string',
    ],
    [
      'an option beside the payload',
      [{ payload: { orderId: '1' }, priority: 'high' }],
      {},
      'items[0].priority is not a known key. An item is { payload, options }. Put',
    ],
    [
      'null as the options of an item',
      [{ payload: { orderId: '1' }, options: null }],
      {},
      /items\[0\]\.options must be .*, but it is null/,
    ],
    [
      'invalid metadata of an item',
      [{ payload: {}, options: { metadata: 1n } }],
      {},
      /items\[0\]\.options\.metadata must be JSON, but it is the bigint 1n/,
    ],
    [
      'a getter that throws in an item',
      [trap('payload')],
      {},
      'items[0] cannot be read, because reading it threw',
    ],
    [
      'a getter that throws in the options of an item',
      [{ payload: {}, options: trap('lane') }],
      {},
      'items[0] cannot be read',
    ],
    [
      'a nested getter that throws in the options of an item',
      [{ payload: {}, options: { backoff: trap('delay') } }],
      {},
      'items[0].options cannot be read',
    ],
    ['a getter that throws in the common options', [], trap('transaction'), 'transaction cannot be read'],
    ['items that are not an array', { payload: {} }, {}, 'items must be an array'],
    [
      'an invalid common idempotency key',
      [],
      { idempotencyKey: 7 },
      /idempotencyKey must be .*, but it is the number 7/,
    ],
  ])('rejects %s, and sends nothing', async (_, items, options, message) => {
    const { scheduler, jobs } = listScheduler();
    const refused = scheduler.enqueueMany(SendInvoice, items as never, options as never);
    await expect(refused).rejects.toMatchObject({
      code: 'INVALID_ENQUEUE_OPTION',
      message: matching(message),
    });
    expect(jobs).toEqual([]);
  });
});

describe('JobScheduler.enqueueMany validation', () => {
  const Checked = defineJob('checked', { schema: z.object({ n: z.number() }) });
  const Any = defineJob<unknown>('any');

  it.each<[string, JobDefinition, unknown, unknown]>([
    ['not JSON', Any, { a: 1n }, { code: 'PAYLOAD_NOT_JSON', path: 'items[1].payload.a' }],
    ['invalid', Checked, { n: 'x' }, { code: 'PAYLOAD_INVALID', issues: [{ path: 'items[1].payload.n' }] }],
    [
      'too large',
      Any,
      'x'.repeat(200),
      { code: 'PAYLOAD_TOO_LARGE', message: expect.stringContaining('items[1].payload is') },
    ],
  ])('names the item whose payload is %s', async (_, definition, payload, error) => {
    const { scheduler, jobs } = listScheduler({ maker: { payloadBytes: 100 } });
    const refused = scheduler.enqueueMany(definition, [{ payload: { n: 1 } }, { payload }]);
    await expect(refused).rejects.toMatchObject(error as object);
    expect(jobs).toEqual([]);
  });

  it('names both items that have the same business key', async () => {
    const ids: string[] = [];
    const { scheduler } = listScheduler({
      answer: ({ id }) =>
        ids.push(id) < 3
          ? { outcome: 'created', id }
          : { outcome: 'held', holder: ids[1] ?? '', running: false },
    });
    const item = (businessKey: string) => ({ payload: 1, options: { businessKey } });
    await expect(scheduler.enqueueMany(Any, [item('a'), item('b'), item('b')])).rejects.toMatchObject({
      code: 'BUSINESS_KEY_HELD',
      businessKey: 'b',
      holder: undefined,
      items: [1, 2],
      message: expect.stringContaining('"b" is used by both items[1] and items[2] of the same call'),
    });
  });

  it('uses the items as they were at the call, even if the array changes later', async () => {
    const { scheduler, jobs } = listScheduler();
    const items = [{ payload: { n: 1 } }, { payload: { n: 2 } }];
    const handles = scheduler.enqueueMany(Checked, items);
    items.length = 0;
    expect(await handles).toHaveLength(2);
    expect(jobs).toHaveLength(2);
  });
});

describe('JobScheduler.enqueueNamed', () => {
  it('uses the default lane when this process has no definition of the job', async () => {
    const { scheduler, jobs } = listScheduler();
    await scheduler.enqueueNamed('report.build', { month: '2026-11' }, { version: 4 });
    expect(jobs[0]).toMatchObject({ name: 'report.build', version: 4, lane: 'default', priority: 2 });
  });

  it('uses the definition of this process when there is one', async () => {
    const handlers = {
      find: (name: string) => (name === 'invoice.send' ? ({ definition: SendInvoice } as never) : undefined),
    };
    const { scheduler, jobs } = listScheduler({ maker: { handlers } });
    await scheduler.enqueueNamed('invoice.send', { orderId: '1' });
    expect(jobs[0]).toMatchObject({ lane: 'mail', priority: 3, version: 3 });
  });

  it('rejects an invalid job name', async () => {
    const { scheduler } = listScheduler();
    for (const name of ['', undefined, 7, 'x#failed', 'x#recurring']) {
      await expect(scheduler.enqueueNamed(name as string)).rejects.toMatchObject({
        code: 'INVALID_ENQUEUE_OPTION',
        message: expect.stringContaining('enqueueNamed(): name '),
      });
    }
  });

  it.each<[string, unknown, string | RegExp]>([
    ['version 0', { version: 0 }, /"x": version must be .*, but it is the number 0/],
    ['a getter that throws', trap('version'), '"x": version cannot be read'],
    ['null as options', null, /options must be .*, but it is null/],
  ])('rejects %s', async (_, options, message) => {
    const { scheduler, jobs } = listScheduler();
    await expect(scheduler.enqueueNamed('x', 1, options as never)).rejects.toMatchObject({
      code: 'INVALID_ENQUEUE_OPTION',
      message: matching(message),
    });
    expect(jobs).toEqual([]);
  });
});

describe('JobScheduler queries and actions', () => {
  it.each([['42'], [''], ['junk'], [undefined], [null], [5], [`${ID}'; drop table job`]])(
    'every call rejects the id %j without querying the database',
    async (given) => {
      const { scheduler } = listScheduler();
      const id = given as string;
      const calls: Record<string, () => unknown> = {
        executions: () => scheduler.executions(id),
        handle: () => scheduler.handle(id),
      };
      if (typeof given === 'string') expect(await scheduler.get(id)).toBeUndefined();
      else calls['get'] = () => scheduler.get(id);
      // To these `null` is a filter, and none.
      if (given !== null) {
        calls['cancel'] = () => scheduler.cancel(id);
        calls['pause'] = () => scheduler.pause(id);
        calls['resume'] = () => scheduler.resume(id);
        calls['redrive'] = () => scheduler.redrive(id);
        calls['reschedule'] = () => scheduler.reschedule(id, { delay: 0 });
      }
      for (const [call, make] of Object.entries(calls)) {
        await expect((async () => await make())()).rejects.toMatchObject({
          code: 'INVALID_JOB_ID',
          call,
          message: expect.stringContaining(`INVALID_JOB_ID: ${call}: `),
        });
      }
    },
  );

  it('every call rejects a handle in place of an id', async () => {
    const { scheduler } = listScheduler();
    const handle = scheduler.handle(ID) as never;
    const refused = { code: 'INVALID_JOB_ID', message: expect.stringMatching(/handle\.id/) };
    await expect(scheduler.get(handle)).rejects.toMatchObject(refused);
    await expect(scheduler.executions(handle)).rejects.toMatchObject(refused);
    for (const call of ['cancel', 'pause', 'resume', 'redrive'] as const)
      await expect(scheduler[call](handle) as Promise<unknown>).rejects.toMatchObject(refused);
    await expect(scheduler.reschedule(handle, { delay: 0 })).rejects.toMatchObject(refused);
  });

  it('rejects a transaction for an action other than cancel, and for a filter that names no jobs', async () => {
    const { scheduler } = listScheduler();
    const refused = {
      code: 'INVALID_JOB_FILTER',
      message: expect.stringContaining('Only cancel can join a transaction'),
    };
    const options = { transaction: {} } as never;
    await expect(scheduler.pause(ID as never, options)).rejects.toMatchObject(refused);
    await expect(scheduler.cancel({ name: 'x' }, options)).rejects.toMatchObject(refused);
  });

  it('get returns the priority by its name', async () => {
    const { scheduler } = listScheduler({
      store: { get: (id) => Promise.resolve({ id, priority: 4, status: 'pending' } as JobView) },
    });
    await expect(scheduler.get(ID)).resolves.toMatchObject({
      id: ID,
      priority: 'critical',
      status: 'pending',
    });
  });

  it.each<[Canceled, boolean, number]>([
    [{ outcome: 'canceled', lane: 'default', name: 'tick' }, true, 0],
    [{ outcome: 'canceled_running', lane: 'default', name: 'tick', claimSeq: '7', node: 'n' }, true, 1],
    [{ outcome: 'ended', status: 'succeeded' }, false, 0],
    [{ outcome: 'not_found' }, false, 0],
  ])(
    'cancel returns whether it canceled the job, and signals only a running job: %j',
    async (canceled, answer, count) => {
      const { scheduler, signals } = listScheduler({
        store: { cancel: () => Promise.resolve(canceled), get: () => Promise.resolve(undefined) },
      });
      await expect(scheduler.cancel(ID)).resolves.toBe(answer);
      expect(signals).toEqual(
        count ? [{ kind: 'cancel', jobId: ID, claimSeq: '7', source: 'test-node' }] : [],
      );
    },
  );

  it('redrive sends a wakeup that makes workers scan behind their cursor', async () => {
    const { scheduler, wakeups } = listScheduler({
      store: { redrive: () => Promise.resolve({ outcome: 'redriven', lane: 'mail', priority: 3 }) },
    });
    await scheduler.redrive(ID);
    expect(wakeups).toEqual([{ lane: 'mail', priority: 3, behind: true, source: 'test-node' }]);
  });

  it.each<[Redriven, string]>([
    [{ outcome: 'not_failed', status: 'running' }, 'JOB_NOT_FAILED'],
    [{ outcome: 'held', holder: ID, businessKey: 'k' }, 'BUSINESS_KEY_HELD'],
    [{ outcome: 'not_found' }, 'JOB_NOT_FOUND'],
  ])('redrive throws and sends no wakeup when the store returns %j', async (redriven, code) => {
    const { scheduler, wakeups } = listScheduler({ store: { redrive: () => Promise.resolve(redriven) } });
    await expect(scheduler.redrive(ID)).rejects.toMatchObject({ code });
    expect(wakeups).toEqual([]);
  });

  it('redrive says how to free the business key when another job holds it', async () => {
    const holder = 'aaaaaaaa-0000-7000-8000-000000000000';
    const redrive = (): Promise<Redriven> => Promise.resolve({ outcome: 'held', holder, businessKey: 'k' });
    await expect(listScheduler({ store: { redrive } }).scheduler.redrive(ID)).rejects.toMatchObject({
      redriven: ID,
      message:
        `BUSINESS_KEY_HELD: businessKey "k" is held by job ${holder}, so job ${ID} stays in the dead letter. ` +
        `Call cancel('${holder}') or wait until that job has ended, and then redrive again.`,
    });
  });
});
