import { afterEach, describe, expect, it } from '@jest/globals';
import { Inject, Injectable, Module, type ModuleMetadata, type Provider, Scope } from '@nestjs/common';
import { DiscoveryModule, DiscoveryService, REQUEST } from '@nestjs/core';
import { Test, type TestingModule } from '@nestjs/testing';
import { z } from 'zod';
import { DiscoveredHandlers } from '../../../lib/nest/handlers/invoker.js';
import { JobMetadataAccessor } from '../../../lib/nest/handlers/job-metadata.accessor.js';
import { Job, OnJobFailure } from '../../../lib/nest/handlers/job.decorator.js';
import { JobExplorer } from '../../../lib/nest/handlers/job.explorer.js';
import { Recurring } from '../../../lib/nest/handlers/recurring.decorator.js';
import { defineJob } from '../../../lib/jobs/definition/define-job.js';
import { type JobContext, type TransactionalJobContext } from '../../../lib/jobs/definition/job-context.js';
import { type PayloadOf } from '../../../lib/jobs/definition/job-definition.js';

let app: TestingModule | undefined;
afterEach(async () => {
  await app?.close();
  app = undefined;
});

/** Boots an app with discovery and nothing else of the engine. */
async function discover(
  metadata: ModuleMetadata | Provider[],
  timeZone = 'UTC',
  payloadBytes = 1_000,
): Promise<DiscoveredHandlers> {
  const { providers = [], imports = [] } = Array.isArray(metadata) ? { providers: metadata } : metadata;
  const building = Test.createTestingModule({
    imports: [DiscoveryModule, ...imports],
    providers: [
      ...providers,
      {
        provide: DiscoveredHandlers,
        useFactory: (discovery: DiscoveryService) =>
          new DiscoveredHandlers(
            new JobExplorer(discovery, new JobMetadataAccessor(), undefined, {
              timeZone,
              payloadBytes,
            }),
          ),
        inject: [DiscoveryService],
      },
    ],
  });
  const made = await building.compile();
  await made.init();
  app = made;
  return made.get(DiscoveredHandlers);
}

const refusal = (code: string, message: RegExp) =>
  expect.objectContaining({ code, message: expect.stringMatching(message) });

const schedulesOf = (handlers: DiscoveredHandlers) => handlers.schedules().map(({ spec }) => spec);
const CONTEXT = { jobId: 'j' } as unknown as JobContext;
const call = (handlers: DiscoveredHandlers, name: string, payload: unknown = null): Promise<unknown> => {
  const handler = handlers.find(name);
  if (!handler) throw new Error(`no handler of ${name}`);
  return Promise.resolve(handler.invoke(payload, CONTEXT));
};

const Send = defineJob<{ list: string }>('send', { lane: 'mail', priority: 'high' });
const Sized = defineJob('sized', { schema: z.object({ width: z.string().transform(Number) }) });

