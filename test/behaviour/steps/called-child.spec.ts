/** Tests what the parent of a `ctx.call`, and a watcher of that parent, learn about the child. */
import { describe, expect, it } from '@jest/globals';
import { defineJob, type JobContext, type JobFailedError } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { bootFlow } from './support.js';

const apps = new HandlerApps();
const hang = ({ signal }: JobContext) => new Promise((resolve) => signal.addEventListener('abort', resolve));
const refuse = () => Promise.reject(Object.assign(new Error('429 Slow down.'), { code: 429 }));
const UNKNOWN = { name: 'OutcomeUnknownError', code: 'OUTCOME_UNKNOWN' };
const REFUSED = { name: 'Error', message: '429 Slow down.', code: '429' };
const ONCE = { atMostOnce: true, timeout: '100ms' } as const;

describe('the child of a ctx.call', () => {
  it.each([
    ['its own error', { maxRetries: 0 }, refuse, REFUSED],
    ['the error of its step', {}, (ctx: JobContext) => ctx.step('send', refuse, { maxRetries: 0 }), REFUSED],
    ['its unknown outcome', ONCE, hang, UNKNOWN],
    [
      'the unknown outcome of its step',
      {},
      (ctx: JobContext) => ctx.step('send', () => hang(ctx), ONCE),
      UNKNOWN,
    ],
  ])('gives the parent %s as `failure`', async (_, policy, work, failure) => {
    const Child = defineJob('child', policy);
    const { start } = await bootFlow(
      apps,
      (ctx) =>
        ctx.call('send', Child, undefined).catch((error: unknown) => (error as JobFailedError).failure),
      { more: { child: [Child, (_, ctx) => work(ctx)] } },
    );
    expect(await (await start()).result()).toMatchObject(failure);
  });

  it('is named by a watch of the parent, unlike the child of a batch', async () => {
    const Child = defineJob<string>('child');
    const gates = new Map(['first', 'second', 'batch'].map((name) => [name, deferred()]));
    const flow = async (ctx: JobContext) => {
      for (const name of ['first', 'second']) await ctx.call(name, Child, name);
      await ctx.all('batch', Child, ['batch']);
    };
    const { start, scheduler } = await bootFlow(apps, flow, {
      more: { child: [Child, (name: string) => gates.get(name)?.promise] },
    });
    const seen = new Map<string | undefined, unknown>();
    for await (const { data } of scheduler.watch((await start()).id)) {
      if (data.status !== 'waiting' && !data.ended) continue;
      seen.set(data.step, data.childId && (await scheduler.get(data.childId))?.payload);
      gates.get(data.step ?? '')?.resolve();
    }
    expect(Object.fromEntries(seen)).toEqual({ first: 'first', second: 'second', batch: undefined });
  });
});
