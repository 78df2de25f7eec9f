import { describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { Test } from '@nestjs/testing';
import { defineJob, Job, JobScheduler, RatchetModule, TransactionalJobContext } from 'nestjs-ratchet';
import { manualRatchet, RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import { itWithTransactions } from '../../support/test-store.js';
import { TransactionalApps } from './transactional-apps.js';

const fixture = new TransactionalApps();
const Write = defineJob('write');

@Injectable()
class Writes {
  @Job(Write, { transactional: true })
  async write(_payload: unknown, ctx: TransactionalJobContext): Promise<string> {
    await fixture.write(ctx, 'row');
    return 'done';
  }
}

describe('an app with transactional handlers', () => {
  it('starts without a connection for transactions when it has worker: false', async () => {
    const imports = [RatchetModule.forRoot({ store: fixture.testStore.store, worker: false })];
    const app = await Test.createTestingModule({ imports, providers: [Writes] }).compile();
    fixture.afterTest(() => app.close());
    await expect(app.init()).resolves.toBe(app);
  });
});

describe('a transactional handler under test', () => {
  it('fails with TESTING_NEEDS_DATABASE in RatchetTestingModule', async () => {
    const app = await Test.createTestingModule({
      imports: [RatchetTestingModule.forRoot()],
      providers: [Writes],
    }).compile();
    fixture.afterTest(() => app.close());
    const { id } = await app.get(JobScheduler).enqueue(Write);
    await expect(RatchetTester.of(app).runNext(Write)).rejects.toMatchObject({
      code: 'TESTING_NEEDS_DATABASE',
      message: expect.stringMatching(/Writes\.write .*manualRatchet/),
    });
    expect(await app.get(JobScheduler).get(id)).toMatchObject({ status: 'pending', failures: 0 });
  });

  itWithTransactions('commits a real transaction with manualRatchet', async () => {
    const { app } = await fixture.boot(Writes, { prepare: manualRatchet });
    const { id } = await app.get(JobScheduler).enqueue(Write);
    expect(await RatchetTester.of(app).runNext(Write)).toMatchObject({
      outcome: 'succeeded',
      result: 'done',
    });
    expect(await app.get(JobScheduler).get(id)).toMatchObject({ status: 'succeeded', result: 'done' });
    expect(await fixture.notes()).toEqual(['row']);
  });

  itWithTransactions(
    'rolls back with the outcome lost when its job is taken over under manualRatchet',
    async () => {
      const Taken = defineJob('taken');
      @Injectable()
      class Takes {
        @Job(Taken, { transactional: true })
        async take(_payload: unknown, ctx: TransactionalJobContext): Promise<void> {
          await fixture.write(ctx, 'lost');
          await fixture.other.takeOver(ctx.jobId);
        }
      }
      const { app } = await fixture.boot(Takes, { prepare: manualRatchet });
      await app.get(JobScheduler).enqueue(Taken);
      expect(await RatchetTester.of(app).runNext(Taken)).toMatchObject({ outcome: 'lost' });
      expect(await fixture.notes()).toEqual([]);
    },
  );
});

describe('the options of @Job', () => {
  it.each([
    [
      { maxRetries: 3 },
      /Job "write": maxRetries 3 cannot be passed to @Job .*The only options there are transactional and chunk/,
    ],
    [{ transactional: false }, /Job "write": transactional must be true, or \{ isolation.*, but it is false/],
    [{ transactional: { isolation: 'READ UNCOMMITTED' } }, /Job "write": transactional must be/],
    [{ transactional: { level: 'SERIALIZABLE' } }, /Job "write": transactional must be/],
    [{ transactional: null }, /Job "write": transactional must be .*, but it is null/],
    [null, /Job "write": options must be .*, but it is null/],
    ['transactional', /Job "write": options must be/],
  ])('are rejected when they are %j', (options, message) => {
    expect(() => Job(Write, options as never)).toThrow(message);
  });

  it('are rejected when a getter throws', () => {
    const unreadable = Object.defineProperty({}, 'transactional', {
      enumerable: true,
      get: () => {
        throw new Error('a getter');
      },
    });
    expect(() => Job(Write, unreadable)).toThrow(
      /Job "write": options .*reading it threw an error: a getter/,
    );
    expect(() => Job('in.place', unreadable)).toThrow(
      /Job "in\.place": policy .*reading it threw an error: a getter/,
    );
  });

  it('can combine transactional with the policy of a job that is defined inline', () => {
    expect(() => Job('in.place', { maxRetries: 3, transactional: true })).not.toThrow();
    expect(() => Job('in.place', { transactional: false } as never)).toThrow(
      /Job "in\.place": transactional must be/,
    );
    expect(() => Job('in.place', { maxRetry: 3, transactional: true } as never)).toThrow(/maxRetry/);
  });
});