describe('a @Recurring method', () => {
  it('becomes a schedule with default settings, and the handler of its jobs', async () => {
    @Injectable()
    class ReportJobs {
      @Recurring('0 6 * * *', { id: 'digest' })
      daily(...parameters: unknown[]): unknown {
        return parameters;
      }
    }
    const handlers = await discover([ReportJobs]);
    expect(handlers.schedules()).toEqual([
      {
        jobName: 'digest#recurring',
        takesPayload: false,
        spec: {
          id: 'digest',
          name: 'digest',
          expression: '0 6 * * *',
          timeZone: 'UTC',
          origin: 'annotation',
          owner: 'ReportJobs.daily',
          misfire: 'once',
          overlap: 'skip',
          jitterMs: 0,
          scope: 'cluster',
          enabled: true,
          businessKey: undefined,
          template: {
            name: 'digest#recurring',
            version: 1,
            lane: 'default',
            priority: 2,
            payload: 'null',
            maxRetries: undefined,
            backoff: undefined,
            timeoutMs: undefined,
            tags: [],
          },
        },
      },
    ]);
    expect(handlers.all().map(({ definition, owner }) => [definition.name, owner])).toEqual([
      ['digest#recurring', 'ReportJobs.daily'],
    ]);
    expect(handlers.find('digest#recurring')?.definition.maxRetries).toBeUndefined();
    expect(await call(handlers, 'digest#recurring')).toEqual([CONTEXT]);
  });

  it('applies its options to the job definition and to the schedule', async () => {
    @Injectable()
    class ReportJobs {
      @Recurring('@daily', {
        id: 'digest',
        name: 'Daily digest',
        timeZone: 'Europe/Lisbon',
        enabled: false,
        lane: 'reports',
        priority: 'low',
        maxRetries: 2,
        backoff: { type: 'fixed', delay: '5s' },
        timeout: '10m',
        tags: ['reports', 'daily', 'reports'],
        misfire: 'skip',
        overlap: 'queue',
        jitter: '30s',
        payload: { kind: 'short' },
      })
      daily(...parameters: unknown[]): unknown {
        return parameters;
      }
    }
    const handlers = await discover([ReportJobs], 'America/New_York');
    expect(schedulesOf(handlers)).toMatchObject([
      {
        name: 'Daily digest',
        timeZone: 'Europe/Lisbon',
        enabled: false,
        misfire: 'skip',
        overlap: 'queue',
        jitterMs: 30_000,
        template: {
          lane: 'reports',
          priority: 1,
          payload: '{"kind":"short"}',
          maxRetries: undefined,
          timeoutMs: undefined,
          tags: ['reports', 'daily'],
        },
      },
    ]);
    expect(handlers.find('digest#recurring')?.definition).toMatchObject({
      lane: 'reports',
      priority: 'low',
      maxRetries: 2,
      backoff: { type: 'fixed', delayMs: 5_000 },
      timeoutMs: 600_000,
    });
    expect(handlers.lanes()).toContain('reports');
    expect(await call(handlers, 'digest#recurring', { kind: 'short' })).toEqual([{ kind: 'short' }, CONTEXT]);
  });

  it('uses the time zone of the module unless it sets timeZone', async () => {
    @Injectable()
    class ReportJobs {
      @Recurring('0 6 * * *', { id: 'here' })
      @Recurring('0 6 * * *', { id: 'there', timeZone: 'utc' })
      daily(): void {}
    }
    const handlers = await discover([ReportJobs], 'Europe/Lisbon');
    expect(schedulesOf(handlers).map(({ id, timeZone }) => [id, timeZone])).toEqual([
      ['there', 'UTC'],
      ['here', 'Europe/Lisbon'],
    ]);
  });

  it('has the default id Class.method, with the class of the instance', async () => {
    abstract class Base {
      @Recurring('0 6 * * *')
      run(): string {
        return this.constructor.name;
      }
    }
    @Injectable()
    class North extends Base {}
    @Injectable()
    class South extends Base {}
    const handlers = await discover([North, South]);
    expect(schedulesOf(handlers).map(({ id, owner }) => [id, owner])).toEqual([
      ['North.run', 'North.run'],
      ['South.run', 'South.run'],
    ]);
    expect(await call(handlers, 'South.run#recurring')).toBe('South');
  });

  it('needs an id when its class is anonymous', async () => {
    class Anonymous {
      @Recurring('0 6 * * *')
      run(): void {}
    }
    Object.defineProperty(Anonymous, 'name', { value: '' });
    await expect(discover([{ provide: 'x', useClass: Anonymous }])).rejects.toEqual(
      refusal('INVALID_RECURRING_OPTION', /an anonymous class\.run: id .*Set the option id in @Recurring/),
    );
  });

  it('gets a new instance for each execution when its provider is request-scoped', async () => {
    let made = 0;
    @Injectable({ scope: Scope.REQUEST })
    class ScopedJobs {
      readonly instance = (made += 1);
      constructor(@Inject(REQUEST) readonly context: JobContext) {}

      @Recurring({ every: '1m' }, { id: 'scoped' })
      run(): unknown {
        return [this.instance, this.context.jobId];
      }
    }
    const handlers = await discover([ScopedJobs]);
    expect(await call(handlers, 'scoped#recurring')).toEqual([1, 'j']);
    expect(await call(handlers, 'scoped#recurring')).toEqual([2, 'j']);
  });

  it('is rejected on a transient provider', async () => {
    @Injectable({ scope: Scope.TRANSIENT })
    class Transients {
      @Recurring('0 6 * * *', { id: 'digest' })
      run(): void {}
    }
    await expect(discover([Transients])).rejects.toEqual(
      refusal('TRANSIENT_HANDLER', /Transients\.run: @Recurring\("digest"\) cannot be used in a transient/),
    );
  });

  it("with the scope 'node' is a schedule, but adds no job handler and no lane", async () => {
    @Injectable()
    class Caches {
      @Recurring({ every: '1m' }, { id: 'cache', scope: 'node', overlap: 'queue' })
      refresh(): string {
        return 'fresh';
      }
    }
    const handlers = await discover([Caches]);
    expect(schedulesOf(handlers)).toMatchObject([{ id: 'cache', scope: 'node', overlap: 'queue' }]);
    expect(handlers.all()).toEqual([]);
    expect(handlers.lanes()).toEqual([]);
    expect(await call(handlers, 'cache#recurring')).toBe('fresh');
  });

  it.each([
    ['that is not JSON', { at: new Date(0) }, /payload\.at/],
    ['that is too large', { text: 'x'.repeat(1_000) }, /1000 bytes/],
  ])('is rejected at boot with a payload %s', async (_, payload, message) => {
    @Injectable()
    class ReportJobs {
      @Recurring('0 6 * * *', { id: 'digest', payload: payload as never })
      daily(): void {}
    }
    const refused = discover([ReportJobs]);
    await expect(refused).rejects.toEqual(
      refusal('RECURRING_BAD_PAYLOAD', /ReportJobs\.daily: .*@Recurring "digest"/),
    );
    await expect(refused).rejects.toThrow(message);
  });
});

