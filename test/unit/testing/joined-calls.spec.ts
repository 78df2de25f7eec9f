/** Tests which calls join the mock transactions of the test kit. */
import { expect, it } from '@jest/globals';
import { Test } from '@nestjs/testing';
import { defineJob, getJobSchedulerToken, Job, type JobContext, JobScheduler } from 'nestjs-ratchet';
import { RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import { captureLogs } from '../../support/engine-node.js';

const Mail = defineJob('mail');
const Bill = defineJob('bill', { instance: 'billing' });

it('a retried compensation enqueues once, but each time on another instance, which warns', async () => {
  class Orders {
    @Job('order', { maxRetries: 0 })
    async order(_: unknown, ctx: JobContext): Promise<void> {
      await ctx.step('reserve', () => 1, {
        transactional: true,
        maxRetries: 1,
        async compensate(_result, { attempt }) {
          await scheduler.enqueue(Mail);
          await billing.enqueue(Bill);
          if (attempt === 1) throw new Error('deadlock');
        },
      });
      throw new Error('out of stock');
    }

    @Job(Mail)
    mail(): void {}
  }
  const app = await Test.createTestingModule({
    imports: [
      RatchetTestingModule.forRoot({ mockTransaction: {} }),
      RatchetTestingModule.forRoot({ name: 'billing' }),
    ],
    providers: [Orders],
  }).compile();
  const logs = captureLogs();
  const scheduler: JobScheduler = app.get(JobScheduler);
  const billing: JobScheduler = app.get(getJobSchedulerToken('billing'));
  await scheduler.enqueueNamed('order');
  const tester = RatchetTester.of(app);
  await tester.drain();
  await tester.advance('1h');
  await tester.drain();
  expect([await scheduler.count({ name: Mail }), await billing.count()]).toEqual([1, 2]);
  expect(logs.filter(({ line }) => line.includes('another instance'))).toHaveLength(1);
  await app.close();
});
