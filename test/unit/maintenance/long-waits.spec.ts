import { afterAll, beforeAll, expect, it } from '@jest/globals';
import { defineJob, UnrecoverableError } from 'nestjs-ratchet';
import { realTime, sleep } from '../../../lib/support/timing/clock.js';
import { HandlerApps } from '../../support/handler-app.js';
import { VirtualTime } from '../../support/virtual-time.js';

const time = new VirtualTime();
beforeAll(() => void time.install());
afterAll(() => time.uninstall());
const apps = new HandlerApps();
const passMinutes = (count: number) => sleep(realTime, count * 60_000);

it('a node warns once about a waiting workflow that blocks its key, but not with ordered: false', async () => {
  const Ordered = defineJob<null>('ordered', { concurrency: { limit: 1 } });
  const Free = defineJob<null>('free', { concurrency: { limit: 1, ordered: false } });
  const { scheduler } = await apps.boot({
    ordered: [Ordered, (_, ctx) => ctx.sleep('nap', '1d')],
    free: [Free, (_, ctx) => ctx.sleep('nap', '1d')],
  });
  for (const job of [Ordered, Ordered, Free, Free]) await scheduler.enqueue(job, null);
  await passMinutes(95);
  expect(apps.lines(/blocks the later jobs/)).toEqual([
    expect.stringMatching(/Job "ordered" .* step "nap".*ordered: false/),
  ]);
});

it('a needed job survives its retention period, and is a finding until it is discarded', async () => {
  const Held = defineJob<null>('held', { concurrency: { limit: 1, onFailure: 'hold' } });
  const { scheduler } = await apps.boot(
    { held: [Held, () => Promise.reject(new UnrecoverableError('no'))] },
    { retention: { deadLetter: '1h' } },
  );
  const kept = async () => (await scheduler.diagnose()).filter(({ code }) => code === 'retention_kept');
  const { id } = await scheduler.enqueue(Held, null);
  await passMinutes(59);
  expect(await kept()).toEqual([]);
  await passMinutes(70);
  expect(await kept()).toMatchObject([{ data: { need: 'order', count: 1, exampleId: id } }]);
  await scheduler.discard(id);
  expect(await kept()).toEqual([]);
});