describe('@Recurring together with @Job', () => {
  it("creates jobs of that definition, with the definition's settings and the payload", async () => {
    @Injectable()
    class MailJobs {
      @Recurring('0 6 * * *', { id: 'mornings', payload: { list: 'a' } })
      @Job(Send)
      @Recurring('0 18 * * *', {
        id: 'evenings',
        payload: { list: 'b' },
        lane: 'evening',
        priority: 'low',
        maxRetries: 4,
        timeout: '1m',
      })
      send(payload: unknown, context: unknown): unknown {
        return [payload, context];
      }
    }
    const handlers = await discover([MailJobs]);
    expect(handlers.all().map(({ definition }) => definition)).toEqual([Send]);
    expect(handlers.schedules().map(({ jobName, takesPayload }) => [jobName, takesPayload])).toEqual([
      ['send', true],
      ['send', true],
    ]);
    expect(schedulesOf(handlers).map(({ template }) => template)).toMatchObject([
      {
        name: 'send',
        lane: 'evening',
        priority: 1,
        payload: '{"list":"b"}',
        maxRetries: 4,
        timeoutMs: 60_000,
      },
      { name: 'send', lane: 'mail', priority: 3, payload: '{"list":"a"}', maxRetries: undefined },
    ]);
    expect(handlers.lanes()).toEqual(['mail', 'evening', 'mail']);
    expect(await call(handlers, 'send', { list: 'a' })).toEqual([{ list: 'a' }, CONTEXT]);
  });

  it('uses the retries of the definition when the definition sets maxRetries', async () => {
    const Stubborn = defineJob('stubborn', { maxRetries: 7 });
    @Injectable()
    class Jobs {
      @Job(Stubborn)
      @Recurring('0 6 * * *', { id: 'digest' })
      run(): void {}
    }
    const [spec] = schedulesOf(await discover([Jobs]));
    expect(spec?.template).toMatchObject({ maxRetries: undefined, payload: 'null' });
  });

  it('stores a payload that the schema accepts, and rejects an invalid payload at boot', async () => {
    @Injectable()
    class Right {
      @Job(Sized)
      @Recurring('0 6 * * *', { id: 'resize', payload: { width: '3' } as never })
      run(payload: PayloadOf<typeof Sized>): unknown {
        return payload;
      }
    }
    @Injectable()
    class Wrong {
      @Recurring('0 6 * * *', { id: 'resize', payload: { width: 3 } })
      @Job(Sized)
      run(payload: PayloadOf<typeof Sized>): unknown {
        return payload;
      }
    }
    const [spec] = schedulesOf(await discover([Right]));
    expect(spec?.template.payload).toBe('{"width":"3"}');
    await expect(discover([Wrong])).rejects.toEqual(
      refusal(
        'RECURRING_BAD_PAYLOAD',
        /Wrong\.run: The payload of @Recurring "resize" was rejected\. .*payload\.width/,
      ),
    );
  });

  it('awaits an asynchronous schema at boot', async () => {
    const Slow = defineJob('slow', {
      schema: z.object({ n: z.number() }).refine(async ({ n }) => Promise.resolve(n > 0)),
    });
    @Injectable()
    class Wrong {
      @Job(Slow)
      @Recurring('0 6 * * *', { id: 'slow', payload: { n: 0 } })
      run(payload: PayloadOf<typeof Slow>): unknown {
        return payload;
      }
    }
    await expect(discover([Wrong])).rejects.toMatchObject({ code: 'RECURRING_BAD_PAYLOAD' });
  });

  it("is rejected with the scope 'node', and with @OnJobFailure instead of @Job", async () => {
    @Injectable()
    class Caches {
      @Job(Send)
      @Recurring('0 6 * * *', { id: 'x', scope: 'node', payload: { list: 'a' } })
      run(payload: { list: string }): unknown {
        return payload;
      }
    }
    await expect(discover([Caches])).rejects.toEqual(
      refusal('INVALID_RECURRING_OPTION', /Caches\.run: scope "node" cannot be combined with @Job\("send"\)/),
    );
    @Injectable()
    class Failures {
      @OnJobFailure(Send)
      @Recurring('0 6 * * *', { id: 'x', payload: { list: 'a' } })
      run(payload: { list: string }): unknown {
        return payload;
      }
    }
    await expect(discover([Failures])).rejects.toEqual(
      refusal(
        'JOB_DECORATOR_MISPLACED',
        /Failures\.run: @Recurring cannot be combined with @OnJobFailure\("send"\)/,
      ),
    );
  });

  it('is transactional when @Job sets transactional', async () => {
    @Injectable()
    class Jobs {
      @Job(Send, { transactional: true })
      @Recurring('0 6 * * *', { id: 'x', payload: { list: 'a' } })
      run(_payload: { list: string }, context: TransactionalJobContext): unknown {
        return context;
      }
    }
    expect((await discover([Jobs])).find('send')?.transactional).toBeDefined();
  });
});

