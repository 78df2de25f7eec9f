import { expect, it } from '@jest/globals';
import { Test } from '@nestjs/testing';
import { defineJob, JobScheduler, RatchetHandlers, RatchetModule } from 'nestjs-ratchet';
import { manualRatchet, RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import { MemoryStore } from '../../../lib/stores/memory/memory-store.js';

it('drain runs a job with a limit that is due exactly at the end of within, even if no real time passes', async () => {
  const now = new Date();
  const imports = [RatchetModule.forRoot({ store: new MemoryStore({ now: () => now }) })];
  const app = await (await manualRatchet(Test.createTestingModule({ imports })).compile()).init();
  try {
    const Limited = defineJob('limited', { concurrency: 1 });
    await app.get(RatchetHandlers).register(Limited, () => undefined);
    await app.get(JobScheduler).enqueue(Limited, undefined, { delay: '1d' });
    expect(await RatchetTester.of(app).drain({ within: '1d' })).toMatchObject([{ outcome: 'succeeded' }]);
  } finally {
    await app.close();
  }
});

it('drain moves the clock by the whole of within, so two drains of two days end a sleep of three days', async () => {
  const app = await Test.createTestingModule({ imports: [RatchetTestingModule.forRoot()] }).compile();
  try {
    const [Sleeper, tester] = [defineJob('sleeper'), RatchetTester.of(app)];
    await app.get(RatchetHandlers).register(Sleeper, (_, ctx) => ctx.sleep('pause', '3d'));
    await app.get(JobScheduler).enqueue(Sleeper);
    const began = await tester.now();
    expect(await tester.drain({ within: '2d' })).toMatchObject([{ outcome: 'waited' }]);
    expect(await tester.drain({ within: '2d' })).toMatchObject([{ outcome: 'succeeded' }]);
    expect(Number(await tester.now()) - Number(began)).toBe(4 * 86_400_000);
  } finally {
    await app.close();
  }
});
