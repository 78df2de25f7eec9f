/** Tests that a job does not succeed before the work that its handler or step returns, or without its guard. */
import { describe, expect, it } from '@jest/globals';
import { UseGuards } from '@nestjs/common';
import { defineJob, Job, type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { HandlerApps } from '../../support/handler-app.js';
import { sleep } from '../../support/time.js';

const apps = new HandlerApps();
const Send = defineJob('send', { maxRetries: 1, backoff: { type: 'fixed', delay: 0 } });

describe('an array of promises', () => {
  it.each<[string, (ctx: JobContext, sendAll: () => unknown) => unknown]>([
    ['handler', (_, sendAll) => sendAll()],
    ['step', (ctx, sendAll) => ctx.step('send', sendAll)],
  ])('of a %s is retried if a mail fails, and only when the other mails have ended', async (_, handler) => {
    const events: string[] = [];
    const send = async (to: string) => {
      if (to === 'ann' && events.length === 0) {
        events.push('ann failed');
        throw new Error('The mail server is down.');
      }
      if (to === 'bob') await sleep(30);
      events.push(to);
      return `sent to ${to}`;
    };
    const { scheduler } = await apps.boot({
      send: [Send, (_, ctx) => handler(ctx, () => ['ann', 'bob'].map(send))],
    });
    expect(await (await scheduler.enqueue(Send)).result()).toEqual(['sent to ann', 'sent to bob']);
    expect(events).toEqual(['ann failed', 'bob', 'ann', 'bob']);
  });

  it('of steps and sleeps is finished across a replay', async () => {
    const remind = (ctx: JobContext) => async (to: string) => {
      await ctx.sleep(`before ${to}`, 20);
      return await ctx.step(`remind ${to}`, () => to);
    };
    const { scheduler } = await apps.boot({
      send: [Send, (_, ctx) => ({ reminded: ['ann', 'bob'].map(remind(ctx)) })],
    });
    expect(await (await scheduler.enqueue(Send)).result()).toEqual({ reminded: ['ann', 'bob'] });
  });
});

it('a guard on a handler stops the job without any option', async () => {
  const canActivate = (): never => {
    throw new UnrecoverableError('The account is locked.');
  };
  class Mails {
    @Job(Send)
    @UseGuards({ canActivate })
    send(): void {}
  }
  const { scheduler } = await apps.boot({}, {}, { providers: [Mails] });
  await expect((await scheduler.enqueue(Send)).result()).rejects.toThrow('The account is locked.');
});