describe('the same id in two @Recurring decorators', () => {
  it('is rejected with an error that names both methods', async () => {
    @Injectable()
    class One {
      @Recurring('0 6 * * *', { id: 'digest' })
      run(): void {}
    }
    @Injectable()
    class Other {
      @Recurring('0 7 * * *', { id: 'digest' })
      run(): void {}
    }
    await expect(discover([One, Other])).rejects.toEqual(
      refusal('DUPLICATE_SCHEDULE', /Other\.run: The schedule id "digest" is already used by One\.run/),
    );
  });

  it('is rejected when both decorators are on one method', async () => {
    @Injectable()
    class Jobs {
      @Recurring('0 6 * * *', { id: 'digest' })
      @Recurring('0 7 * * *', { id: 'digest' })
      run(): void {}
    }
    await expect(discover([Jobs])).rejects.toMatchObject({ code: 'DUPLICATE_SCHEDULE' });
  });

  it('is rejected when two modules provide the class, and the error names both modules', async () => {
    @Injectable()
    class Jobs {
      @Recurring('0 6 * * *', { id: 'digest' })
      run(): void {}
    }
    @Module({ providers: [Jobs] })
    class OneModule {}
    @Module({ providers: [Jobs] })
    class OtherModule {}
    await expect(discover({ imports: [OneModule, OtherModule] })).rejects.toEqual(
      refusal(
        'DUPLICATE_SCHEDULE',
        /Jobs\.run \(in O\w+Module\): The schedule id "digest" is already used by Jobs\.run \(in O\w+Module\)\. Both modules list Jobs in their "providers"/,
      ),
    );
  });

  it('gives one schedule when one instance is provided under several tokens', async () => {
    @Injectable()
    class Jobs {
      @Recurring('0 6 * * *', { id: 'digest' })
      run(): void {}
    }
    const handlers = await discover([
      Jobs,
      { provide: 'alias', useExisting: Jobs },
      { provide: 'handed on', useFactory: (jobs: Jobs) => jobs, inject: [Jobs] },
    ]);
    expect(handlers.schedules()).toHaveLength(1);
  });
});
