import { describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { Test } from '@nestjs/testing';
import { defineJob, Job, JobScheduler, RatchetModule, TransactionalJobContext } from 'nestjs-ratchet';
import { manualRatchet, RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import { itWithTransactions } from '../support/test-store.js';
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

describe('the boot of an app with transactional handlers', () => {
  it('does not when nothing runs here', async () => {
    const imports = [RatchetModule.forRoot({ store: fixture.testStore.store, worker: false })];
    const app = await Test.createTestingModule({ imports, providers: [Writes] }).compile();
    fixture.afterTest(() => app.close());
    await expect(app.init()).resolves.toBe(app);
  });
});

describe('a transactional handler under test', () => {
  it('needs a database', async () => {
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

  itWithTransactions('runs truly on one', async () => {
    const { app } = await fixture.boot(Writes, { prepare: manualRatchet });
    const { id } = await app.get(JobScheduler).enqueue(Write);
    expect(await RatchetTester.of(app).runNext(Write)).toMatchObject({
      outcome: 'succeeded',
      result: 'done',
    });
    expect(await app.get(JobScheduler).get(id)).toMatchObject({ status: 'succeeded', result: 'done' });
    expect(await fixture.notes()).toEqual(['row']);
  });

  itWithTransactions('is lost there when somebody takes its job away', async () => {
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
  });
});

describe('the options of @Job', () => {
  it.each([
    [{ maxRetries: 3 }, /"write"\.maxRetries: 3 is wrong; allowed: only transactional/],
    [{ transactional: false }, /"write"\.transactional: false is wrong; allowed: true, or \{ isolation/],
    [{ transactional: { isolation: 'READ UNCOMMITTED' } }, /"write"\.transactional/],
    [{ transactional: { level: 'SERIALIZABLE' } }, /"write"\.transactional/],
    [{ transactional: null }, /"write"\.transactional: null/],
    [null, /"write"\.options: null/],
    ['transactional', /"write"\.options/],
  ])('refuse %j', (options, message) => {
    expect(() => Job(Write, options as never)).toThrow(message);
  });

  it('are refused when they cannot be read', () => {
    const unreadable = Object.defineProperty({}, 'transactional', {
      enumerable: true,
      get: () => {
        throw new Error('a getter');
      },
    });
    expect(() => Job(Write, unreadable)).toThrow(/"write"\.options: .*reading it threw: a getter/);
    expect(() => Job('in.place', unreadable)).toThrow(/"in\.place"\.policy: .*reading it threw: a getter/);
  });

  it('stand beside the policy of a job that is defined in place', () => {
    expect(() => Job('in.place', { maxRetries: 3, transactional: true })).not.toThrow();
    expect(() => Job('in.place', { transactional: false } as never)).toThrow(/"in\.place"\.transactional/);
    expect(() => Job('in.place', { maxRetry: 3, transactional: true } as never)).toThrow(/maxRetry/);
  });
});
