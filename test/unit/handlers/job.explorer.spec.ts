import { afterEach, describe, expect, it, jest } from '@jest/globals';
import { Controller, Inject, Injectable, Module, type ModuleMetadata, Scope } from '@nestjs/common';
import { DiscoveryModule, DiscoveryService, ModuleRef, REQUEST } from '@nestjs/core';
import { Test, type TestingModule } from '@nestjs/testing';
import { DiscoveredHandlers } from '../../../lib/nest/handlers/invoker.js';
import { JobMetadataAccessor } from '../../../lib/nest/handlers/job-metadata.accessor.js';
import { Job, OnJobFailure } from '../../../lib/nest/handlers/job.decorator.js';
import { JobExplorer } from '../../../lib/nest/handlers/job.explorer.js';
import { JOB_MARK } from '../../../lib/nest/handlers/marks.js';
import { defineJob } from '../../../lib/jobs/definition/define-job.js';
import { type JobContext } from '../../../lib/jobs/definition/job-context.js';

let app: TestingModule | undefined;
afterEach(async () => {
  await app?.close();
  app = undefined;
});

/** Boots an app with discovery and nothing else of the engine. */
async function discover(metadata: ModuleMetadata): Promise<DiscoveredHandlers> {
  app = await Test.createTestingModule({
    ...metadata,
    imports: [DiscoveryModule, ...(metadata.imports ?? [])],
    providers: [
      ...(metadata.providers ?? []),
      {
        provide: DiscoveredHandlers,
        useFactory: (discovery: DiscoveryService) =>
          new DiscoveredHandlers(new JobExplorer(discovery, new JobMetadataAccessor())),
        inject: [DiscoveryService],
      },
    ],
  }).compile();
  await app.init();
  return app.get(DiscoveredHandlers);
}

function run(
  handlers: DiscoveredHandlers,
  name: string,
  payload: unknown = 'payload',
  context: unknown = {},
): Promise<unknown> {
  const handler = handlers.find(name);
  if (!handler) throw new Error(`no handler of ${name}`);
  return Promise.resolve(handler.invoke(payload, context as JobContext));
}

const refusal = (code: string, message: RegExp) =>
  expect.objectContaining({ code, message: expect.stringMatching(message) });

const Send = defineJob('send');

@Injectable()
class Mailer {
  readonly name = 'mailer';
}

@Injectable()
class MailJobs {
  constructor(readonly mailer: Mailer) {}

  @Job('mail.send')
  async send(payload: unknown, context: JobContext): Promise<unknown> {
    return { by: this.mailer.name, payload, jobId: context.jobId };
  }
}

