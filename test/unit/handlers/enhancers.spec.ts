import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import {
  type CallHandler,
  type CanActivate,
  Catch,
  Controller,
  type ExceptionFilter,
  type ExecutionContext,
  Get,
  Inject,
  Injectable,
  Logger,
  type ModuleMetadata,
  type NestInterceptor,
  type PipeTransform,
  Scope,
  type Type,
  UnauthorizedException,
  UseFilters,
  UseGuards,
  UseInterceptors,
  UsePipes,
} from '@nestjs/common';
import { APP_FILTER, APP_GUARD, APP_INTERCEPTOR, APP_PIPE, REQUEST } from '@nestjs/core';
import { type TestingModule } from '@nestjs/testing';
import {
  currentJob,
  defineJob,
  Job,
  JobContext,
  type JobFailedError,
  type JobInfo,
  JobScheduler,
  OnJobFailure,
  type PayloadOf,
  RatchetModule,
  type RatchetSettings,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import { catchError, map, type Observable, of, retry, take } from 'rxjs';
import { memoryStore } from 'nestjs-ratchet/memory';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { Apps, ended } from '../../support/module/app.js';
import { useVirtualTime } from '../../support/time.js';

useVirtualTime();

const calls: string[] = [];

@Injectable()
class JwtGuard implements CanActivate {
  canActivate(context: ExecutionContext): boolean {
    calls.push('guard');
    const request = context.switchToHttp().getRequest<{ headers?: { authorization?: string } }>();
    if (!request.headers?.authorization) throw new UnauthorizedException();
    return true;
  }
}

@Injectable()
class Envelope implements NestInterceptor {
  intercept(_context: ExecutionContext, next: CallHandler): Observable<unknown> {
    calls.push('interceptor');
    return next.handle().pipe(map((data: unknown) => ({ data })));
  }
}

@Catch()
class CatchAll implements ExceptionFilter {
  catch(): string {
    calls.push('filter');
    return 'all is well';
  }
}

@Injectable()
class Upper implements PipeTransform {
  transform(): string {
    calls.push('pipe');
    return 'CHANGED';
  }
}

@Injectable()
@UseGuards(JwtGuard)
@UseInterceptors(Envelope)
@UsePipes(Upper)
@UseFilters(CatchAll)
class Jobs {
  @Get()
  list(): void {}

  @Job('echo')
  echo(payload: unknown): unknown {
    return payload;
  }

  @Job('fails', { maxRetries: 0 })
  fail(): never {
    throw new Error('the real reason');
  }
}

const apps = new Apps();
let store: ReturnType<typeof memoryStore>;

beforeEach(() => {
  Logger.overrideLogger(false);
  store = memoryStore();
});
afterEach(() => apps.closeAll());

describe('a guard, a pipe, an interceptor and a catch-all filter of the app', () => {
  it('do not run for jobs by default if they are global, or on a class that has a route', async () => {
    const app = await apps.boot({
      imports: [RatchetModule.forRoot({ store })],
      providers: [
        Jobs,
        { provide: APP_GUARD, useClass: JwtGuard },
        { provide: APP_INTERCEPTOR, useClass: Envelope },
        { provide: APP_FILTER, useClass: CatchAll },
        { provide: APP_PIPE, useClass: Upper },
      ],
    });
    const scheduler = app.get(JobScheduler);
    const echo = await scheduler.enqueueNamed('echo', { as: 'it is' });
    const fails = await scheduler.enqueueNamed('fails');
    expect(await ended(app, echo.id)).toMatchObject({ status: 'succeeded', result: { as: 'it is' } });
    const failed = await ended(app, fails.id);
    expect(failed).toMatchObject({ status: 'failed' });
    expect(failed?.error).toContain('the real reason');
    expect(calls).toEqual([]);
  });
});

interface Call {
  readonly by: string;
  readonly type: string;
  readonly parameters: readonly unknown[];
  readonly handler: string;
  readonly className: string;
}
const seen: Call[] = [];
const note = (by: string, context: ExecutionContext): void => {
  seen.push({
    by,
    type: context.getType<string>(),
    parameters: context.getArgs(),
    handler: context.getHandler().name,
    className: context.getClass().name,
  });
};
/** What each guard says. */
let allow: (by: string) => boolean = () => true;

@Injectable()
class Config {
  readonly suffix = '!';
}

function guard(by: string, options: { scope?: Scope } = {}): Type<CanActivate> {
  @Injectable(options)
  class Guard implements CanActivate {
    // Without its constructor it has no config: an instance that Nest never made would throw.
    constructor(private readonly config: Config) {}

    canActivate(context: ExecutionContext): boolean {
      note(by + this.config.suffix, context);
      return allow(by);
    }
  }
  return Guard;
}

@Injectable({ scope: Scope.REQUEST })
class RequestGuard implements CanActivate {
  constructor(@Inject(REQUEST) private readonly request: JobContext) {}

  canActivate(context: ExecutionContext): boolean {
    note(this.request === context.getArgByIndex(1) ? 'its own request' : 'another request', context);
    return true;
  }
}

function interceptor(by: string, options: { scope?: Scope } = {}): Type<NestInterceptor> {
  @Injectable(options)
  class Interceptor implements NestInterceptor {
    constructor(private readonly config: Config) {}

    intercept(context: ExecutionContext, next: CallHandler): Observable<unknown> {
      note(by + this.config.suffix, context);
      return next.handle().pipe(map((result: unknown) => [by, result]));
    }
  }
  return Interceptor;
}

const OfClass = guard('class guard');
const OfMethod = guard('method guard');
const AroundClass = interceptor('class interceptor');
const AroundMethod = interceptor('method interceptor');
const Guarded = defineJob<{ n: number }>('guarded', { maxRetries: 0 });

@Injectable()
@UseGuards(OfClass)
@UseInterceptors(AroundClass)
class GuardedJobs {
  @Job(Guarded)
  @UseGuards(OfMethod)
  @UseInterceptors(AroundMethod)
  run({ n }: PayloadOf<typeof Guarded>): unknown {
    if (n < 0) throw new UnrecoverableError('below zero');
    return { n, job: currentJob()?.name };
  }
}

const failures: unknown[][] = [];

@Injectable()
@UseGuards(OfClass)
class GuardedFailures {
  @OnJobFailure(Guarded)
  failed(payload: { n: number }, error: JobFailedError, context: JobContext): void {
    failures.push([payload, error.jobName, context.name]);
  }
}

describe('guards and interceptors', () => {
  beforeEach(() => {
    seen.length = 0;
    failures.length = 0;
    allow = () => true;
    calls.length = 0;
  });

  function boot(
    providers: NonNullable<ModuleMetadata['providers']>,
    enhancers: RatchetSettings['enhancers'] = { guards: true, interceptors: true },
    metadata: ModuleMetadata = {},
  ): Promise<TestingModule> {
    return apps.boot({
      ...metadata,
      imports: [RatchetModule.forRoot({ store, enhancers })],
      providers: [Config, ...providers],
    });
  }
  async function run(app: TestingModule, n = 1): Promise<JobInfo | undefined> {
    const { id } = await app.get(JobScheduler).enqueue(Guarded, { n });
    return ended(app, id);
  }

  it('global, class and method guards and interceptors run in the order of Nest, and pipes and filters do not run', async () => {
    const app = await boot([
      GuardedJobs,
      { provide: APP_GUARD, useClass: guard('global guard') },
      { provide: APP_INTERCEPTOR, useClass: interceptor('global interceptor') },
      { provide: APP_FILTER, useClass: CatchAll },
      { provide: APP_PIPE, useClass: Upper },
    ]);
    expect(await run(app)).toMatchObject({
      status: 'succeeded',
      result: ['global interceptor', ['class interceptor', ['method interceptor', { n: 1, job: 'guarded' }]]],
    });
    expect(seen.map(({ by }) => by)).toEqual([
      'global guard!',
      'class guard!',
      'method guard!',
      'global interceptor!',
      'class interceptor!',
      'method interceptor!',
    ]);
    for (const call of seen) {
      expect(call).toMatchObject({
        type: 'ratchet',
        handler: 'run',
        className: 'GuardedJobs',
        parameters: [{ n: 1 }, expect.any(JobContext)],
      });
    }
    expect(await run(app, -1)).toMatchObject({
      status: 'failed',
      error: expect.stringContaining('below zero'),
    });
    expect(calls).toEqual([]);
  });

  const GLOBAL = [
    { provide: APP_GUARD, useClass: guard('global guard') },
    { provide: APP_GUARD, useClass: guard('scoped global guard', { scope: Scope.REQUEST }) },
    { provide: APP_INTERCEPTOR, useClass: interceptor('global interceptor') },
  ];

  it.each([
    [{}, []],
    [{ guards: true }, ['global guard!', 'scoped global guard!']],
    [{ interceptors: true }, ['global interceptor!']],
  ])('with the option %j, those of the handler run, and the global ones %j', async (enhancers, global) => {
    await run(await boot([GuardedJobs, ...GLOBAL], enhancers));
    const names = seen.map(({ by }) => by);
    expect(names.filter((name) => name.includes('global'))).toEqual(global);
    expect(names.filter((name) => !name.includes('global'))).toEqual([
      'class guard!',
      'method guard!',
      'class interceptor!',
      'method interceptor!',
    ]);
  });

  it("without the option, a controller's job runs its own guard, but not that of the routes", async () => {
    @Controller()
    @UseGuards(JwtGuard)
    class Desk {
      @Get()
      list(): void {}

      @Job(Guarded)
      @UseGuards(OfMethod)
      run(): void {}

      @Get('sync')
      @Job('sync')
      @UseGuards(JwtGuard)
      @UsePipes(Upper)
      sync(): void {}
    }
    const app = await boot([], {}, { controllers: [Desk] });
    expect(await run(app)).toMatchObject({ status: 'succeeded' });
    await (await app.get(JobScheduler).enqueueNamed('sync')).result();
    expect([seen.map(({ by }) => by), calls]).toEqual([['method guard!'], []]);
  });

  it.each([
    ['@UsePipes', UsePipes(Upper), 'schema'],
    ['@UseFilters', UseFilters(CatchAll), '@OnJobFailure'],
  ])('%s on a handler or its class fails the boot', async (name, Decorator, fix) => {
    @Decorator
    class OnClass {
      @Job(Guarded)
      run(): void {}
    }
    class OnMethod {
      @Job(Guarded)
      @Decorator
      run(): void {}
    }
    for (const provider of [OnClass, OnMethod])
      await expect(boot([provider], {})).rejects.toThrow(
        new RegExp(`ENHANCER_UNSUPPORTED: ${provider.name}.run: ${name} .*${fix}`),
      );
  });

  const failedWith = (text: string) => ({ status: 'failed', error: expect.stringContaining(text) });
  it.each<[string, NestInterceptor['intercept'], Record<string, unknown>]>([
    [
      'hides the error',
      (_, next) => next.handle().pipe(catchError(() => of('ok'))),
      failedWith('first call'),
    ],
    ['answers from a cache', () => of('ok'), failedWith('HANDLER_SKIPPED: Flaky.run')],
    ['calls the handler again', (_, next) => next.handle().pipe(retry(1), take(1)), { result: ['outer', 2] }],
    [
      'is meant to skip jobs',
      (context, next) => (context.getType() === 'http' ? next.handle() : of('ok')),
      { result: ['outer', 'ok'] },
    ],
  ])(
    'a job succeeds without its handler only on purpose: an interceptor that %s',
    async (_, intercept, job) => {
      class Flaky {
        #calls = 0;

        // The outer interceptor checks the type of the context, which must not excuse the inner one.
        @Job(Guarded)
        @UseInterceptors(interceptor('outer'), { intercept })
        run(): number {
          if ((this.#calls += 1) === 1) throw new Error('first call');
          return this.#calls;
        }
      }
      expect(await run(await boot([Flaky], {}))).toMatchObject(job);
    },
  );

  it('a guard that returns false fails the execution with an error that names the handler', async () => {
    allow = (by) => by !== 'method guard';
    const app = await boot([GuardedJobs]);
    const job = await run(app);
    expect(job).toMatchObject({ status: 'failed' });
    expect(job?.error).toContain(
      'GUARD_REFUSED: GuardedJobs.run: A guard rejected the job (Forbidden resource)',
    );
    expect(job?.error).toContain('ForbiddenException');
    expect(seen.some(({ by }) => by.includes('interceptor'))).toBe(false);
  });

  it('an error that a guard throws becomes the error of the job', async () => {
    const app = await boot([Jobs]);
    const { id } = await app.get(JobScheduler).enqueueNamed('fails', {});
    expect(await ended(app, id)).toMatchObject({ error: expect.stringContaining('UnauthorizedException') });
  });

  it('guards also run before @OnJobFailure methods', async () => {
    const app = await boot([GuardedJobs, GuardedFailures], { guards: true });
    const failed = app
      .get(EngineEvents, { strict: false })
      .next('settled', ({ name }) => name === 'guarded#failed');
    await run(app, -1);
    await failed;
    expect(failures).toEqual([[{ n: -1 }, 'guarded', 'guarded#failed']]);
    expect(seen.at(-1)).toMatchObject({
      by: 'class guard!',
      handler: 'failed',
      parameters: [{ n: -1 }, { code: 'JOB_FAILED' }, expect.any(JobContext)],
    });
  });

  it.each([
    ['request-scoped', { scope: Scope.REQUEST }],
    ['transient', { scope: Scope.TRANSIENT }],
    ['durable', { scope: Scope.REQUEST, durable: true }],
  ])('%s guards and interceptors get their dependencies at every level', async (_name, options) => {
    const ScopedOfClass = guard('class guard', options);
    const Around = interceptor('interceptor', options);
    @Injectable()
    @UseGuards(ScopedOfClass)
    class ScopedGuarded {
      @Job(Guarded)
      @UseInterceptors(Around)
      run(): string {
        return 'ran';
      }
    }
    const app = await boot([
      ScopedGuarded,
      { provide: APP_GUARD, useClass: guard('global guard', options) },
      { provide: APP_INTERCEPTOR, useClass: interceptor('global interceptor', options) },
    ]);
    expect(await run(app)).toMatchObject({
      status: 'succeeded',
      result: ['global interceptor', ['interceptor', 'ran']],
    });
    expect(seen.map(({ by }) => by)).toEqual([
      'global guard!',
      'class guard!',
      'global interceptor!',
      'interceptor!',
    ]);
    allow = (by) => by !== 'global guard';
    expect(await run(app)).toMatchObject({
      status: 'failed',
      error: expect.stringContaining('GUARD_REFUSED'),
    });
  });

  it('a global request-scoped guard runs before a singleton handler, with the job context as REQUEST', async () => {
    const app = await boot([GuardedJobs, { provide: APP_GUARD, useClass: RequestGuard }]);
    const handler = app.get(GuardedJobs);
    expect(await run(app)).toMatchObject({ status: 'succeeded' });
    expect(seen[0]).toMatchObject({ by: 'its own request' });
    expect(app.get(GuardedJobs)).toBe(handler);
  });

  it('guards work with a request-scoped handler', async () => {
    @Injectable({ scope: Scope.REQUEST })
    @UseGuards(OfClass)
    class ScopedJobs {
      constructor(@Inject(REQUEST) private readonly context: JobContext) {}
      @Job(Guarded)
      run(_payload: unknown, context: JobContext): boolean {
        return this.context === context;
      }
    }
    const app = await boot([ScopedJobs], { guards: true });
    expect(await run(app)).toMatchObject({ result: true });
    expect(seen.map(({ by }) => by)).toEqual(['class guard!']);
  });

  it('a guard that is passed as a class also runs in a controller and in a provider with another token', async () => {
    @Controller()
    @UseGuards(OfClass)
    class Desk {
      @Job(Guarded)
      run(): void {}
    }
    @Injectable()
    class Made {
      @Job(Guarded)
      @UseGuards(OfMethod)
      run(): void {}
    }
    await run(await boot([], {}, { controllers: [Desk] }));
    await apps.closeAll();
    await run(await boot([{ provide: 'MADE', useClass: Made }], {}));
    expect(seen.map(({ by }) => by)).toEqual(['class guard!', 'method guard!']);
  });

  it('a guard that Nest has not created is rejected at boot', async () => {
    @Injectable()
    class Made {
      @Job(Guarded)
      @UseGuards(OfMethod)
      run(): void {}
    }
    await expect(boot([{ provide: 'MADE', useFactory: () => new Made() }], {})).rejects.toMatchObject({
      code: 'ENHANCER_UNREACHABLE',
      message: expect.stringMatching(
        /Made\.run: Nest would skip @UseGuards\(Guard\).*List Made there directly/,
      ),
    });
  });

  it('a guard that is passed as an instance also works on a controller', async () => {
    const instance: CanActivate = {
      canActivate(context) {
        note('instance', context);
        return allow('instance');
      },
    };
    @Controller()
    @UseGuards(instance)
    class Desk {
      @Job(Guarded)
      run(): void {}
    }
    allow = () => false;
    const app = await boot([], { guards: true }, { controllers: [Desk] });
    expect(await run(app)).toMatchObject({
      status: 'failed',
      error: expect.stringContaining('GUARD_REFUSED'),
    });
  });

  it('RatchetTestingModule also runs guards', async () => {
    const app = await apps.boot({
      imports: [RatchetTestingModule.forRoot({ enhancers: { guards: true } })],
      providers: [Config, GuardedJobs],
    });
    allow = () => false;
    await app.get(JobScheduler).enqueue(Guarded, { n: 1 });
    expect(await RatchetTester.of(app).runNext()).toMatchObject({
      outcome: 'failed',
      error: { code: 'GUARD_REFUSED' },
    });
  });

  it('a misspelt key is rejected with a suggestion', async () => {
    await expect(boot([], { guard: true } as never)).rejects.toMatchObject({
      code: 'INVALID_OPTION',
      message: expect.stringContaining('enhancers.guard is not a known option. Did you mean guards?'),
    });
  });
});
