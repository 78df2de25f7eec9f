import { afterEach, describe, expect, it, jest } from '@jest/globals';
import {
  type ExecutionContext,
  Inject,
  Injectable,
  Module,
  type ModuleMetadata,
  Scope,
} from '@nestjs/common';
import { APP_GUARD, LazyModuleLoader, REQUEST } from '@nestjs/core';
import { Test, type TestingModule } from '@nestjs/testing';
import {
  defineJob,
  defineLimit,
  getRatchetToken,
  Job,
  type JobContext,
  type JobDefinition,
  JobScheduler,
  type JobTransactionContext,
  RatchetHandlers,
  RatchetInstances,
  RatchetModule,
  type RatchetOptions,
  Recurring,
} from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import { of } from 'rxjs';
import { z } from 'zod';
import { LaneWatch } from '../../../lib/cluster/lane-watch.js';
import { HandlerRegistry } from '../../../lib/jobs/handler-registry.js';

const Double = defineJob<{ n: number }, number>('double');
const nothing = () => undefined;

@Injectable()
class Decorated {
  @Job(Double)
  double({ n }: { n: number }) {
    return n * 2;
  }

  @Recurring('0 0 1 1 *', { id: 'yearly' })
  @Job('report')
  report() {
    return 1;
  }
}

describe('RatchetHandlers', () => {
  let opened: TestingModule | undefined;
  afterEach(async () => {
    await opened?.close();
    opened = undefined;
  });

  async function compile(
    { imports = [], providers = [] }: ModuleMetadata = {},
    options: Pick<RatchetOptions, 'enhancers' | 'worker' | 'overrides'> = {},
  ) {
    const root = RatchetModule.forRoot({ store: memoryStore(), ...options });
    const app = await Test.createTestingModule({ imports: [root, ...imports], providers }).compile();
    app.useLogger(false);
    opened = app;
    const scheduler = app.get(JobScheduler);
    const run = async (name: string, payload: unknown = null) =>
      (await scheduler.enqueueNamed(name, payload)).result();
    return { app, scheduler, run, handlers: app.get(RatchetHandlers) };
  }

  async function boot(...given: Parameters<typeof compile>) {
    const made = await compile(...given);
    await made.app.init();
    return made;
  }

  it('runs functions from a constructor, a factory, the hooks and a lazy module', async () => {
    @Injectable()
    class Hooks {
      constructor(@Inject(RatchetHandlers) private readonly handlers: RatchetHandlers) {
        void this.add('constructor');
      }
      add = (name: string) => this.handlers.register(name, () => name, { lane: name });
      onModuleInit = () => this.add('init');
      onApplicationBootstrap = () => this.add('bootstrap');
    }
    const factory = (name: string) => ({
      provide: name,
      inject: [RatchetHandlers],
      useFactory: (handlers: RatchetHandlers) => handlers.register(name, () => of(name)),
    });
    @Module({ providers: [factory('lazy')] })
    class Lazy {}
    const { app, run } = await boot({ providers: [Hooks, factory('__proto__'), Decorated] });
    await app.get(LazyModuleLoader).load(() => Lazy);
    for (const name of ['constructor', '__proto__', 'init', 'bootstrap', 'lazy'])
      expect(await run(name)).toBe(name);
    expect(await run('double', { n: 2 })).toBe(4);
  });

  it('keeps the request scope of a provider whose dependencies Nest resolves after a registration', async () => {
    @Injectable()
    class Scoped {
      @Inject(REQUEST) context!: JobContext;
      constructor(@Inject('registered') readonly registered: unknown) {}
      @Job('scoped')
      name() {
        return this.context.name;
      }
    }
    const useFactory = (handlers: RatchetHandlers) => handlers.register('early', nothing);
    const { run } = await boot({
      providers: [Scoped, { provide: 'registered', inject: [RatchetHandlers], useFactory }],
    });
    expect(await run('scoped')).toBe('scoped');
  });

  it('changes nothing when it refuses a registration', async () => {
    const { app, handlers } = await boot({ providers: [Decorated] });
    const limited = (concurrency: number) => ({ limits: [defineLimit('api', { concurrency })] });
    const first = await handlers.register('first', nothing, limited(1));
    const before = app.get(HandlerRegistry).all();
    await expect(handlers.register(Double, () => 1)).rejects.toThrow('already handled by Decorated.double');
    await expect(handlers.register('x', nothing, limited(2))).rejects.toThrow('DUPLICATE_LIMIT');
    await expect(handlers.register('x', nothing, { transactional: true })).rejects.toThrow('transactional');
    await expect(handlers.register('x', 5 as never)).rejects.toThrow('must be a function');
    await expect(handlers.register(undefined as never, nothing as never)).rejects.toThrow(
      'a definition from defineJob',
    );
    await expect(handlers.register(Double, () => 1, { lane: 'a' } as object)).rejects.toThrow(
      'cannot be passed to RatchetHandlers.register',
    );
    expect(app.get(HandlerRegistry).all()).toBe(before);
    await first.unregister();
    await handlers.register('x', nothing, limited(2));
  });

  it('keeps a newer handler when an old registration is unregistered again', async () => {
    const { handlers, run } = await boot();
    const old = await handlers.register('x', () => 'old');
    expect(await old.unregister()).toBe(true);
    await handlers.register('x', () => 'new');
    expect(await old.unregister()).toBe(false);
    expect(await run('x')).toBe('new');
  });

  it('replaces a decorated method before the boot, unless a schedule needs the method', async () => {
    const { app, handlers, run } = await compile({ providers: [Decorated] });
    await handlers.unregister(Double);
    await handlers.register(Double, (items) => items.map(({ payload }) => -payload.n), {
      chunk: { size: 2, wait: 1 },
    });
    await app.init();
    expect(await run('double', { n: 2 })).toBe(-2);
    await expect(handlers.unregister('report')).rejects.toThrow('the schedule "yearly"');
    expect(handlers.has('report')).toBe(true);
  });

  it('decodes the payload for a failure handler that was registered by name before its job', async () => {
    const { handlers, run } = await boot();
    const failed = new Promise((resolve) => void handlers.registerFailureHandler('x', resolve));
    const job = defineJob('x', { schema: z.string().transform(Number), maxRetries: 0 });
    await handlers.register(job, () => Promise.reject(new Error('broken')));
    await expect(run('x', '7')).rejects.toThrow('broken');
    expect(await failed).toBe(7);
  });

  it.each([Scope.DEFAULT, Scope.REQUEST, Scope.TRANSIENT])(
    'applies a global guard of scope %i',
    async (scope) => {
      @Injectable({ scope })
      class Guard {
        canActivate = (context: ExecutionContext) => context.getArgByIndex(0) === 'allowed';
      }
      const { handlers, run } = await boot(
        { providers: [{ provide: APP_GUARD, useClass: Guard, scope }] },
        { enhancers: { guards: true } },
      );
      await handlers.register('x', () => of(1), { maxRetries: 0 });
      expect(await run('x', 'allowed')).toBe(1);
      await expect(run('x', 'other')).rejects.toThrow('GUARD_REFUSED');
    },
  );

  it('gives enqueueNamed the configured definition in a process without a worker', async () => {
    const { handlers, scheduler } = await boot(
      {},
      { worker: false, overrides: { jobs: { x: { lane: 'slow' } } } },
    );
    await handlers.register('x', nothing, { priority: 'high', transactional: true });
    const { id } = await scheduler.enqueueNamed('x', null);
    expect(await scheduler.get(id)).toMatchObject({ lane: 'slow', priority: 'high', executions: 0 });
    const { definition } = await handlers.registerFailureHandler(defineJob('x'), nothing);
    expect(definition.lane).toBe('slow');
  });

  it('defines a name in its own instance, and refuses the definition of another instance', async () => {
    const { app, handlers } = await boot({
      imports: [RatchetModule.forRoot({ name: 'b', store: memoryStore() })],
    });
    const ofB = app.get<RatchetHandlers>(getRatchetToken(RatchetHandlers, 'b'));
    const { definition } = await ofB.register<null>('x', (_, { instance }) => instance);
    const job = await app.get(RatchetInstances).get('b').scheduler.enqueue(definition, null);
    expect(await job.result()).toBe('b');
    expect(handlers.has('x')).toBe(false);
    await expect(ofB.register(Double, () => 1)).rejects.toThrow('WRONG_INSTANCE');
  });

  it('counts the lane of a later handler as served', async () => {
    const { app, handlers } = await boot();
    await handlers.register('x', nothing, { lane: 'late' });
    expect(app.get(LaneWatch).served).toContain('late');
  });

  it('does not hang during or after the shutdown', async () => {
    const { app, handlers } = await boot();
    opened = undefined;
    await Promise.all([app.close(), handlers.register('during', nothing, { lane: 'a' })]);
    await handlers.register('after', nothing, { lane: 'b', concurrency: 1 });
    expect(await handlers.unregister('during')).toBe(true);
  });

  it.each([
    ['before', compile],
    ['after', boot],
  ])('takes 5 000 handlers %s the boot without listing all handlers for each', async (_, open) => {
    const { app, handlers } = await open();
    const all = jest.spyOn(app.get(HandlerRegistry), 'all');
    const limits = [defineLimit('shared', { concurrency: 1 })];
    await Promise.all(
      Array.from({ length: 5_000 }, (_, n) => handlers.register(`job${n}`, nothing, { limits })),
    );
    expect(all.mock.calls.length).toBeLessThan(50);
  });
});

