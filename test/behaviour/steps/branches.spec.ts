import { expect, it } from '@jest/globals';
import { UnrecoverableError } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { bootFlow } from './support.js';

const apps = new HandlerApps();

it('a replay that returns before a long branch reaches its last recorded step is not reported as changed code', async () => {
  const names = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h'];
  const reached = deferred();
  const { start, done } = await bootFlow(apps, async (ctx, did) => {
    const long = async (): Promise<void> => {
      for (const name of names) await ctx.step(name, () => did(name));
      reached.resolve();
    };
    const bad = () => reached.promise.then(() => Promise.reject(new UnrecoverableError('no')));
    await Promise.all([long(), ctx.step('bad', bad)]).catch(() => undefined);
    if (ctx.execution === 1) throw new Error('once');
    return 'went on';
  });
  expect(await (await start()).result()).toBe('went on');
  expect(done).toEqual(names);
});
