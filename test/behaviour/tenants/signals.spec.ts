import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it, jest } from '@jest/globals';
import { defineSignal } from 'nestjs-ratchet';
import { readAction } from '../../../lib/admin/operator/action.js';
import { performAction } from '../../../lib/admin/operator/perform-action.js';
import type { Services } from '../../../lib/admin/operator/services.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { captureLogs } from '../../support/engine-node.js';
import { until } from '../../support/until.js';
import { bootFlow, failureOf, hasLeft } from '../steps/support.js';

const apps = new HandlerApps();
const storage = new AsyncLocalStorage<unknown>();
const as = <T>(tenantId: string, work: () => T): T => storage.run({ tenantId }, work);
const Global = defineSignal<string>('approved', { perTenant: false });
const Scoped = defineSignal<string>('approved', { perTenant: true });
const [A, B, KEY] = ["$a'", "$a'\tb", 'k'.repeat(200)];

/** Boots a flow that waits `count` times. A test deploys another definition by changing `build.signal`. */
async function boot(signal: typeof Global, { count = 1, hasOption = true } = {}) {
  const build = { signal };
  const capture = jest.fn(() => storage.getStore());
  const flow = await bootFlow(
    apps,
    async (ctx) => {
      const got = [];
      for (let no = 0; no < count; no += 1)
        got.push(await ctx.waitForSignal(`wait ${no}`, build.signal.for(KEY), { timeout: '1h' }));
      return got;
    },
    {
      policy: { maxRetries: 0 },
      options: {
        context: {
          capture,
          run: (saved, _, next) => storage.run(saved, next),
          ...(hasOption && { tenant: 'tenantId' }),
        },
      },
    },
  );
  const { scheduler, start } = flow;
  const waiting = async (tenant?: string) => {
    const job = await (tenant ? as(tenant, start) : start());
    await hasLeft(scheduler, job);
    return job;
  };
  const send = (tenant: string, sent: typeof Global, payload: string, id = payload) =>
    as(tenant, () => scheduler.signal(sent, payload, { key: KEY, id }));
  return { ...flow, build, capture, waiting, send };
}

describe('a perTenant signal', () => {
  it('wakes and reaches only its tenant, and its id counts within the tenant', async () => {
    const { scheduler, waiting, send } = await boot(Scoped);
    await send(B, Scoped, 'early', 'same');
    const [a, b] = [await waiting(A), await waiting(B)];
    expect(JSON.stringify(await scheduler.explain(a.id))).not.toContain('sentAt');
    expect(JSON.stringify(await scheduler.explain(b.id))).toContain('sentAt');
    await send(A, Scoped, 'for a', 'same');
    expect(await a.result()).toEqual(['for a']);
    expect(await scheduler.get(b.id)).toMatchObject({
      executions: 1,
      waitingFor: { waits: [{ key: KEY, tenant: B }, {}] },
    });
    await send(B, Scoped, 'repeat', 'same');
    await scheduler.forTenant(B).signal(Scoped, 'for b', { key: KEY });
    expect(await b.result()).toEqual(['for b']);
  });

  it('needs a tenant', async () => {
    const { scheduler, start } = await boot(Scoped);
    await expect(scheduler.signal(Scoped, 'x')).rejects.toThrow(/TENANT_REQUIRED.*forTenant/);
    expect(await failureOf(scheduler, await start())).toMatch(/TENANT_REQUIRED.*Enqueue this job.*forTenant/);
  });

  it('keeps the waits, signals and ids from the time when it was global', async () => {
    const { scheduler, build, waiting, send } = await boot(Global, { count: 3 });
    const job = await waiting(A);
    const [before] = await scheduler.steps(job.id);
    await scheduler.pause(job.id);
    await send(B, Global, 'global of b');
    await send(A, Global, 'first');
    await scheduler.signal(Global, 'webhook', { key: KEY });
    build.signal = Scoped;
    await send(B, Scoped, 'of b');
    await send(A, Scoped, 'first');
    await send(A, Scoped, 'last');
    await scheduler.resume(job.id);
    expect(await job.result()).toEqual(['first', 'webhook', 'last']);
    expect((await scheduler.steps(job.id))[0]?.beganAt).toEqual(before?.beganAt);
  });

  it('stays with its tenant after a rollback, when a global signal reaches every tenant again', async () => {
    const { build, waiting, send } = await boot(Scoped);
    const [a, b, c] = [await waiting(A), await waiting(B), await waiting('c')];
    build.signal = Global;
    await send(A, Scoped, 'own');
    await send(A, Global, 'all');
    expect([await a.result(), await b.result(), await c.result()]).toEqual([['own'], ['all'], ['all']]);
  });

  it('reaches the jobs that began to wait before context.tenant was set', async () => {
    const old = await boot(Global, { hasOption: false });
    const [a, none] = [await old.waiting(A), await old.waiting()];
    old.capture.mockClear();
    await old.scheduler.signal(Global, 'other key');
    expect(old.capture).not.toHaveBeenCalled();
    await old.app.close();
    const { scheduler, send } = await boot(Scoped);
    await send(B, Scoped, 'of b');
    expect(await scheduler.handle(none.id).result()).toEqual(['of b']);
    await hasLeft(scheduler, a, 2);
    expect((await scheduler.get(a.id))?.waitingFor).toMatchObject({ waits: [{ tenant: A }, {}] });
    await send(A, Scoped, 'of a');
    expect(await scheduler.handle(a.id).result()).toEqual(['of a']);
  });

  it.each(['sent', 'awaited'])('warns if it is %s while a node lacks context.tenant', async (use) => {
    const logs = captureLogs();
    await apps.boot({ other: () => 0 });
    const { scheduler, waiting } = await boot(Scoped);
    await (use === 'sent' ? scheduler.forTenant(A).signal(Scoped, 'x') : waiting(A));
    await until(() => logs.some(({ line }) => line.includes('before you add perTenant')));
  });

  it("is never confused with a global signal by an operator's action", async () => {
    const { app, scheduler, build, waiting } = await boot(Global);
    const services = { scheduler, steps: connectionOf(app).steps } as Partial<Services> as Services;
    const act = (payload: string, tenant?: string) =>
      performAction(services, readAction({ kind: 'signal', signal: 'approved', key: KEY, payload, tenant }));
    const global = await waiting('a');
    await expect(act('1', 'a')).rejects.toThrow('Leave out --tenant');
    await act('2');
    expect(await global.result()).toEqual([2]);

    build.signal = Scoped;
    const job = await as('a', () => scheduler.enqueueNamed('flow', undefined, { delay: '1h' }));
    expect((await act('3')).sentence).toMatch(/No job is waiting.*not reach a later perTenant wait/);
    await scheduler.reschedule(job.id, { delay: 0 });
    await hasLeft(scheduler, job);
    expect(JSON.stringify(await scheduler.explain(job.id))).toContain(`--tenant=a --key=${KEY} --payload`);
    await expect(act('4')).rejects.toThrow(/TENANT_REQUIRED.*--tenant ID/);
    expect((await act('5', 'b')).sentence).toContain('No job is waiting');
    await as('admin', () => act('6', 'a'));
    expect(await job.result()).toEqual([6]);
  });
});
