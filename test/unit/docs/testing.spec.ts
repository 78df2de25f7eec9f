import { pathToFileURL } from 'node:url';
import { expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { Test } from '@nestjs/testing';
import {
  defineJob,
  defineSignal,
  Job,
  JobContext,
  JobScheduler,
  TransactionalJobContext,
} from 'nestjs-ratchet';
import { RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import { snippetsOf, writeSnippets } from './markdown.js';

// The tests that docs/testing.md shows are tests: here they are.
const examples = snippetsOf('docs/testing.md', 'ts').filter(({ mark }) => mark === 'spec');
for (const { path } of writeSnippets(examples, 'testing')) await import(pathToFileURL(path).href);

// docs/testing.md describes these cases without an example.
const SendSms = defineJob('sms.send', { rateLimit: { max: 2, duration: '1m' } });

@Injectable()
class SmsJobs {
  @Job(SendSms)
  send() {}
}

it('sends two a minute', async () => {
  const app = await Test.createTestingModule({
    imports: [RatchetTestingModule.forRoot()],
    providers: [SmsJobs],
  }).compile();
  const tester = RatchetTester.of(app);
  for (let count = 0; count < 3; count += 1) await app.get(JobScheduler).enqueue(SendSms);

  expect(await tester.drain()).toHaveLength(2);
  expect(await tester.enqueued()).toMatchObject([{ status: 'waiting', waitingFor: { cause: 'rate' } }]);

  await tester.advance('1m');
  expect(await tester.drain()).toHaveLength(1);
  await app.close();
});

const Approved = defineSignal<string>('expense.approved');
const PayExpense = defineJob('expense.pay');

@Injectable()
class ExpenseJobs {
  @Job(PayExpense)
  async pay(_: unknown, ctx: JobContext) {
    const approver = await ctx.waitForSignal('approval', Approved, { timeout: '3d' });
    return approver ?? 'expired';
  }
}

it('pays when it is approved in time', async () => {
  const app = await Test.createTestingModule({
    imports: [RatchetTestingModule.forRoot()],
    providers: [ExpenseJobs],
  }).compile();
  const tester = RatchetTester.of(app);
  await app.get(JobScheduler).enqueue(PayExpense);
  expect(await tester.runNext()).toMatchObject({ outcome: 'waited' });

  await tester.advance('2d');
  await app.get(JobScheduler).signal(Approved, 'Ana');

  expect(await tester.runNext()).toMatchObject({ outcome: 'succeeded', result: 'Ana' });
  await app.close();
});

const SendInvoice = defineJob<{ orderId: string }>('invoice.send');
const MarkPaid = defineJob<string>('order.paid');

@Injectable()
class OrderJobs {
  @Job(MarkPaid, { transactional: true })
  async markPaid(orderId: string, ctx: TransactionalJobContext) {
    await ctx.enqueue(SendInvoice, { orderId });
    await ctx.manager.query('update orders set paid = true where id = $1', [orderId]);
  }
}

it('sends no invoice if the update fails', async () => {
  const mockTransaction = { query: () => Promise.reject(new Error('deadlock')) };
  const app = await Test.createTestingModule({
    imports: [RatchetTestingModule.forRoot({ mockTransaction })],
    providers: [OrderJobs],
  }).compile();
  await app.get(JobScheduler).enqueue(MarkPaid, '7');

  expect(await RatchetTester.of(app).runNext()).toMatchObject({ outcome: 'retried' });
  expect(await RatchetTester.of(app).enqueued(SendInvoice)).toEqual([]);
  await app.close();
});

@Injectable()
class BrokenMailer {
  @Job(SendInvoice)
  send() {
    throw new Error('mail server is down');
  }
}

it('retries once, then gives up', async () => {
  const app = await Test.createTestingModule({
    imports: [RatchetTestingModule.forRoot()],
    providers: [BrokenMailer],
  }).compile();
  await app.get(JobScheduler).enqueue(SendInvoice, { orderId: '7' }, { maxRetries: 1 });

  const runs = await RatchetTester.of(app).drain({ within: '1h' });

  expect(runs.map((run) => run.outcome)).toEqual(['retried', 'failed']);
  await app.close();
});
