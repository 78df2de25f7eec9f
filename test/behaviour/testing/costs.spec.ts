import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { defineJob, defineLimit, Job, type JobContext } from 'nestjs-ratchet';
import { createJobContext } from 'nestjs-ratchet/testing';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit, MemoryKit } from '../../support/testing/app.js';

interface Ask {
  readonly tokens: number;
  readonly actual?: number;
}

const Tokens = defineLimit<Ask>('tokens', {
  rateLimit: { max: 100, duration: '1h', cost: ({ tokens }) => tokens },
});
const Chat = defineJob<Ask>('chat', { limits: [Tokens] });

class Chats {
  @Job(Chat)
  async chat({ actual }: Ask, ctx: JobContext): Promise<void> {
    await ctx.reportCost(actual);
  }
}

describe.each([new ListKit(), new MemoryKit(), new StoreKit()])('a rate with a cost with $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  it('applies estimates and reported costs, fails a job above max, and moves the clock to the next start', async () => {
    const { tester, scheduler } = await kit.boot([Chats]);
    const asks = [{ tokens: 80, actual: 30 }, { tokens: 500 }, { tokens: 70 }, { tokens: 40 }];
    await scheduler.enqueueMany(
      Chat,
      asks.map((payload) => ({ payload })),
    );
    expect(await tester.drain()).toMatchObject([
      { outcome: 'succeeded' },
      { outcome: 'failed', error: { code: 'COST_ABOVE_LIMIT' } },
      { outcome: 'succeeded' },
    ]);
    await expect(tester.runNext()).rejects.toThrow('The job costs 40, and 100 of 100 are used');
    expect(await tester.drain({ within: '2h' })).toMatchObject([{ outcome: 'succeeded' }]);
  });
});

describe('createJobContext', () => {
  it('records the reported costs, and rejects what a node would reject', async () => {
    const ctx = createJobContext(Chat, { payload: { tokens: 5 } });
    await new Chats().chat({ tokens: 5, actual: 3 }, ctx);
    await ctx.limit(Tokens).reportCost(4);
    await ctx.reportCost(undefined);
    expect(ctx.recorded.costs).toEqual([{ cost: 3 }, { limit: 'tokens', cost: 4 }]);
    expect(() => ctx.reportCost(NaN)).toThrow('INVALID_COST');
    expect(() => createJobContext(defineJob('plain')).reportCost(1)).toThrow('has no rate with a cost');
  });
});