/** Only the compiler checks this function. */
export async function types(handlers: RatchetHandlers): Promise<void> {
  const { definition } = await handlers.register(Double, ({ n }, ctx) => of(n + ctx.payload.n));
  definition satisfies JobDefinition<{ n: number }, { n: number }, number>;
  await handlers.register('x', ({ id }: { id: string }) => id, {
    concurrency: { limit: 1, key: ({ id }) => id },
  });
  await handlers.register<{ id: string }>('x', (items) => items[0]?.payload.id, {
    chunk: { size: 2, key: ({ id }) => id },
  });
  await handlers.register<string>('x', (sql, ctx) => ctx.manager.query(sql), {
    transactional: true,
    lane: 'a',
  });
  await handlers.register(Double, (_, ctx: JobTransactionContext<{ own: number }>) => ctx.transaction.own, {
    transactional: true,
  });
  await handlers.registerFailureHandler(Double, ({ n }, error) => n.toFixed() + error.jobId);
  await handlers.register(
    Double,
    (_, ctx) => ctx.maxRetries,
    handlers.has('x') ? { transactional: true } : {},
  );
  await handlers.register(Double, (_, ctx) => ctx.createdAt.getTime(), { transactional: true });
  await handlers.register(Double, (items) => items.map(({ ctx }) => ctx.maxRetries + 1), {
    chunk: { size: 2 },
  });
  await handlers.registerFailureHandler(Double, (_, __, ctx) => ctx.isLastAttempt satisfies boolean);
  // @ts-expect-error -- the result must be a number
  await handlers.register(Double, () => 'two');
  // @ts-expect-error -- the payload has no id
  await handlers.register(Double, ({ id }: { id: number }) => id);
  // @ts-expect-error -- the option belongs in defineJob
  await handlers.register(Double, () => 1, { concurrency: 5 });
  // @ts-expect-error -- the handler is not transactional
  await handlers.register('x', (_, ctx: JobTransactionContext) => ctx.jobId);
}

/** A driver passes on its own type parameters. */
export async function genericTypes<P, R>(
  handlers: RatchetHandlers,
  job: JobDefinition<P, P, R>,
  run: (payload: P) => Promise<R>,
): Promise<void> {
  await handlers.register(job, run);
  await handlers.register('x', run);
  await handlers.register<P>('x', (payload) => run(payload), { concurrency: 1 });
}
