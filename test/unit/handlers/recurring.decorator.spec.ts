import { describe, expect, it } from '@jest/globals';
import { CronExpression } from '@nestjs/schedule';
import { JobMetadataAccessor } from '../../../lib/nest/handlers/job-metadata.accessor.js';
import { Job } from '../../../lib/nest/handlers/job.decorator.js';
import { RECURRING_MARK, type RecurringMark } from '../../../lib/nest/handlers/marks.js';
import { Recurring, type RecurringOptions } from '../../../lib/nest/handlers/recurring.decorator.js';
import { defineJob } from '../../../lib/jobs/definition/define-job.js';
import { defineLimit } from '../../../lib/jobs/definition/limits.js';
import { type RuleSource } from '../../../lib/schedules/time/recurrence-rule.js';

const refusal = (code: string, message: RegExp) =>
  expect.objectContaining({ code, message: expect.stringMatching(message) });

/** A class whose method has the decorator, made when it is called. */
const decorated =
  (expression: unknown, options?: unknown): (() => unknown) =>
  () => {
    class ReportJobs {
      @Recurring(expression as RuleSource, options as RecurringOptions)
      daily(): void {}
    }
    return ReportJobs;
  };

describe('@Recurring', () => {
  it('stores its options on both the function and the prototype property', () => {
    class ReportJobs {
      @Recurring('0 6 * * *', { id: 'digest', misfire: { catchUp: 3 }, jitter: '1m', timeout: '10m' })
      daily(): void {}
    }
    const mark: RecurringMark = {
      owner: 'ReportJobs.daily',
      declarations: [
        {
          source: '0 6 * * *',
          id: 'digest',
          scope: 'cluster',
          payload: undefined,
          options: { jitterMs: 60_000, misfire: { catchUp: 3 }, timeoutMs: 600_000 },
        },
      ],
    };
    const method: unknown = Object.getOwnPropertyDescriptor(ReportJobs.prototype, 'daily')?.value;
    expect(Reflect.getMetadata(RECURRING_MARK, method as object)).toEqual(mark);
    expect(Reflect.getMetadata(RECURRING_MARK, ReportJobs.prototype, 'daily')).toEqual(mark);
    expect(RECURRING_MARK).toBe(Symbol.for('nestjs-ratchet:recurring'));
  });

  it('can be used several times on a method, above or below @Job', () => {
    const Send = defineJob<{ list: string }>('send');
    class MailJobs {
      @Recurring('0 6 * * *', { id: 'a', payload: { list: 'a' } })
      @Job(Send)
      @Recurring({ every: '15s' }, { id: 'b', payload: { list: 'b' } })
      send(): void {}
    }
    const [found] = new JobMetadataAccessor().markedMethods(MailJobs.prototype);
    expect(found?.mark?.definition).toBe(Send);
    expect(found?.recurring?.declarations.map(({ id, payload }) => [id, payload])).toEqual([
      ['b', { value: { list: 'b' } }],
      ['a', { value: { list: 'a' } }],
    ]);
  });

  it.each([
    ['0 6 * * *'],
    ['*/5 * * * * *'],
    ['@daily'],
    ['@every 90s'],
    [CronExpression.EVERY_10_MINUTES],
    [CronExpression.MONDAY_TO_FRIDAY_AT_09_30AM],
    [{ every: '15s' }],
    [{ every: 2_000 }],
  ])('accepts the expression %j', (expression) => {
    expect(decorated(expression, { id: 'x' })).not.toThrow();
  });

  it.each([
    ['a field too few', '0 6 * *', {}, 'RECURRING_BAD_EXPRESSION'],
    ['two fields', '0 6', {}, 'RECURRING_BAD_EXPRESSION'],
    ['an empty string', '', {}, 'RECURRING_BAD_EXPRESSION'],
    ['an undefined expression', undefined, {}, 'RECURRING_BAD_EXPRESSION'],
    ['the 31st of February', '0 0 31 2 *', {}, 'RECURRING_BAD_EXPRESSION'],
    ['an hour that no clock has', '0 25 * * *', {}, 'RECURRING_BAD_EXPRESSION'],
    ['an invalid interval', { every: '15 months' }, {}, 'RECURRING_BAD_EXPRESSION'],
    ['an interval of 0', { every: 0 }, {}, 'RECURRING_BAD_EXPRESSION'],
    ['a misspelt zone', '0 6 * * *', { timeZone: 'Europe/Lisbom' }, 'RECURRING_BAD_TIME_ZONE'],
    ['a jitter of a whole interval', { every: '1m' }, { jitter: '1m' }, 'INVALID_RECURRING_OPTION'],
    ['an empty zone', '0 6 * * *', { timeZone: '' }, 'RECURRING_BAD_TIME_ZONE'],
  ])('rejects %s, and names the class and method', (_, expression, options, code) => {
    expect(decorated(expression, options)).toThrow(refusal(code, /: ReportJobs\.daily: /));
  });

  it.each<[string, unknown, RegExp]>([
    [
      'a limit without defineLimit',
      { concurrency: 1 },
      /concurrency is not a known key\. Set it in defineLimit/,
    ],
    ['the name of a limit', { limits: ['mail'] }, /limits\[0\] must be a limit from defineLimit/],
    [
      'two limits of one name',
      { limits: [1, 2].map((concurrency) => defineLimit('mail', { concurrency })) },
      /two different limits named "mail"/,
    ],
    ['limits on every node', { scope: 'node', limits: [] }, /limits .*cannot be combined with scope 'node'/],
    [
      'a transaction on every node',
      { scope: 'node', transactional: true },
      /cannot be combined with scope 'node'/,
    ],
    ['an unknown key', { misfir: 'skip' }, /misfir is not a known key\. Did you mean misfire\?/],
    ['timezone in lower case', { timezone: 'UTC' }, /timezone .*Did you mean timeZone\?/],
    ['options that are not an object', 'daily', /options must be an object.*, but it is the string "daily"/],
    ['an empty id', { id: '' }, /id must be a string of 1 to 200 characters, but it is an empty string/],
    ['an id that is too long', { id: 'x'.repeat(201) }, /id must be .*, but it is the string "xxx/],
    ['an id with a reserved suffix', { id: 'x#failed' }, /cannot end in "#failed"/],
    ['a name that is not a string', { name: 5 }, /name must be .*, but it is the number 5/],
    ['a string for enabled', { enabled: 'no' }, /enabled must be true or false, but it is the string "no"/],
    [
      'an unknown priority',
      { priority: 'urgent' },
      /priority must be 'lowest', 'low'.*, but it is the string "urgent"/,
    ],
    ['an empty lane', { lane: '' }, /lane must be .*, but it is an empty string/],
    ['a negative maxRetries', { maxRetries: -1 }, /maxRetries must be .*, but it is the number -1/],
    [
      'an invalid backoff delay',
      { backoff: { delay: 'soon' } },
      /backoff\.delay must be .*, but it is the string "soon"/,
    ],
    ['a timeout of 0', { timeout: 0 }, /timeout must be longer than 0 ms, but it is the number 0/],
    ['tags that are not an array', { tags: 'a' }, /tags must be .*, but it is the string "a"/],
    ['an empty tag', { tags: ['a', ''] }, /tags\[1\] must be .*, but it is an empty string/],
    [
      'an unknown misfire policy',
      { misfire: 'all' },
      /misfire must be 'skip', 'once' or \{ catchUp: n \}.*, but it is the string "all"/,
    ],
    [
      'a catchUp of 0',
      { misfire: { catchUp: 0 } },
      /misfire\.catchUp must be .*from 1 to 1000, but it is the number 0/,
    ],
    [
      'a catchUp above 1000',
      { misfire: { catchUp: 1_001 } },
      /misfire\.catchUp must be .*, but it is the number 1001/,
    ],
    ['a misspelt catchUp', { misfire: { catchup: 3 } }, /misfire\.catchup .*Did you mean catchUp\?/],
    [
      'an unknown overlap policy',
      { overlap: 'wait' },
      /overlap must be 'skip', 'queue' or 'allow', but it is the string "wait"/,
    ],
    [
      'a jitter above one day',
      { jitter: '2d' },
      /jitter must be a duration of at most 1 day, but it is the string "2d"/,
    ],
    [
      'a misspelt scope',
      { scope: 'nodes' },
      /scope must be 'cluster' or 'node', but it is the string "nodes"\. Did you mean 'node'\?/,
    ],
    [
      "maxRetries with the scope 'node'",
      { scope: 'node', maxRetries: 3 },
      /maxRetries 3 cannot be combined with scope 'node'/,
    ],
    ['a time zone that is not a string', { timeZone: 2 }, /timeZone must be .*, but it is the number 2/],
    [
      'options that throw when they are read',
      new Proxy(
        {},
        {
          ownKeys: () => {
            throw new Error('trap');
          },
        },
      ),
      /options .*reading it threw an error: trap/,
    ],
  ])('rejects %s', (_, options, message) => {
    expect(decorated('0 6 * * *', options)).toThrow(refusal('INVALID_RECURRING_OPTION', message));
    expect(decorated('0 6 * * *', options)).toThrow(
      refusal('INVALID_RECURRING_OPTION', /: ReportJobs\.daily: /),
    );
  });

  it('rejects static methods and properties', () => {
    class Jobs {
      static run(): void {}
    }
    const place =
      (target: object, key: string, descriptor?: PropertyDescriptor): (() => void) =>
      () => {
        Recurring('0 6 * * *')(target, key, descriptor as never);
      };
    const misplaced = (message: RegExp) => refusal('JOB_DECORATOR_MISPLACED', message);
    const method = Object.getOwnPropertyDescriptor(Jobs, 'run');
    expect(place(Jobs, 'run', method)).toThrow(
      misplaced(/Jobs\.run: @Recurring cannot be used on a static method/),
    );
    expect(place(Jobs.prototype, 'value')).toThrow(
      misplaced(/Jobs\.value: @Recurring can only be used on a method/),
    );
  });

  it('rejects two uses on one method without an id', () => {
    expect(() => {
      class Jobs {
        @Recurring('0 7 * * *')
        @Recurring('0 6 * * *')
        run(): void {}
      }
      return Jobs;
    }).toThrow(
      refusal('JOB_DECORATOR_MISPLACED', /Jobs\.run: @Recurring is used twice on this method without an id/),
    );
  });
});

/** Puts another function in the place of the method, as a decorator that logs does. */
function Wrapped(_: object, __: string, descriptor: PropertyDescriptor): void {
  const inner = descriptor.value as (...parameters: unknown[]) => unknown;
  descriptor.value = function (this: unknown, ...parameters: unknown[]) {
    return inner.apply(this, parameters);
  };
}

/** The same, and well behaved. */
function Copied(target: object, key: string, descriptor: PropertyDescriptor): void {
  const inner = descriptor.value as object;
  Wrapped(target, key, descriptor);
  for (const name of Reflect.getMetadataKeys(inner) as unknown[]) {
    Reflect.defineMetadata(name, Reflect.getMetadata(name, inner), descriptor.value as object);
  }
}

describe('a @Recurring on a method that was replaced', () => {
  const marked = (prototype: object) => () => new JobMetadataAccessor().markedMethods(prototype);
  const hidden = (message: RegExp) => refusal('HANDLER_HIDDEN', message);

  it('is reported as hidden when a decorator above it replaces the method', () => {
    class Jobs {
      @Wrapped
      @Recurring('0 6 * * *', { id: 'digest' })
      run(): void {}
    }
    expect(marked(Jobs.prototype)).toThrow(hidden(/Jobs\.run: A decorator above @Recurring\("digest"\)/));
  });

  it('is reported as hidden when the replacing decorator is between two @Recurring', () => {
    class Jobs {
      @Recurring('0 7 * * *', { id: 'above' })
      @Wrapped
      @Recurring('0 6 * * *', { id: 'below' })
      run(): void {}
    }
    expect(marked(Jobs.prototype)).toThrow(hidden(/A decorator above @Recurring\("below"\)/));
  });

  it('is found when the replacing decorator copies the metadata', () => {
    class Jobs {
      @Recurring('0 7 * * *', { id: 'above' })
      @Copied
      @Recurring('0 6 * * *', { id: 'below' })
      run(): void {}
    }
    const [found] = marked(Jobs.prototype)();
    expect(found?.recurring?.declarations.map(({ id }) => id)).toEqual(['below', 'above']);
  });

  it('is reported as hidden by an override, unless the override has its own @Recurring', () => {
    class Base {
      @Recurring('0 6 * * *', { id: 'digest' })
      run(): void {}
    }
    class Bare extends Base {
      override run(): void {}
    }
    class WithJob extends Base {
      @Job('job')
      override run(): void {}
    }
    class Anew extends Base {
      @Recurring('0 7 * * *', { id: 'anew' })
      override run(): void {}
    }
    const message = /run overrides Base\.run, but does not have its decorator @Recurring\("digest"\)/;
    expect(marked(Bare.prototype)).toThrow(hidden(message));
    expect(marked(WithJob.prototype)).toThrow(hidden(message));
    expect(marked(Anew.prototype)()[0]?.recurring?.declarations.map(({ id }) => id)).toEqual(['anew']);
    expect(marked(Base.prototype)()[0]?.recurring?.declarations.map(({ id }) => id)).toEqual(['digest']);
  });
});
