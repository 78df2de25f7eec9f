import { PassThrough, Readable, Writable } from 'node:stream';
import { afterEach, describe, expect, it } from '@jest/globals';
import { Stream } from 'openai/streaming';
import { type CallHandler, Injectable, type Provider, Scope } from '@nestjs/common';
import { APP_INTERCEPTOR } from '@nestjs/core';
import { Cron } from '@nestjs/schedule';
import { Test, type TestingModule } from '@nestjs/testing';
import { DummyDriver, Kysely, PostgresAdapter, PostgresIntrospector, PostgresQueryCompiler } from 'kysely';
import {
  defineJob,
  Job,
  JobScheduler,
  OnJobFailure,
  type RatchetSettings,
  Recurring,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import { defer, EMPTY, map, type Observable, type Observer, of, Subject, throwError } from 'rxjs';
import { DataSource } from 'typeorm';

const Work = defineJob('work');
const Doomed = defineJob('doomed', { maxRetries: 0 });
let app: TestingModule;

afterEach(() => app.close());

async function boot(providers: Provider[], settings: RatchetSettings) {
  app = await Test.createTestingModule({
    imports: [RatchetTestingModule.forRoot(settings)],
    providers,
  }).compile();
  await app.init();
  return { tester: app.get(RatchetTester), scheduler: app.get(JobScheduler) };
}

/** Has the methods of an Observable without being an instance of this copy of rxjs. */
function foreign(inner: Observable<unknown>): object {
  return {
    subscribe: (observer: Observer<unknown>) => inner.subscribe(observer),
    pipe: () => undefined,
    forEach: () => undefined,
  };
}

const kysely = new Kysely<{ orders: { id: number } }>({
  dialect: {
    createAdapter: () => new PostgresAdapter(),
    createDriver: () => new DummyDriver(),
    createIntrospector: (database) => new PostgresIntrospector(database),
    createQueryCompiler: () => new PostgresQueryCompiler(),
  },
});

const interceptor = {
  provide: APP_INTERCEPTOR,
  useValue: { intercept: (_: unknown, next: CallHandler) => next.handle() },
};

describe.each<[string, RatchetSettings, Scope]>([
  ['called directly', {}, Scope.DEFAULT],
  ['that is request-scoped', {}, Scope.REQUEST],
  ['behind guards', { enhancers: { guards: true } }, Scope.DEFAULT],
  ['behind an interceptor', { enhancers: { interceptors: true } }, Scope.DEFAULT],
  ['that is request-scoped, behind an interceptor', { enhancers: { interceptors: true } }, Scope.REQUEST],
])('a handler %s', (_, settings, scope) => {
  async function bootWork() {
    let handler = (): unknown => undefined;
    @Injectable({ scope })
    class Jobs {
      @Job(Work)
      work(): unknown {
        return handler();
      }
    }
    const { tester, scheduler } = await boot([Jobs, interceptor], settings);
    return async (given: () => unknown) => {
      handler = given;
      const { id } = await scheduler.enqueue(Work);
      await tester.drain();
      const { status, result, error, executions } = (await scheduler.get(id))!;
      return status === 'succeeded' ? { result } : { status, error, executions };
    };
  }

  it('has the last value of its Observable as its result', async () => {
    const run = await bootWork();
    expect(await run(() => of(1, 2))).toEqual({ result: 2 });
    expect(await run(() => Promise.resolve(of(3)))).toEqual({ result: 3 });
    expect(await run(() => foreign(of(4)))).toEqual({ result: 4 });
    expect(await run(() => EMPTY)).toEqual({ result: undefined });
  });

  it('fails without a retry when it returns lazy work that Ratchet cannot start', async () => {
    const run = await bootWork();
    const cases: [string, () => unknown][] = [
      [
        'a generator',
        function* () {
          yield 1;
        },
      ],
      [
        'a generator',
        async function* () {
          yield await Promise.resolve(1);
        },
      ],
      ['a query builder', () => kysely.deleteFrom('orders')],
      ['a query builder', () => new DataSource({ type: 'postgres' }).createQueryBuilder().delete()],
      ['an array of Observables', () => Promise.all([of(1), of(2)] as unknown[])],
      ['an object with an Observable', () => Promise.allSettled([of(1)] as unknown[])],
      ['an object with an Observable', () => ({ id: 7, refund: of(1) })],
      ['an array of Observables', () => ({ mails: [Promise.resolve(of(1))] })],
      ['a query builder', () => [kysely.deleteFrom('orders')]],
      ['a function', () => () => 1],
      ['an array of functions', () => [1, 2].map((item) => () => item)],
      ['a stream that nothing reads', () => Readable.from(['row'])],
      ['a stream that nothing reads', () => new ReadableStream()],
      ['the stream of a model', () => Stream.fromReadableStream(new ReadableStream(), new AbortController())],
      ['an Observable that emitted another', () => of(1).pipe(map((one) => of(one)))],
    ];
    for (const [what, handler] of cases) {
      const error: unknown = expect.stringContaining(`LAZY_VALUE: Jobs.work returned ${what}`);
      expect(await run(handler)).toEqual({ status: 'failed', executions: 1, error });
    }
  });

  it('has the values of the promises in its result', async () => {
    const run = await bootWork();
    const mails = Object.freeze([Promise.resolve({ id: Promise.resolve(1) }), 2]);
    expect(await run(() => ({ count: 2, mails }))).toEqual({ result: { count: 2, mails: [{ id: 1 }, 2] } });
  });

  it('fails if a promise in its result is rejected', async () => {
    const run = await bootWork();
    const send = (no: number) =>
      no === 1 ? Promise.reject(new UnrecoverableError('bounced')) : Promise.resolve();
    const handlers = [
      () => [1, 2].map(send),
      () => new Map([['mail', send(1)]]),
      () => of(1, 2).pipe(map(send)),
    ];
    for (const handler of handlers)
      expect(await run(handler)).toMatchObject({
        status: 'failed',
        error: expect.stringContaining('bounced'),
      });
  });

  it('ends when the stream that it returns has written its data, and fails if a write fails', async () => {
    const run = await bootWork();
    const written: string[] = [];
    const file = (error?: Error) =>
      new Writable({
        write: (row: Buffer, _, done) => void setImmediate(() => (written.push(String(row)), done(error))),
      });
    expect(await run(() => Readable.from(['a', 'b']).pipe(file()))).toEqual({ result: undefined });
    expect(written).toEqual(['a', 'b']);
    expect(await run(() => Readable.from([]).pipe(file(), { end: false }))).toEqual({ result: undefined });
    expect(
      await run(() => Readable.from(['c']).pipe(file(new UnrecoverableError('disk full')))),
    ).toMatchObject({
      status: 'failed',
      error: expect.stringContaining('disk full'),
    });
  });

  it('fails when it returns an iterator whose callback has not run', async () => {
    const run = await bootWork();
    const { error } = (await run(() => new Set([1]).values().map(String))) as { error?: string };
    expect(error).toMatch(/LAZY_VALUE.*toArray/);
  });

  it('still succeeds when it returns a client, a logger, an iterator, or data that refers to itself', async () => {
    const run = await bootWork();
    class Client {
      readonly closed = new Promise(() => undefined);
    }
    const circle: Record<string, unknown> = {};
    circle['self'] = Promise.resolve(circle);
    const values = [
      Object.assign(() => 1, { destroy: () => undefined }),
      new Client(),
      new PassThrough().resume(),
      { id: 7, changes: new Subject().asObservable(), transform: [() => 1] },
      circle,
    ];
    for (const value of values) expect(await run(() => value)).toHaveProperty('result');
    expect(await run(() => new Set([1]).values())).toEqual({ result: {} });
    expect(await run(() => ({ port: 1, subscribe: () => undefined }))).toEqual({ result: { port: 1 } });
  });
});

it('Ratchet subscribes to Observables from failure handlers, schedules and adopted @Cron methods', async () => {
  const ran = new Set<string>();
  const running = (name: string) => defer(() => of(ran.add(name).size));
  @Injectable()
  class Jobs {
    @Job(Doomed)
    doomed() {
      return throwError(() => new Error('no'));
    }

    @OnJobFailure(Doomed)
    failed() {
      return running('failure handler');
    }

    @Recurring({ every: '1m' })
    cluster() {
      return running('cluster');
    }

    @Recurring({ every: '1m' }, { id: 'cache', scope: 'node' })
    node() {
      return running('node');
    }

    @Cron('* * * * *')
    cron() {
      return running('cron');
    }
  }
  const { tester, scheduler } = await boot([Jobs], { adoptCron: true });
  await scheduler.enqueue(Doomed);
  await tester.fire('cache');
  await tester.drain({ within: '2m' });
  expect([...ran].sort()).toEqual(['cluster', 'cron', 'failure handler', 'node']);
});
