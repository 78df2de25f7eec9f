import { describe, expect, it } from '@jest/globals';
import { JobMetadataAccessor } from '../../../lib/nest/handlers/job-metadata.accessor.js';
import { Job, OnJobFailure } from '../../../lib/nest/handlers/job.decorator.js';
import { JOB_MARK } from '../../../lib/nest/handlers/marks.js';
import { defineJob } from '../../../lib/jobs/definition/define-job.js';
import { failureDefinition } from '../../../lib/jobs/definition/job-failure.js';

const SendInvoice = defineJob<{ orderId: string }>('invoice.send', { maxRetries: 5 });

describe('@Job', () => {
  it('stores its metadata on both the function and the prototype property', () => {
    class InvoiceJobs {
      @Job(SendInvoice)
      send(): void {}
    }
    const mark = { definition: SendInvoice, owner: 'InvoiceJobs.send' };
    const method: unknown = Object.getOwnPropertyDescriptor(InvoiceJobs.prototype, 'send')?.value;
    expect(Reflect.getMetadata(JOB_MARK, method as object)).toEqual(mark);
    expect(Reflect.getMetadata(JOB_MARK, InvoiceJobs.prototype, 'send')).toEqual(mark);
    expect(JOB_MARK).toBe(Symbol.for('nestjs-ratchet:job'));
  });

  it('creates a definition from a name and a policy', () => {
    class Jobs {
      @Job('clean.up', { maxRetries: 1, backoff: { type: 'none' }, timeout: '2m' })
      cleanUp(): void {}
    }
    const [found] = new JobMetadataAccessor().markedMethods(Jobs.prototype);
    expect(found?.mark?.definition).toMatchObject({ name: 'clean.up', maxRetries: 1, timeoutMs: 120_000 });
  });

  it('rejects an invalid policy when the decorator is created', () => {
    expect(() => Job('x', { timeout: 'soon' as '1s' })).toThrow(
      expect.objectContaining({ code: 'INVALID_JOB_DEFINITION' }),
    );
  });

  const misplaced = (problem: RegExp) =>
    expect.objectContaining({ code: 'JOB_DECORATOR_MISPLACED', message: expect.stringMatching(problem) });
  const decorate = (target: object, key: string, descriptor?: PropertyDescriptor) => () => {
    Job('x')(target, key, descriptor as never);
  };

  it('rejects static methods, properties and accessors', () => {
    class Jobs {
      static run(): void {}
    }
    const method = Object.getOwnPropertyDescriptor(Jobs, 'run');
    expect(decorate(Jobs, 'run', method)).toThrow(misplaced(/Jobs\.run: .*static method/));
    expect(decorate(Jobs.prototype, 'value')).toThrow(
      misplaced(/Jobs\.value: .*can only be used on a method/),
    );
    expect(decorate(Jobs.prototype, 'size', { get: () => 1 })).toThrow(
      misplaced(/can only be used on a method/),
    );
  });

  it('rejects an undefined definition, which a circular import causes', () => {
    expect(() => {
      class Jobs {
        @Job(undefined as unknown as typeof SendInvoice)
        run(): void {}
      }
      return Jobs;
    }).toThrow(misplaced(/Jobs\.run: .*must be given a definition from defineJob, or a job name/));
  });

  it('rejects two jobs on one method', () => {
    expect(() => {
      class Jobs {
        @Job('b')
        @Job('a')
        run(): void {}
      }
      return Jobs;
    }).toThrow(misplaced(/Jobs\.run: .*"b".*"a"/));
  });
});

