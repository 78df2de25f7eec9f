/**
 * Calls the same service methods from a request and from jobs, and compares the rows and jobs that each call leaves.
 * The request is the reference, because `@nestjs-cls/transactional` alone decides what happens there.
 */
import { expect } from '@jest/globals';
import { ClsPluginTransactional, Propagation, TransactionHost } from '@nestjs-cls/transactional';
import { Global, Module } from '@nestjs/common';
import { ClsModule, ClsServiceManager } from 'nestjs-cls';
import { defineJob, type JobContext } from 'nestjs-ratchet';
import { fromCls } from 'nestjs-ratchet/cls';
import { deferred } from '../../support/engine-node.js';
import { type HandlerApps } from '../../support/handler-app.js';
import { type AppOrm } from '../../support/stores/store-entry.js';

export type Orm = Pick<AppOrm, 'options' | 'client' | 'clsAdapter' | 'write' | 'committed'>;

/** Writes a row and enqueues a job, which both carry this label. */
type Save = (label: string) => Promise<void>;
/** A service method. It passes `later` the work that it starts without awaiting. */
type Method = (save: Save, later: (work: () => Promise<void>) => void) => Promise<unknown>;
type Methods = Record<string, Method>;
interface Call {
  readonly method: string;
  readonly callerThrows: boolean;
}
/** The labels of the committed rows and jobs, and the errors that the caller and the late work have seen. */
interface Outcome {
  readonly rows: string[];
  readonly jobs: string[];
  readonly errors: string[];
}

const cls = ClsServiceManager.getClsService<{ tenantId: string }>();
const host = () => TransactionHost.getInstance<Orm['clsAdapter']>();

const Plain = defineJob<Call>('plain', { maxRetries: 0 });
const Wrapping = defineJob<Call>('wrapping', { maxRetries: 0 });
const Whole = defineJob<Call>('whole', { maxRetries: 0 });
const Stepped = defineJob<Call>('stepped', { maxRetries: 0 });
const Alert = defineJob<string>('alert');

const fail = (): Promise<never> => Promise.reject(new Error('The service fails.'));
const methodsWith = (propagation: (typeof Propagation)[keyof typeof Propagation]): Methods => ({
  saves: (save) => host().withTransaction(propagation, () => save('service')),
  fails: (save) =>
    host()
      .withTransaction(propagation, () => save('service').then(fail))
      .catch(() => undefined),
  'starts late work': (save, later) =>
    host().withTransaction(propagation, async () => later(() => save('late'))),
});
const METHODS: Record<string, Methods> = {
  'no decorator': {
    saves: (save) => save('service'),
    'starts late work': async (save, later) => later(() => save('late')),
    'starts a late transaction': async (save, later) =>
      later(() => host().withTransaction(() => save('late').then(fail))),
    'switches the tenant': (save) =>
      cls.run({ ifNested: 'inherit' }, () => (cls.set('tenantId', 'other'), save('service'))),
    'suspends and begins again': (save) =>
      host().withoutTransaction(async () => {
        await host().withTransaction(() => save('kept'));
        await methodsWith(Propagation.Required)['fails']!(save, () => undefined);
      }),
  },
  ...Object.fromEntries(Object.entries(Propagation).map(([name, value]) => [name, methodsWith(value)])),
};
export const PROPAGATIONS = Object.keys(METHODS);

/** These values of requests show that the comparison is not between two empty results. */
const KNOWN: Record<string, Record<string, Partial<Outcome>>> = {
  'no decorator': {
    'switches the tenant, commit': { jobs: ['caller for acme', 'service for other'] },
    'starts late work, commit': { jobs: ['caller for acme', 'late for acme'], errors: [] },
  },
  Required: {
    'saves, commit': { jobs: ['caller for acme', 'service for acme'], errors: [] },
    'saves, rollback': { jobs: [], errors: ['The caller fails.'] },
  },
  NotSupported: { 'saves, rollback': { jobs: ['service for acme'] } },
  RequiresNew: { 'saves, rollback': { jobs: ['service for acme'] } },
};

/** The one difference from a request: after a rollback, a job refuses its late work, because a retry would repeat that work. */
const REFUSED: Outcome = { rows: [], jobs: [], errors: ['The caller fails.', 'other error'] };
const KEEP_AN_ENDED_TRANSACTION = ['Required', 'Nested'];
const SHARE_THE_CALLERS_STORE = ['no decorator', 'Mandatory', 'Supports'];

