/** Tests forks with a business key, as in a chat where "regenerate" and new messages interrupt each other. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it } from '@jest/globals';
import { defineJob, type JobContext, type JobPolicy } from 'nestjs-ratchet';
import { testKey } from '../../support/encryption-key.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const KEY = { businessKey: 'chat' };
const INTERRUPT = { ...KEY, onConflict: 'interrupt' } as const;
const REGENERATE = { from: 'draft', ...INTERRUPT };

/** A draft runs until it is aborted, if it has started while `chat.hangs` was set. */
async function bootChat(policy: JobPolicy = {}, options?: Options) {
  const Answer = defineJob<string>('answer', policy);
  const chat = { hangs: false, done: [] as string[] };
  const handler = async (text: string, ctx: JobContext) => {
    const found = await ctx.step('search', () => (chat.done.push(`search ${text}`), text));
    const draft = async () => {
      chat.done.push(`draft ${found}`);
      if (chat.hangs) await new Promise((resolve) => ctx.signal.addEventListener('abort', resolve));
    };
    await ctx.step('draft', draft, { compensateAlways: () => void chat.done.push(`undo ${found}`) });
    return [found, ctx.businessKey];
  };
  const { scheduler } = await apps.boot({ answer: [Answer, handler] }, options);
  /** Starts a job, and leaves it hanging in its draft. */
  const hanging = async <Handle>(start: () => Promise<Handle>): Promise<Handle> => {
    Object.assign(chat, { hangs: true, done: [] });
    const handle = await start();
    await until(() => chat.done.some((what) => what.startsWith('draft')));
    Object.assign(chat, { hangs: false, done: [] });
    return handle;
  };
  return { Answer, chat, scheduler, hanging };
}

describe('a fork with a business key', () => {
  it.each([{}, { concurrency: 1 }])(
    'interrupts a running job, and is interrupted by a new job (%j)',
    async (policy) => {
      const { Answer, chat, scheduler, hanging } = await bootChat(policy);
      const first = await scheduler.enqueue(Answer, 'a', INTERRUPT);
      await first.result();
      const fork = await hanging(() => scheduler.fork(first.id, REGENERATE));
      const second = await scheduler.enqueue(Answer, 'b', INTERRUPT);
      await second.result();
      await expect(fork.result()).rejects.toMatchObject({ reason: `superseded by ${second.id}` });
      expect(chat.done).toEqual(['undo a', 'search b', 'draft b']);

      await hanging(() => scheduler.enqueue(Answer, 'c', INTERRUPT));
      const again = await scheduler.fork(first.id, REGENERATE);
      expect(await again.result()).toEqual(['a', 'chat']);
      expect(chat.done).toEqual(['undo c', 'draft a']);
      expect(await scheduler.get(again.id)).toMatchObject({
        ...KEY,
        version: 1,
        forkedFrom: { id: first.id },
      });
    },
  );

  it('rejects, returns or replaces a holder as enqueue does, and has no key by default', async () => {
    const { Answer, scheduler } = await bootChat();
    const first = await scheduler.enqueue(Answer, 'a', KEY);
    await first.result();
    const holder = await scheduler.enqueue(Answer, 'b', { ...KEY, delay: '1h' });
    const fork = (options: object) => scheduler.fork(first.id, { from: 'draft', ...options });
    await expect(fork(KEY)).rejects.toMatchObject({ code: 'BUSINESS_KEY_HELD', holder: holder.id });
    expect(await fork({ ...KEY, onConflict: 'return' })).toMatchObject({ id: holder.id, created: false });
    expect(await scheduler.steps(holder.id)).toEqual([]);
    await expect(fork({ onConflict: 'return' })).rejects.toThrow('needs a businessKey');
    await expect(fork({ businessKey: 42 })).rejects.toThrow('businessKey must be a string');
    expect(await (await fork({})).result()).toEqual(['a', null]);
    expect(await (await fork({ ...KEY, onConflict: 'replace' })).result()).toEqual(['a', 'chat']);
    expect(await scheduler.get(holder.id)).toMatchObject({ status: 'canceled' });
  });

  it.each(['replace', 'interrupt'] as const)('refuses to %s its own original', async (onConflict) => {
    const { Answer, scheduler, hanging } = await bootChat();
    const { id } = await hanging(() => scheduler.enqueue(Answer, 'a', KEY));
    await until(async () => (await scheduler.steps(id)).some(({ name }) => name === 'search'));
    const fork = () => scheduler.fork(id, { from: 'search', ...KEY, onConflict });
    await expect(fork()).rejects.toMatchObject({ code: 'ORIGINAL_HOLDS_KEY', jobId: id, ...KEY });
    expect(await scheduler.find()).toMatchObject({ jobs: [{ id, status: 'running' }] });
    await scheduler.cancel(id);
    await until(async () => (await scheduler.get(id))?.status === 'canceled');
    expect(await (await fork()).result()).toEqual(['a', 'chat']);
  });

  itWithTransactions('interrupts the holder only if the transaction commits', async () => {
    const data = await apps.testStore.appData();
    const { Answer, chat, scheduler, hanging } = await bootChat();
    const first = await scheduler.enqueue(Answer, 'a', KEY);
    await first.result();
    const holder = await hanging(() => scheduler.enqueue(Answer, 'b', KEY));
    const rolledBack = await data.begin();
    const lost = await scheduler.fork(first.id, { ...REGENERATE, transaction: rolledBack.handle });
    await rolledBack.rollback();
    expect([await scheduler.get(lost.id), await scheduler.steps(lost.id)]).toEqual([undefined, []]);
    expect(await scheduler.get(holder.id)).toMatchObject({ status: 'running' });
    const committed = await data.begin();
    const fork = await scheduler.fork(first.id, { ...REGENERATE, transaction: committed.handle });
    await committed.commit();
    await fork.result();
    expect(chat.done).toEqual(['undo b', 'draft a']);
  });

  it("takes the key in the scope of the original's tenant, also in a process without the handler", async () => {
    const storage = new AsyncLocalStorage<unknown>();
    const options: Options = {
      context: {
        capture: () => storage.getStore(),
        run: (saved, _, next) => storage.run(saved, next),
        tenant: 'id',
      },
      encryption: { keys: { first: testKey() } },
    };
    const { Answer, chat, scheduler, hanging } = await bootChat({ perTenant: true }, options);
    const { scheduler: client } = await apps.boot({}, options);
    const [acme, other] = [scheduler.forTenant('acme'), scheduler.forTenant('other')];
    const first = await acme.enqueue(Answer, 'a', KEY);
    await first.result();
    const foreign = await other.enqueue(Answer, 'foreign', { ...KEY, delay: '1h' });
    for (const caller of [acme, scheduler, client.forTenant('acme')]) {
      await hanging(() => acme.enqueue(Answer, 'b', KEY));
      expect(await (await caller.fork(first.id, REGENERATE)).result()).toEqual(['a', 'chat']);
      expect(chat.done).toEqual(['undo b', 'draft a']);
    }
    expect(await other.get(foreign.id)).toMatchObject({ status: 'pending' });
  });
});
