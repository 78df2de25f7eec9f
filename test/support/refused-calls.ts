/**
 * Makes each kind of call with a marked secret in its values, for specs whose database refuses every row with that
 * mark. Each call must fail, and nothing that leaves Ratchet may contain the mark.
 */
import { expect } from '@jest/globals';
import { type Provider } from '@nestjs/common';
import {
  type AnyTransaction,
  defineJob,
  defineSignal,
  Job,
  type JobContext,
  type JobScheduler,
  type JobTransactionContext,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { type Options } from './handler-app.js';
import { type LeakWatch, MARK } from './leak-watch.js';
import { until } from './until.js';

const VALUE = { card: MARK };
export const Pay = defineJob<unknown>('pay');
const Limited = defineJob<unknown>('limited', { concurrency: { limit: 1 } });
const Paid = defineSignal<unknown>('paid');
const Work = defineJob<string>('work', { maxRetries: 0 });
const InTransaction = defineJob<string>('in-transaction', { maxRetries: 0 });

export const itemsOf = <T>(payloads: T[]): { payload: T }[] => payloads.map((payload) => ({ payload }));

type Call = (options: { transaction?: AnyTransaction }) => Promise<unknown>;

/** Calls `work` in a transaction of the app's client. */
export type InTransaction = (work: (transaction: AnyTransaction) => Promise<unknown>) => Promise<unknown>;

/**
 * @param inTransaction - The transactions of the client under test.
 * @param hasHandlerTransactions - True if the options give transactional handlers and steps a client.
 * @returns the errors of the calls outside handlers.
 */
export async function expectCleanRefusals(
  leaks: LeakWatch,
  options: Options,
  inTransaction: InTransaction,
  hasHandlerTransactions: boolean,
): Promise<unknown[]> {
  let captured: unknown;
  const withContext = (call: () => Promise<unknown>): Promise<unknown> => {
    captured = VALUE;
    return call().finally(() => (captured = undefined));
  };
  const calls: Call[] = [
    (given) => scheduler.enqueue(Pay, VALUE, given),
    (given) => scheduler.enqueue(Limited, VALUE, { ...given, idempotencyKey: 'once' }),
    (given) => scheduler.enqueue(Pay, null, { ...given, metadata: VALUE }),
    (given) => withContext(() => scheduler.enqueue(Pay, null, given)),
    (given) => scheduler.enqueueMany(Pay, itemsOf([VALUE, VALUE]), given),
    (given) => scheduler.enqueueBatch(Pay, [VALUE, VALUE], given),
    (given) => scheduler.signal(Paid, VALUE, { ...given, key: '7' }),
    (given) =>
      app.get(RecurringScheduler).create({ id: 'daily', every: '24h', job: Pay, payload: VALUE }, given),
  ];
  const handlers: Record<string, (ctx: JobContext) => unknown> = {
    enqueue: () => scheduler.enqueue(Pay, VALUE),
    enqueueInStep: (ctx) => ctx.step('pay', () => scheduler.enqueue(Pay, VALUE)),
    enqueueInTransaction: (ctx) =>
      ctx.step('pay', () => inTransaction((transaction) => scheduler.enqueue(Pay, VALUE, { transaction }))),
    children: (ctx) => ctx.all('pay', Pay, [VALUE]),
    stepValue: (ctx) => ctx.step('read', () => VALUE),
    ...(hasHandlerTransactions && {
      transactionalStep: (ctx: JobContext) => ctx.step('read', () => VALUE, { transactional: true }),
    }),
  };
  class Transactional {
    @Job(InTransaction, { transactional: true })
    work(kind: string, { transaction }: JobTransactionContext<AnyTransaction>): unknown {
      return kind === 'result' ? VALUE : scheduler.enqueue(Pay, VALUE, { transaction });
    }
  }
  const providers: Provider[] = hasHandlerTransactions ? [Transactional] : [];
  const booted = await leaks.boot(
    { work: [Work, (kind: string, ctx) => handlers[kind]!(ctx)], result: () => VALUE },
    {
      ...options,
      context: { capture: () => captured, run: (_saved, _ctx, next) => next() },
      onError: (error) => leaks.add(error),
    },
    { providers },
  );
  const { app } = booted;
  const scheduler: JobScheduler = booted.scheduler;

  const errors: unknown[] = [];
  for (const call of calls) {
    errors.push(await leaks.errorOf(call({})));
    errors.push(await leaks.errorOf(inTransaction((transaction) => call({ transaction }))));
  }
  await leaks.errorOf((await scheduler.enqueue(Pay, VALUE, { durability: 'buffered' })).saved);

  const jobs = [
    ...(await scheduler.enqueueMany(Work, itemsOf(Object.keys(handlers)))),
    ...(hasHandlerTransactions
      ? await scheduler.enqueueMany(InTransaction, itemsOf(['result', 'enqueue']))
      : []),
  ];
  // A job whose value the database refuses may be postponed, so the test waits only for the end of one execution.
  const hasRun = async (id: string): Promise<boolean> =>
    (await scheduler.executions(id)).some(({ outcome }) => outcome !== 'running');
  for (const { id } of jobs) {
    await until(() => hasRun(id));
    leaks.add([await scheduler.get(id), await scheduler.executions(id), await scheduler.steps(id)]);
    leaks.add(await scheduler.explain(id));
  }
  // A store may also keep trying to write a result.
  const { id } = await scheduler.enqueueNamed('result');
  await until(async () => (await hasRun(id)) || leaks.text.includes('exchange failed'));
  leaks.add(await scheduler.get(id));
  expect(leaks.spanText).toContain('StoreError');
  leaks.expectNoLeak();
  return errors;
}
