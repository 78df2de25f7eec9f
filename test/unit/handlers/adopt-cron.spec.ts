import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import {
  Controller,
  Inject,
  Injectable,
  type LoggerService,
  Module,
  type ModuleMetadata,
  Scope,
  type Type,
} from '@nestjs/common';
import { REQUEST } from '@nestjs/core';
import { Cron, Interval, ScheduleModule } from '@nestjs/schedule';
import { type TestingModule } from '@nestjs/testing';
import { RatchetModule, Recurring, RecurringScheduler } from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import { HandlerRegistry } from '../../../lib/jobs/handler-registry.js';
import { type JobContext } from '../../../lib/jobs/definition/job-context.js';
import { type ScheduleSpec } from '../../../lib/jobs/definition/recurrence.js';
import { Apps, ended } from '../../support/module/app.js';
import { useVirtualTime } from '../../support/time.js';

useVirtualTime();

const apps = new Apps();
let store: ReturnType<typeof memoryStore>;
let lines: string[] = [];

const collector: LoggerService = {
  log: (message: unknown, context: unknown) => void lines.push(`${String(context)}: ${String(message)}`),
  error: () => undefined,
  warn: (message: unknown) => void lines.push(`warning: ${String(message)}`),
};

beforeEach(() => {
  store = memoryStore();
});
afterEach(() => apps.closeAll());

async function boot(
  metadata: ModuleMetadata | Type[],
  options: { readonly adoptCron?: boolean; readonly worker?: boolean } = { adoptCron: true },
): Promise<TestingModule> {
  lines = [];
  const { imports = [], ...rest } = Array.isArray(metadata) ? { providers: metadata } : metadata;
  const ratchet = RatchetModule.forRoot({ store, worker: false, ...options });
  return apps.boot({ imports: [ratchet, ...imports], ...rest }, (builder) => builder.setLogger(collector));
}

const specsOf = (app: TestingModule): ScheduleSpec[] =>
  app
    .get(HandlerRegistry, { strict: false })
    .schedules()
    .map(({ spec }) => spec);

const refusal = (code: string, message: RegExp) =>
  expect.objectContaining({ code, message: expect.stringMatching(message) });

const context = { jobId: 'j' } as unknown as JobContext;
const ownZone = new Intl.DateTimeFormat().resolvedOptions().timeZone;

@Injectable()
class Reports {
  @Cron('0 6 * * *', { name: 'daily-digest', timeZone: 'Europe/Lisbon', waitForCompletion: true })
  digest(...given: unknown[]): unknown {
    return ['digest', given];
  }
  @Cron('*/5 * * * * *', { disabled: true, unrefTimeout: true })
  poll(): void {}
  @Interval(3_600_000)
  beat(): void {}
}

describe('adoptCron', () => {
  it('turns @Cron methods into schedules with equivalent settings', async () => {
    const app = await boot([Reports]);
    expect(specsOf(app)).toMatchObject([
      {
        id: 'daily-digest',
        owner: 'Reports.digest',
        expression: '0 6 * * *',
        timeZone: 'Europe/Lisbon',
        origin: 'annotation',
        scope: 'cluster',
        overlap: 'skip',
        misfire: 'skip',
        enabled: true,
      },
      {
        id: 'Reports.poll',
        expression: '*/5 * * * * *',
        timeZone: ownZone,
        overlap: 'allow',
        misfire: 'skip',
        enabled: false,
      },
    ]);
    expect(
      app.get(HandlerRegistry, { strict: false }).find('daily-digest#recurring')?.definition,
    ).toMatchObject({
      maxRetries: 0,
    });
  });

  it('calls the method as @nestjs/schedule does: on its instance, without parameters', async () => {
    const app = await boot([Reports]);
    const handler = app.get(HandlerRegistry, { strict: false }).find('daily-digest#recurring');
    expect(await handler?.invoke(null, context)).toEqual(['digest', []]);
  });

  it('logs each adopted method with its time zone', async () => {
    await boot([Reports]);
    expect(lines).toContain(
      'RatchetModule: adoptCron took over 2 @Cron methods: ' +
        '"daily-digest" (Reports.digest, "0 6 * * *", Europe/Lisbon), ' +
        `"Reports.poll" ("*/5 * * * * *", ${ownZone} as the time zone of this process, disabled). ` +
        'This process runs no jobs (worker: false). Worker nodes run each occurrence once in the whole cluster.',
    );
  });

  it('warns only about a cron expression that runs differently than it reads', async () => {
    @Injectable()
    class Syncs {
      @Cron('*/90 * * * *')
      run(): void {}
    }
    await boot([Reports, Syncs]);
    expect(lines.filter((line) => line.startsWith('warning'))).toEqual([
      expect.stringContaining('"*/90 * * * *" of Syncs.run runs as "0 * * * *"'),
    ]);
  });

  it('ignores @Cron methods and logs nothing when the option is off', async () => {
    const app = await boot([Reports], {});
    expect(specsOf(app)).toEqual([]);
    expect(lines.join('\n')).not.toMatch(/adoptCron|@Cron/);
  });

  it('logs that no method has @Cron when the app has none', async () => {
    await boot([]);
    expect(lines).toContain(
      'RatchetModule: adoptCron is enabled, but no method in this app has a @Cron decorator.',
    );
  });

  it('adopts methods of controllers, and inherited methods under the name of the subclass', async () => {
    class Base {
      @Cron('0 7 * * *')
      run(): void {}
    }
    @Injectable()
    class Mails extends Base {}
    @Controller()
    class Pages {
      @Cron('0 8 * * *')
      warm(): void {}
    }
    const app = await boot({ providers: [Mails], controllers: [Pages] });
    expect(specsOf(app).map(({ id }) => id)).toEqual(['Mails.run', 'Pages.warm']);
  });

  it('runs @Cron methods of request-scoped providers, which @nestjs/schedule cannot', async () => {
    @Injectable({ scope: Scope.REQUEST })
    class Scoped {
      constructor(@Inject(REQUEST) readonly request: unknown) {}
      @Cron('0 9 * * *')
      run(): unknown {
        return this.request;
      }
    }
    const app = await boot([Scoped]);
    const handler = app.get(HandlerRegistry, { strict: false }).find('Scoped.run#recurring');
    expect(await handler?.invoke(null, context)).toBe(context);
  });

  it('runs an occurrence as a job that is not retried', async () => {
    let calls = 0;
    @Injectable()
    class Failing {
      @Cron('0 0 1 1 *', { name: 'failing' })
      run(): never {
        calls += 1;
        throw new Error('no paper');
      }
    }
    const app = await boot([Failing], { adoptCron: true, worker: true });
    const { job } = await app.get(RecurringScheduler).trigger('failing');
    const end = await ended(app, job!.id);
    expect(end).toMatchObject({ name: 'failing#recurring', status: 'failed' });
    expect(calls).toBe(1);
  });
});