describe('@OnJobFailure', () => {
  it('marks the method with a separate definition named <job>#failed', () => {
    class Failures {
      @OnJobFailure(SendInvoice, { maxRetries: 1, timeout: '2s', backoff: { type: 'none' } })
      failed(): void {}
    }
    const [found] = new JobMetadataAccessor().markedMethods(Failures.prototype);
    expect(found?.mark).toEqual({
      owner: 'Failures.failed',
      failureOf: SendInvoice,
      definition: expect.objectContaining({
        name: 'invoice.send#failed',
        lane: 'default',
        maxRetries: 1,
        timeoutMs: 2_000,
      }),
    });
    expect(Object.isFrozen(found?.mark?.definition)).toBe(true);
  });

  it('inherits the lane of the job, but not its retries, timeout, history or version', () => {
    const Mail = defineJob('mail', {
      lane: 'mail',
      maxRetries: 7,
      timeout: '1s',
      history: 'drop',
      version: 3,
    });
    expect(failureDefinition(Mail)).toMatchObject({
      lane: 'mail',
      maxRetries: undefined,
      timeoutMs: undefined,
      history: 'keep',
      version: 1,
    });
    expect(failureDefinition(Mail, { lane: 'alarms' }).lane).toBe('alarms');
    const longest = defineJob('x'.repeat(200));
    expect(failureDefinition(longest).name).toHaveLength(207);
  });

  const throwing = Object.defineProperty({}, 'lane', {
    enumerable: true,
    get: () => {
      throw new Error('a getter');
    },
  });
  it('rejects an invalid policy when the decorator is applied', () => {
    const wrong: readonly (readonly [unknown, RegExp])[] = [
      [null, /policy/],
      [[], /policy/],
      ['soon', /policy/],
      [
        { priority: 'high' },
        /"invoice\.send#failed": priority is not a known key\. The known keys are lane, maxRetries, backoff, timeout and keepLogs/,
      ],
      [{ maxRetries: NaN }, /maxRetries/],
      [{ lane: '' }, /lane/],
      [{ timeout: '2 months' }, /timeout/],
      [throwing, /reading it threw an error: a getter/],
    ];
    class Failures {
      failed(): void {}
    }
    const method = Object.getOwnPropertyDescriptor(Failures.prototype, 'failed');
    for (const [policy, message] of wrong) {
      expect(() =>
        OnJobFailure(SendInvoice, policy as never)(Failures.prototype, 'failed', method as never),
      ).toThrow(
        expect.objectContaining({ code: 'INVALID_JOB_DEFINITION', message: expect.stringMatching(message) }),
      );
    }
  });

  const misplaced = (problem: RegExp) =>
    expect.objectContaining({ code: 'JOB_DECORATOR_MISPLACED', message: expect.stringMatching(problem) });

  it('cannot be combined with @Job on one method, in either order', () => {
    expect(() => {
      class Both {
        @OnJobFailure(SendInvoice)
        @Job(SendInvoice as never)
        run(): void {}
      }
      return Both;
    }).toThrow(
      misplaced(
        /Both\.run: @OnJobFailure for "invoice\.send" cannot be combined with @Job\("invoice\.send"\)/,
      ),
    );
    expect(() => {
      class Both {
        @Job('other')
        @OnJobFailure(SendInvoice)
        run(): void {}
      }
      return Both;
    }).toThrow(
      misplaced(/Both\.run: @Job for "other" cannot be combined with @OnJobFailure\("invoice\.send"\)/),
    );
  });

  it('rejects static methods, properties, and an argument that is not a definition', () => {
    class Failures {
      static run(): void {}
      run(): void {}
    }
    const decorate = (definition: unknown, target: object, descriptor?: PropertyDescriptor) => () =>
      OnJobFailure(definition as typeof SendInvoice)(target, 'run', descriptor as never);
    const method = Object.getOwnPropertyDescriptor(Failures.prototype, 'run');
    expect(decorate(SendInvoice, Failures, Object.getOwnPropertyDescriptor(Failures, 'run'))).toThrow(
      misplaced(/@OnJobFailure cannot be used on a static method/),
    );
    expect(decorate(SendInvoice, Failures.prototype)).toThrow(
      misplaced(/@OnJobFailure can only be used on a method/),
    );
    for (const definition of [undefined, null, 'invoice.send', 7, {}]) {
      expect(decorate(definition, Failures.prototype, method)).toThrow(
        misplaced(/@OnJobFailure must be given a definition from defineJob\./),
      );
    }
  });
});
