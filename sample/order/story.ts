/**
 * Runs two orders, one of which is never delivered. The test kit runs the jobs and advances the clock, so eight days
 * pass in a moment.
 */
import { Test } from '@nestjs/testing';
import { JobScheduler, RatchetEvents, RatchetModule, type StepInfo } from 'nestjs-ratchet';
import { manualRatchet, RatchetTester } from 'nestjs-ratchet/testing';
import { DataSource } from 'typeorm';
import { Delivered, Fulfilment, FulfilOrder } from './fulfilment.js';
import { ENGINE_SCHEMA, type Order, resetTables, SAY, Shop, stockOf } from './shop.js';

const DAY_MS = 86_400_000;
const LATE: Order = { id: 'A-1', cents: 3_490, items: ['scale'] };
const PUNCTUAL: Order = { id: 'B-2', cents: 12_900, items: ['grinder', 'kettle'] };

type Say = (line: string) => void;

export async function tellStory(url: string, say: Say): Promise<void> {
  const dataSource = await new DataSource({ type: 'postgres', url }).initialize();
  try {
    await resetTables(dataSource.manager);
    await playDays(dataSource, say);
    say(`\nIn stock (5 of each at the start): ${await stockOf(dataSource.manager)}`);
  } finally {
    await dataSource.destroy();
  }
}

async function playDays(dataSource: DataSource, say: Say): Promise<void> {
  const tell: Say = (line) => say(`  ${line}`);
  const app = await manualRatchet(
    Test.createTestingModule({
      imports: [RatchetModule.forRoot({ dataSource, schema: ENGINE_SCHEMA })],
      providers: [Fulfilment, Shop, { provide: SAY, useValue: tell }],
    }),
  ).compile();
  try {
    await app.init();
    const scheduler = app.get(JobScheduler);
    const tester = RatchetTester.of(app);
    const began = await tester.now();
    /** Maps each job id to its order number. */
    const orders = new Map<string, string>();
    const events = app.get(RatchetEvents);
    events.on('job.waiting', ({ jobId }) =>
      tell(`${orders.get(jobId) ?? jobId}: is waiting, without using a slot`),
    );
    events.on('job.undoing', ({ jobId }) =>
      tell(`${orders.get(jobId) ?? jobId}: has failed, so its steps are being undone`),
    );

    say('Day 0: two orders come in');
    for (const order of [LATE, PUNCTUAL]) {
      orders.set((await scheduler.enqueue(FulfilOrder, order)).id, order.id);
      await tester.drain();
    }

    say(`Day 1: the carrier signals that ${PUNCTUAL.id} is delivered`);
    await tester.advance('1d');
    await scheduler.signal(Delivered, { signedBy: 'Ada' }, { key: PUNCTUAL.id });
    await tester.drain();

    say(`Day 3: ${LATE.id} is still not delivered`);
    await tester.advance('2d');
    await tester.drain();

    say('Day 8: a week after the delivery');
    await tester.advance('5d');
    await tester.drain({ within: '1h' });

    for (const [jobId, number] of orders) {
      const job = await scheduler.get(jobId);
      say(
        `\n${number} ${job?.status ?? 'is gone'}: ${job?.error?.split('\n')[0] ?? JSON.stringify(job?.result)}`,
      );
      for (const step of await scheduler.steps(jobId)) if (step.kind !== 'note') tell(lineOf(step, began));
    }
  } finally {
    await app.close();
  }
}

function lineOf({ name, kind, state, value, beganAt, endedAt }: StepInfo, began: Date): string {
  const [from, to] = [beganAt, endedAt ?? beganAt].map((at) =>
    Math.round((at.getTime() - began.getTime()) / DAY_MS),
  );
  const days = from === to ? `day ${String(from)}` : `days ${String(from)}-${String(to)}`;
  const answer = value === undefined ? '' : JSON.stringify(value);
  return `${days.padEnd(9)} ${kind.padEnd(7)} ${name.padEnd(18)} ${state.padEnd(10)} ${answer}`.trimEnd();
}