describe('adoptCron together with ScheduleModule', () => {
  const word = /ScheduleModule\.forRoot\(\{ cronJobs: false \}\)/;

  it('fails the boot and suggests cronJobs: false when ScheduleModule runs cron jobs', async () => {
    await expect(boot({ imports: [ScheduleModule.forRoot()], providers: [Reports] })).rejects.toEqual(
      refusal('CRON_STILL_LOCAL', word),
    );
  });

  it('also fails the boot when the options of ScheduleModule come from a factory', async () => {
    const schedule = ScheduleModule.forRootAsync({ useFactory: () => Promise.resolve({}) });
    await expect(boot({ imports: [schedule], providers: [Reports] })).rejects.toEqual(
      refusal('CRON_STILL_LOCAL', word),
    );
  });

  it('works with cronJobs: false', async () => {
    const app = await boot({ imports: [ScheduleModule.forRoot({ cronJobs: false })], providers: [Reports] });
    expect(specsOf(app)).toHaveLength(2);
  });
});

describe('adoptCron at boot', () => {
  const withOptions = (cronTime: unknown, options: object): Type => {
    @Injectable()
    class Jobs {
      run(): void {}
    }
    const descriptor = Object.getOwnPropertyDescriptor(Jobs.prototype, 'run');
    Cron(cronTime as string, options)(Jobs.prototype, 'run', descriptor!);
    return Jobs;
  };

  it.each([
    ['initialDelay', { initialDelay: 1_000 }, /Jobs\.run: .* initialDelay is 1000\. One node cannot delay/],
    ['threshold', { threshold: 500 }, /Jobs\.run: .* threshold is 500\. Remove the option/],
    ['utcOffset', { utcOffset: 120 }, /Jobs\.run: .* utcOffset is 120\. Set timeZone instead/],
    [
      'an option that @nestjs/schedule does not have',
      { runOnInit: true },
      /Jobs\.run: .* runOnInit is true\. /,
    ],
    ['an empty name', { name: '' }, /Jobs\.run: .* name is ""\. The option name must be a string/],
    [
      'a name that is not a string',
      { name: 7 },
      /Jobs\.run: .* name is 7\. The option name must be a string/,
    ],
  ])('rejects %s, and the error names the method', async (_what, options, message) => {
    await expect(boot([withOptions('0 6 * * *', options)])).rejects.toEqual(
      refusal('CRON_NOT_ADOPTABLE', message),
    );
  });

  it('rejects a Date as cronTime, and suggests runAt', async () => {
    await expect(boot([withOptions(new Date(), {})])).rejects.toEqual(
      refusal('CRON_NOT_ADOPTABLE', /Jobs\.run: .* cronTime is .*enqueue a job with runAt/),
    );
  });

  it('rejects an invalid expression or time zone, and names the class and method', async () => {
    await expect(boot([withOptions('61 * * * *', {})])).rejects.toEqual(
      refusal('RECURRING_BAD_EXPRESSION', /Jobs\.run/),
    );
    await expect(boot([withOptions('0 6 * * *', { timeZone: 'Mars/Olympus' })])).rejects.toEqual(
      refusal('RECURRING_BAD_TIME_ZONE', /Jobs\.run/),
    );
  });

  it('rejects two @Cron methods with the same name', async () => {
    @Injectable()
    class Other {
      @Cron('0 7 * * *', { name: 'daily-digest' })
      run(): void {}
    }
    await expect(boot([Reports, Other])).rejects.toEqual(
      refusal('DUPLICATE_SCHEDULE', /Other\.run: .*Reports\.digest\. Give each @Cron a unique name/),
    );
  });

  it('rejects a class that two modules provide', async () => {
    @Module({ providers: [Reports] })
    class One {}
    @Module({ providers: [Reports] })
    class Two {}
    await expect(boot({ imports: [One, Two] })).rejects.toMatchObject({ code: 'DUPLICATE_SCHEDULE' });
  });

  it('accepts one instance that is provided under two tokens', async () => {
    const app = await boot({
      providers: [Reports, { provide: 'handed on', useFactory: (one: Reports) => one, inject: [Reports] }],
    });
    expect(specsOf(app)).toHaveLength(2);
  });

  it('rejects a method that has both @Cron and @Recurring', async () => {
    @Injectable()
    class Both {
      @Cron('0 7 * * *')
      @Recurring('0 7 * * *', { id: 'both' })
      run(): void {}
    }
    await expect(boot([Both])).rejects.toEqual(
      refusal('JOB_DECORATOR_MISPLACED', /Both\.run: @Cron cannot be combined with @Recurring/),
    );
  });
});