export async function expectJobsToMatchRequests(
  apps: HandlerApps,
  orm: Orm,
  propagation: string,
): Promise<void> {
  const methods = METHODS[propagation]!;
  let callNo = 0;
  let lateWork: { start: () => void; ended: Promise<void> } | undefined;
  const save: Save = async (label) => {
    await orm.write(host().tx, `${callNo}/${label} for ${cls.get('tenantId')}`);
    await scheduler.enqueue(Alert, label, { delay: '1h', tags: [`call-${callNo}`] });
  };
  const later: Parameters<Method>[1] = (work) => {
    const { promise, resolve } = deferred();
    lateWork = { start: resolve, ended: promise.then(work) };
  };
  const caller = async ({ method, callerThrows }: Call): Promise<void> => {
    await methods[method]!(save, later);
    await save('caller');
    if (callerThrows) throw new Error('The caller fails.');
  };
  const inTransaction = (call: Call) => host().withTransaction(() => caller(call));
  const inStep = (call: Call, ctx: JobContext) =>
    ctx.step('call', () => caller(call), { transactional: true, maxRetries: 0 });

  @Global()
  @Module({ providers: [orm.client], exports: [orm.client.provide] })
  class DatabaseModule {}
  const plugins = [new ClsPluginTransactional({ adapter: orm.clsAdapter })];
  const { app, scheduler } = await apps.boot(
    {
      plain: [Plain, caller],
      wrapping: [Wrapping, inTransaction],
      whole: [Whole, caller, { transactional: true }],
      stepped: [Stepped, inStep],
    },
    { store: undefined, ...orm.options, ...fromCls({ tenant: 'tenantId' }) },
    { imports: [DatabaseModule, ClsModule.forRoot({ global: true, plugins })] },
  );

  const outcomeOf = async (start: () => Promise<unknown>): Promise<Outcome> => {
    const prefix = `${(callNo += 1)}/`;
    const errors: string[] = [];
    const note = (error: Error): void => void errors.push(shortened(error));
    await cls.runWith({ tenantId: 'acme' }, start).catch(note);
    lateWork?.start();
    await lateWork?.ended.catch(note);
    lateWork = undefined;
    const rows = (await orm.committed()).flatMap((row) =>
      row.startsWith(prefix) ? row.slice(prefix.length) : [],
    );
    const { jobs } = await scheduler.find({ tag: `call-${callNo}` });
    return {
      rows: rows.sort(),
      jobs: jobs.map(({ payload, tenant }) => `${String(payload)} for ${tenant}`).sort(),
      errors,
    };
  };
  const inJob = (definition: typeof Plain, call: Call) =>
    outcomeOf(async () => (await scheduler.enqueue(definition, call)).result());

  const requests: Record<string, Outcome> = {};
  const [actual, expected]: [Record<string, Outcome>, Record<string, Outcome>] = [{}, {}];
  for (const method of Object.keys(methods))
    for (const callerThrows of [false, true]) {
      const call = { method, callerThrows };
      const title = `${method}, ${callerThrows ? 'rollback' : 'commit'}`;
      const request = (requests[title] = await outcomeOf(() => inTransaction(call)));
      expected[`${title}, plain handler`] = await outcomeOf(() => caller(call));
      actual[`${title}, plain handler`] = await inJob(Plain, call);
      expected[`${title}, plain handler with a transaction`] = request;
      actual[`${title}, plain handler with a transaction`] = await inJob(Wrapping, call);
      const isRefused =
        callerThrows && method.includes('late') && SHARE_THE_CALLERS_STORE.includes(propagation);
      // In a request, Drizzle lets such work write on the connection of an ended transaction. A job must refuse that row.
      const rows =
        method.includes('late') && KEEP_AN_ENDED_TRANSACTION.includes(propagation)
          ? request.jobs
          : request.rows;
      expect([title, request.jobs]).toEqual([title, rows]);
      for (const definition of [Whole, Stepped]) {
        expected[`${title}, ${definition.name}`] = isRefused ? REFUSED : { ...request, rows };
        actual[`${title}, ${definition.name}`] = await inJob(definition, call);
      }
    }

  expect(actual).toEqual(expected);
  expect(requests).toMatchObject(KNOWN[propagation] ?? {});
  expect(apps.lines(/COMMITS_SEPARATELY/)).toEqual([]);
  await app.close();
}

/** A job wraps the error of its handler, and each client refuses an ended transaction in its own words. */
function shortened({ message }: Error): string {
  return /The \w+ fails\.|propagation \w+/i.exec(message)?.[0] ?? 'other error';
}