describe('handler discovery', () => {
  it('makes handlers available to a module that is initialised earlier', async () => {
    let found: unknown;
    @Injectable()
    class Early {
      constructor(private readonly modules: ModuleRef) {}
      onModuleInit(): void {
        found = this.modules.get(DiscoveredHandlers, { strict: false }).find('late')?.owner;
      }
    }
    @Module({ providers: [Early] })
    class EarlyModule {}
    @Injectable()
    class LateJobs {
      @Job('late', { lane: 'mail' })
      run(): void {}
    }
    await discover({ imports: [EarlyModule], providers: [LateJobs] });
    expect(found).toBe('LateJobs.run');
  });

  it('finds a singleton and calls the method on it with payload and context', async () => {
    const handlers = await discover({ providers: [Mailer, MailJobs] });
    expect(handlers.all().map(({ owner, definition }) => [owner, definition.name])).toEqual([
      ['MailJobs.send', 'mail.send'],
    ]);
    expect(await run(handlers, 'mail.send', 1, { jobId: 'j' })).toEqual({
      by: 'mailer',
      payload: 1,
      jobId: 'j',
    });
    expect(handlers.find('mail.sent')).toBeUndefined();
  });

  it('calls a spy that a test put on the instance', async () => {
    const handlers = await discover({ providers: [Mailer, MailJobs] });
    jest.spyOn(app!.get(MailJobs), 'send').mockResolvedValue('spied');
    expect(await run(handlers, 'mail.send')).toBe('spied');
  });

  it('passes a synchronous throw on to the execution', async () => {
    @Injectable()
    class Jobs {
      @Job('throws')
      run(): void {
        throw new Error('at once');
      }
    }
    const handlers = await discover({ providers: [Jobs] });
    expect(() => run(handlers, 'throws')).toThrow('at once');
  });

  it('finds handlers of values, factories, inherited methods, private methods, symbols and controllers', async () => {
    const bySymbol = Symbol('bySymbol');
    class Value {
      @Job('value')
      run(): string {
        return 'value';
      }
    }
    class Made extends Value {
      @Job('made')
      override run(): string {
        return 'made';
      }
    }
    abstract class Base {
      @Job('inherited')
      protected run(): string {
        return this.constructor.name;
      }
    }
    @Injectable()
    class Derived extends Base {}
    @Injectable()
    class Odd {
      @Job('private')
      // oxlint-disable-next-line no-unused-private-class-members -- the explorer finds it
      private hidden(): string {
        return 'private';
      }
      @Job('symbol')
      [bySymbol](): string {
        return 'symbol';
      }
      get explosive(): never {
        throw new Error('a getter ran');
      }
      static helper(): void {}
    }
    @Controller()
    class Desk {
      @Job('controller')
      run(): string {
        return 'controller';
      }
    }
    const handlers = await discover({
      controllers: [Desk],
      providers: [
        { provide: 'VALUE', useValue: new Value() },
        { provide: 'MADE', useFactory: async () => new Made() },
        Derived,
        Odd,
      ],
    });
    for (const name of ['value', 'made', 'private', 'symbol', 'controller']) {
      expect(await run(handlers, name)).toBe(name);
    }
    expect(await run(handlers, 'inherited')).toBe('Derived');
    expect(handlers.find('inherited')?.owner).toBe('Derived.run');
  });

  it('ignores value providers of any type', async () => {
    const { proxy, revoke } = Proxy.revocable({}, {});
    revoke();
    const values: unknown[] = [
      Object.create(null),
      null,
      undefined,
      0,
      '',
      Symbol('x'),
      () => 1,
      new Map(),
      [proxy],
    ];
    const handlers = await discover({
      providers: [
        ...values.map((useValue, index) => ({ provide: `value${index}`, useValue })),
        Mailer,
        MailJobs,
      ],
    });
    expect(handlers.all()).toHaveLength(1);
  });

  it('skips aliases, and registers an instance with two tokens only once', async () => {
    const handlers = await discover({
      providers: [
        Mailer,
        MailJobs,
        { provide: 'ALIAS', useExisting: MailJobs },
        { provide: 'SAME', useFactory: (jobs: MailJobs) => jobs, inject: [MailJobs] },
      ],
    });
    expect(handlers.all()).toHaveLength(1);
  });

  it('registers the job of a decorated override, and not the job of the base method', async () => {
    class Base {
      @Job('base')
      run(): string {
        return 'base';
      }
    }
    @Injectable()
    class Override extends Base {
      @Job('override')
      override run(): string {
        return 'override';
      }
    }
    const handlers = await discover({ providers: [Override] });
    expect(handlers.all().map((handler) => handler.definition.name)).toEqual(['override']);
  });

  it('finds a decorated method that was copied from a mixin', async () => {
    class Mixin {
      @Job('mixed.in')
      run(): string {
        return 'mixed in';
      }
    }
    @Injectable()
    class Host {}
    Object.defineProperty(Host.prototype, 'run', Object.getOwnPropertyDescriptor(Mixin.prototype, 'run')!);
    expect(await run(await discover({ providers: [Host] }), 'mixed.in')).toBe('mixed in');
  });

  describe('rejects at boot', () => {
    it('an override without @Job, and names both methods', async () => {
      class Base {
        @Job('hidden')
        run(): void {}
      }
      @Injectable()
      class Silent extends Base {
        override run(): void {}
      }
      await expect(discover({ providers: [Silent] })).rejects.toEqual(
        refusal(
          'HANDLER_HIDDEN',
          /Silent\.run overrides Base\.run, but does not have its decorator @Job\("hidden"\)/,
        ),
      );
    });

    it('a decorator above @Job that replaces the method, unless it copies the metadata', async () => {
      const wrap =
        (copy: boolean) =>
        (_target: object, _key: string | symbol, descriptor: PropertyDescriptor): void => {
          const original = descriptor.value as (...parameters: unknown[]) => unknown;
          const wrapper = function (this: unknown, ...parameters: unknown[]): unknown {
            return ['wrapped', original.apply(this, parameters)];
          };
          if (copy) Reflect.defineMetadata(JOB_MARK, Reflect.getMetadata(JOB_MARK, original), wrapper);
          descriptor.value = wrapper;
        };
      @Injectable()
      class Copied {
        @wrap(true)
        @Job('copied')
        run(): string {
          return 'it';
        }
      }
      @Injectable()
      class Replaced {
        @wrap(false)
        @Job('replaced')
        run(): void {}
      }
      expect(await run(await discover({ providers: [Copied] }), 'copied')).toEqual(['wrapped', 'it']);
      await app?.close();
      await expect(discover({ providers: [Replaced] })).rejects.toEqual(
        refusal('HANDLER_HIDDEN', /Replaced\.run: A decorator above @Job\("replaced"\)/),
      );
    });

    it('two handlers for one job, and names both classes', async () => {
      @Injectable()
      class Other {
        @Job('mail.send', { lane: 'slow' })
        post(): void {}
      }
      await expect(discover({ providers: [Mailer, MailJobs, Other] })).rejects.toEqual(
        refusal('DUPLICATE_HANDLER', /Other\.post: Job "mail\.send" .*MailJobs\.send.*differ in lane/),
      );
    });

    it('a base class and its subclass when both are providers', async () => {
      @Injectable()
      class Special extends MailJobs {}
      await expect(discover({ providers: [Mailer, MailJobs, Special] })).rejects.toEqual(
        refusal('DUPLICATE_HANDLER', /Special\.send: .*MailJobs\.send/),
      );
    });

    it('a class that two modules provide, and names both modules', async () => {
      @Module({ providers: [Mailer, MailJobs] })
      class Orders {}
      @Module({ providers: [Mailer, MailJobs] })
      class Invoices {}
      await expect(discover({ imports: [Orders, Invoices] })).rejects.toEqual(
        refusal(
          'DUPLICATE_HANDLER',
          /MailJobs\.send \(in Invoices\): .*MailJobs\.send \(in Orders\)\. Both modules list MailJobs in their "providers"/,
        ),
      );
    });

    it('a class that one module creates twice, and names useExisting', async () => {
      const providers = [Mailer, MailJobs, { provide: 'jobs', useClass: MailJobs }];
      await expect(discover({ providers })).rejects.toEqual(
        refusal('DUPLICATE_HANDLER', /creates MailJobs twice\. .*"useExisting"/),
      );
    });

    it('two failure handlers for one job, but accepts a failure handler next to the job handler', async () => {
      @Injectable()
      class First {
        @OnJobFailure(Send)
        tell(): void {}
        @Job(Send)
        send(): void {}
      }
      @Injectable()
      class Second {
        @OnJobFailure(defineJob('send', { version: 2 }))
        tell(): void {}
      }
      const handlers = await discover({ providers: [First] });
      expect(
        handlers.all().map(({ owner, definition, failureOf }) => [owner, definition.name, failureOf]),
      ).toEqual([
        ['First.tell', 'send#failed', Send],
        ['First.send', 'send', undefined],
      ]);
      await app?.close();
      await expect(discover({ providers: [First, Second] })).rejects.toEqual(
        refusal(
          'DUPLICATE_HANDLER',
          /Second\.tell: The failure of job "send" .*by First\.tell, .*differ in version\. A job can have only one failure handler/,
        ),
      );
    });

    it('a failure handler that is transient, or hidden by an override', async () => {
      class Base {
        @OnJobFailure(Send)
        tell(): void {}
      }
      @Injectable()
      class Silent extends Base {
        override tell(): void {}
      }
      @Injectable({ scope: Scope.TRANSIENT })
      class Fleeting extends Base {}
      await expect(discover({ providers: [Silent] })).rejects.toEqual(
        refusal(
          'HANDLER_HIDDEN',
          /Silent\.tell overrides Base\.tell, but does not have its decorator @OnJobFailure\("send"\)/,
        ),
      );
      await expect(discover({ providers: [Fleeting] })).rejects.toEqual(
        refusal('TRANSIENT_HANDLER', /Fleeting\.tell: @OnJobFailure\("send"\)/),
      );
    });

    it('a handler in a transient provider', async () => {
      @Injectable({ scope: Scope.TRANSIENT })
      class Fleeting {
        @Job('fleeting')
        run(): void {}
      }
      await expect(discover({ providers: [Fleeting] })).rejects.toEqual(
        refusal('TRANSIENT_HANDLER', /Fleeting\.run: .*"fleeting"/),
      );
    });
  });

  describe('request-scoped providers', () => {
    @Injectable({ scope: Scope.REQUEST })
    class Scoped {
      static made = 0;
      readonly number = ++Scoped.made;
      constructor(@Inject(REQUEST) private readonly context: JobContext) {}
      get jobId(): string {
        return this.context.jobId;
      }
    }

    @Injectable()
    class ScopedJobs {
      constructor(private readonly scoped: Scoped) {}
      @Job('scoped')
      run(payload: unknown, context: JobContext): unknown {
        return {
          number: this.scoped.number,
          jobId: this.scoped.jobId,
          payload,
          same: context.jobId === this.scoped.jobId,
        };
      }
    }

    it('get an instance for each execution, with the context as REQUEST', async () => {
      Scoped.made = 0;
      const handlers = await discover({ providers: [Scoped, ScopedJobs] });
      expect(Scoped.made).toBe(0);
      const results = await Promise.all([
        run(handlers, 'scoped', 1, { jobId: 'a' }),
        run(handlers, 'scoped', 2, { jobId: 'b' }),
      ]);
      expect(results).toEqual([
        { number: 1, jobId: 'a', payload: 1, same: true },
        { number: 2, jobId: 'b', payload: 2, same: true },
      ]);
    });

    it('get the class of their own module when another module uses the same token', async () => {
      @Injectable({ scope: Scope.REQUEST })
      class First {
        @Job('first')
        run(): string {
          return 'first';
        }
      }
      @Injectable({ scope: Scope.REQUEST })
      class Second {
        @Job('second')
        run(): string {
          return 'second';
        }
      }
      @Module({ providers: [{ provide: 'JOBS', useClass: First }] })
      class FirstModule {}
      @Module({ providers: [{ provide: 'JOBS', useClass: Second }] })
      class SecondModule {}
      const handlers = await discover({ imports: [FirstModule, SecondModule] });
      expect([await run(handlers, 'first'), await run(handlers, 'second')]).toEqual(['first', 'second']);
    });

    it('fail the execution, not the process, when their constructor throws', async () => {
      @Injectable({ scope: Scope.REQUEST })
      class Broken {
        constructor() {
          throw new Error('no instance today');
        }
        @Job('broken')
        run(): void {}
      }
      const handlers = await discover({ providers: [Broken] });
      await expect(run(handlers, 'broken')).rejects.toThrow('no instance today');
    });

    it('can be controllers', async () => {
      @Controller({ scope: Scope.REQUEST })
      class Desk {
        constructor(@Inject(REQUEST) private readonly context: JobContext) {}
        @Job('desk')
        run(): string {
          return this.context.jobId;
        }
      }
      const handlers = await discover({ controllers: [Desk] });
      expect(await run(handlers, 'desk', 1, { jobId: 'd' })).toBe('d');
    });
  });
});
