/** Puts a marked string into every kind of value, runs the app, and searches the database for the marks. */
// @heartbeat-thread: Some of these tests depend on heartbeats.
import { AsyncLocalStorage } from 'node:async_hooks';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { expect, it, jest } from '@jest/globals';
import { type INestApplicationContext, Injectable } from '@nestjs/common';
import {
  type ChunkItem,
  defineJob,
  defineSignal,
  Job,
  type JobContext,
  type JobFailedError,
  type JobHandle,
  JobScheduler,
  OnJobFailure,
  RatchetStatistics,
  Recurring,
  RecurringScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { featuresOf } from '../../../lib/jobs/rules/features.js';
import type { JobQueue } from '../../../lib/store/queue/job-queue.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { pollOption } from '../../support/poll.js';
import type { AppData } from '../../support/stores/store-entry.js';
import { describeWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { OtherProcess } from '../worker/other-process.js';
import { reveals } from './dump-search.js';

// prettier-ignore
const KINDS = [
  'small payload', 'large payload', 'enqueueMany', 'in a transaction', 'born claimed', 'debounced', 'debounced again',
  'delayed', 'child', 'metadata', 'context', 'result', 'large result', 'progress', 'kept log', 'error of a retry',
  'end of a long error', 'timed out', 'late error', 'crashed', 'failed', 'failed metadata', 'last error', 'redriven',
  'failure handler', 'step result', 'error of a step retry', 'step error', 'transactional step', 'compensated step',
  'compensation error', 'undo cause', 'cancel reason', 'early signal', 'awaited signal', 'signal in a transaction',
  'unclaimed signal', 'ctx.all', 'enqueueBatch', 'batch error', 'chunk', 'chunk result', 'chunk error',
  'transactional payload', 'transactional result', '@Recurring', 'schedule', 'schedule context', 'updated schedule',
  'schedule in a transaction', 'trigger', 'emitted', 'dropped value', 'emitted in a step', 'emitted in a transaction',
] as const;
type Kind = (typeof KINDS)[number];

const MARKS = new Map(KINDS.map((kind) => [kind, `mark${randomBytes(12).toString('hex')}`]));
const mark = (kind: Kind): string => MARKS.get(kind)!;
const PADDING = randomBytes(8_000).toString('hex');
const AT_ONCE = { maxRetries: 1, backoff: { type: 'fixed', delay: 1 } } as const;

const Echo = defineJob<unknown>('echo');
const Debounced = defineJob<string>('debounced', { debounce: { key: () => 'key', period: '1h' } });
const Busy = defineJob<object>('busy', { ...AT_ONCE, keepLogs: true });
const Slow = defineJob<string>('slow', { maxRetries: 0, timeout: 50 });
const Failing = defineJob<{ text: string; error?: string }>('failing', { maxRetries: 0 });
const Workflow = defineJob<object>('workflow');
const Undone = defineJob<object>('undone');
const Canceling = defineJob<object>('canceling');
const Chunked = defineJob<string>('chunked', { maxRetries: 0 });
const Transactional = defineJob<string>('transactional');
const Approved = defineSignal<string>('approved');

const tenant = new AsyncLocalStorage<string | undefined>();

@Injectable()
class Handlers {
  /** What handlers have received. No other reading may add to this list. */
  readonly received: unknown[] = [];

  @Job(Echo)
  echo(payload: unknown): unknown {
    this.received.push(payload, tenant.getStore());
    return payload;
  }

  @Job(Debounced)
  debounced(payload: string): void {
    this.received.push(payload);
  }

  @Job(Busy)
  async busy(_: object, ctx: JobContext): Promise<object> {
    this.received.push(ctx.metadata, tenant.getStore());
    ctx.logger.log(mark('kept log'));
    ctx.progress({ text: mark('progress') });
    ctx.emit(mark(ctx.failures === 0 ? 'dropped value' : 'emitted'));
    if (ctx.failures === 0)
      throw new Error(`${mark('error of a retry')} ${'x '.repeat(400)}${mark('end of a long error')}`);
    await ctx.enqueue(Echo, mark('child'));
    return { text: mark('result') };
  }

  @Job(Slow)
  async slow(payload: string, ctx: JobContext): Promise<void> {
    this.received.push(payload);
    if (!ctx.signal.aborted) await once(ctx.signal, 'abort');
    throw new Error(mark('late error'));
  }

  @Job(Failing)
  failing(payload: { text: string; error?: string }, ctx: JobContext): string {
    if (ctx.execution === 1) throw new Error(payload.error);
    this.received.push(payload);
    return mark('redriven');
  }

  @OnJobFailure(Failing)
  failed(payload: unknown, error: JobFailedError, ctx: JobContext): string {
    this.received.push(payload, error.message, ctx.payload);
    return mark('failure handler');
  }

  @Job(Workflow)
  async workflow(_: object, ctx: JobContext): Promise<void> {
    const retried = await ctx.step(
      'retried',
      ({ attempt, emit }) => {
        emit({ text: mark('emitted in a step') });
        if (attempt === 1) throw new Error(mark('error of a step retry'));
        return { text: mark('step result') };
      },
      AT_ONCE,
    );
    const caught = await ctx
      .step('caught', () => Promise.reject(new Error(mark('step error'))), { maxRetries: 0 })
      .catch((error: unknown) => (error as Error).message);
    const inTransaction = await ctx.step('atomic', () => mark('transactional step'), { transactional: true });
    const batch = await ctx.all('all', Echo, [mark('ctx.all')]);
    const signals = [];
    for (const key of ['early', 'awaited', 'transaction'])
      signals.push(await ctx.waitForSignal(key, Approved.for(key, { since: '1h' })));
    this.received.push(retried, caught, inTransaction, signals, await batch.page());
  }

  @Job(Undone)
  async undone(_: object, ctx: JobContext): Promise<void> {
    await ctx.step('book', () => mark('compensated step'), {
      maxRetries: 0,
      compensate: (booking) => {
        this.received.push(booking);
        throw new UnrecoverableError(mark('compensation error'));
      },
    });
    await ctx.sleep('replay', 1);
    throw new UnrecoverableError(mark('undo cause'));
  }

  @Job(Canceling)
  async canceling(_: object, ctx: JobContext): Promise<void> {
    await ctx.step('book', () => 1, { compensate: () => {} });
    ctx.cancel(mark('cancel reason'));
  }

  @Job(Chunked, { chunk: { size: 2, wait: '10s' } })
  chunked(items: ChunkItem<string>[]): string[] {
    this.received.push(items.map(({ payload }) => payload));
    items[0]?.fail(new Error(mark('chunk error')));
    return items.map(() => mark('chunk result'));
  }

  @Job(Transactional, { transactional: true })
  transactional(payload: string, ctx: JobContext): string {
    ctx.emit(mark('emitted in a transaction'));
    this.received.push(payload);
    return mark('transactional result');
  }

  @Recurring({ every: '1s' }, { id: 'annotated', payload: { text: mark('@Recurring') } })
  annotated(payload: { text: string }): void {
    this.received.push(payload);
  }
}

/** The kinds that a handler must receive. The app reads the other kinds through its schedulers. */
// prettier-ignore
const FOR_HANDLERS: readonly Kind[] = [
  'small payload', 'large payload', 'enqueueMany', 'in a transaction', 'born claimed', 'debounced again', 'delayed',
  'child', 'metadata', 'context', 'timed out', 'crashed', 'failed', 'failed metadata', 'last error', 'step result',
  'step error', 'transactional step', 'compensated step', 'early signal', 'awaited signal', 'signal in a transaction',
  'ctx.all', 'enqueueBatch', 'chunk', 'transactional payload', '@Recurring', 'schedule', 'schedule context',
  'updated schedule', 'schedule in a transaction', 'trigger',
];

const apps = new HandlerApps();

const kindsIn = (text: string): Kind[] => KINDS.filter((kind) => reveals(text, mark(kind)));
const ended = (jobs: readonly JobHandle[]) => Promise.allSettled(jobs.map((job) => job.result()));

async function boot(options: Options, { handlerTransactions }: AppData): Promise<INestApplicationContext> {
  const context = {
    capture: () => tenant.getStore(),
    run: <T>(saved: string | undefined, _: unknown, next: () => T): T => tenant.run(saved, next),
  };
  const quick = { heartbeat: { interval: '200ms', grace: '10s' }, poll: pollOption('50ms') } as const;
  const all = { ...quick, context, handlerTransactions, ...options };
  const app = await apps.create(apps.module({}, all, { providers: [Handlers] }));
  // The node binds this method when it starts, so the spy must come first.
  jest.spyOn(connectionOf(app).queue as Required<JobQueue>, 'insertClaimed');
  return await app.init();
}

async function enqueueJobs(app: INestApplicationContext): Promise<JobHandle[]> {
  const scheduler = app.get(JobScheduler);
  const inserts = jest.mocked(connectionOf(app).queue as Required<JobQueue>).insertClaimed;
  await until(async () => {
    await (await scheduler.enqueue(Echo, mark('born claimed'))).result();
    const answers = await Promise.all(inserts.mock.results.map(({ value }) => value as Promise<unknown[]>));
    return answers.flat().length > 0;
  });
  const failing = { text: mark('failed'), error: mark('last error') };
  return [
    await scheduler.enqueue(Echo, { text: mark('small payload') }),
    await scheduler.enqueue(Echo, [PADDING, mark('large payload'), mark('large result')]),
    ...(await scheduler.enqueueMany(Echo, [{ payload: mark('enqueueMany') }, { payload: 2 }])),
    ...(await scheduler.enqueueMany(Chunked, [{ payload: mark('chunk') }, { payload: mark('chunk') }])),
    await tenant.run(mark('context'), () =>
      scheduler.enqueue(Busy, {}, { metadata: { text: mark('metadata') } }),
    ),
    await scheduler.enqueue(Slow, mark('timed out')),
    await scheduler.enqueue(Failing, failing, { metadata: { text: mark('failed metadata') } }),
    await scheduler.enqueue(Undone, {}),
    await scheduler.enqueue(Canceling, {}),
    await scheduler.enqueue(Transactional, mark('transactional payload')),
  ];
}

async function runBatches(scheduler: JobScheduler): Promise<void> {
  const batches = [
    await scheduler.enqueueBatch(Echo, [mark('enqueueBatch')]),
    await scheduler.enqueueBatch(Failing, [{ text: '', error: mark('batch error') }]),
  ];
  await Promise.allSettled(batches.map((batch) => batch.result()));
}

async function writeInTransaction(app: INestApplicationContext, data: AppData): Promise<void> {
  const { handle: transaction, commit } = await data.begin();
  const scheduler = app.get(JobScheduler);
  await scheduler.enqueue(Echo, mark('in a transaction'), { transaction });
  await scheduler.signal(Approved, mark('signal in a transaction'), { key: 'transaction', transaction });
  const payload = mark('schedule in a transaction');
  await app
    .get(RecurringScheduler)
    .create({ id: 'atomic', expression: { every: '1s' }, job: Echo, payload }, { transaction });
  await commit();
}

/** Lets a node die while it runs a delayed job. No crash is allowed, so the job goes to the dead letter. */
async function crash(id: string): Promise<void> {
  const other = new OtherProcess(await apps.testStore.open());
  const { nodes } = other.connection;
  const features = featuresOf({ context: {}, encryption: true });
  const registration = { id: 'dying', host: 'test', pid: 1, version: '0', lanes: [], handlers: [], features };
  const node = await nodes.registerNode(registration);
  await other.claimFor(await nodes.openBucket(node, 'default'), id);
  const successor = await nodes.registerNode(registration);
  await nodes.rescueOwn(successor, 0);
  await nodes.removeNode(successor);
}

async function readEverything(app: INestApplicationContext): Promise<string> {
  const scheduler = app.get(JobScheduler);
  const read: unknown[] = [
    await app.get(RecurringScheduler).list(),
    await app.get(RatchetStatistics).deadLetter(),
  ];
  for await (const { id, endedAt } of scheduler.findAll()) {
    const details = [scheduler.get(id), scheduler.executions(id), scheduler.logs(id), scheduler.steps(id)];
    read.push(await Promise.all(details), endedAt && (await app.get(Operator).job(id)).stream);
  }
  return JSON.stringify(read);
}

/** Runs the whole scene. Returns the text of two dumps, of what the app has read, and of what handlers have received. */
async function runScene(options: Options): Promise<Record<'dumped' | 'read' | 'received', string>> {
  const dump = await apps.testStore.recordWrites!();
  const data = await apps.testStore.appData();
  const app = await boot(options, data);
  const [scheduler, recurring] = [app.get(JobScheduler), app.get(RecurringScheduler)];
  const received = (): string => JSON.stringify(app.get(Handlers).received);
  const receives = (kind: Kind): Promise<void> => until(() => received().includes(mark(kind)));
  const jobs = await enqueueJobs(app);

  await tenant.run(mark('schedule context'), () =>
    recurring.create({ id: 'created', expression: { every: '1s' }, job: Echo, payload: mark('schedule') }),
  );
  await recurring.trigger('created', { payload: mark('trigger'), overlap: 'allow' });
  await scheduler.signal(Approved, mark('early signal'), { key: 'early' });
  await scheduler.signal(Approved, mark('unclaimed signal'), { key: 'nobody' });
  const workflow = await scheduler.enqueue(Workflow, {});
  const delayed = await scheduler.enqueue(Echo, mark('delayed'), { delay: '1h' });
  const debounced = await scheduler.enqueue(Debounced, mark('debounced'));
  await crash((await scheduler.enqueue(Failing, { text: mark('crashed') }, { delay: '1h' })).id);
  await Promise.all([
    ended(jobs),
    runBatches(scheduler),
    writeInTransaction(app, data),
    receives('schedule'),
  ]);
  await until(async () => (await scheduler.steps(workflow.id)).some(({ name }) => name === 'awaited'));
  const midway = { dumped: await dump(), read: await readEverything(app) };

  await recurring.update('created', { payload: mark('updated schedule') });
  await scheduler.signal(Approved, mark('awaited signal'), { key: 'awaited' });
  await scheduler.enqueue(Debounced, mark('debounced again'));
  for (const { id } of [delayed, debounced]) await scheduler.reschedule(id, { delay: 0 });
  await receives('last error');
  await scheduler.redrive({ name: Failing, status: 'failed' });
  await Promise.all([ended([...jobs, workflow]), ...FOR_HANDLERS.map(receives)]);
  await until(async () => kindsIn(await readEverything(app)).includes('failure handler'));
  const read = midway.read + (await readEverything(app));
  await app.close();
  return { dumped: midway.dumped + (await dump()), read, received: received() };
}

describeWithTransactions('a dump of the database', () => {
  /** No method returns a signal that no job has waited for, or a value that was dropped. */
  const READABLE = KINDS.filter((kind) => kind !== 'unclaimed signal' && kind !== 'dropped value');

  it('reveals no value of any kind with encryption, although the app reads every value', async () => {
    const { dumped, read, received } = await runScene({ encryption: { keys: { first: randomBytes(32) } } });
    expect(kindsIn(dumped)).toEqual([]);
    expect(kindsIn(read + received)).toEqual(READABLE);
    expect(read + received).not.toMatch(/ratchet\.enc|\[encrypted/);
  }, 60_000);

  it('reveals every kind of value without encryption', async () => {
    const { dumped, read, received } = await runScene({});
    expect(kindsIn(dumped)).toEqual(KINDS);
    expect(kindsIn(read + received)).toEqual(READABLE);
  }, 60_000);
});

it.each(['hex', 'base64', 'base64url'] as const)('the search finds a mark inside %s', (encoding) => {
  for (const before of ['', 'a', 'ab'])
    expect(kindsIn(Buffer.from(`${before}${mark('result')}z`).toString(encoding))).toEqual(['result']);
});
