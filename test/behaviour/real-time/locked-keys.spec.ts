import { expect } from '@jest/globals';
import {
  type AnyTransaction,
  defineJob,
  type EnqueueOptions,
  type JobScheduler,
  RatchetMonitor,
} from 'nestjs-ratchet';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { describeWithTransactions, itWithTransactions as it } from '../../support/test-store.js';
import { monotonicMs } from '../../support/time.js';

interface Edit {
  readonly key: string;
  readonly revision?: number;
}

const Index = defineJob<Edit>('index', { debounce: { key: ({ key }) => key, period: '1h' } });
const Send = defineJob<Edit>('send');
const KINDS = ['debounce', 'idempotencyKey', 'businessKey'] as const;
type Kind = (typeof KINDS)[number];

const keysUpTo = (count: number): string[] => Array.from({ length: count }, (_, no) => `key-${no}`);
const optionsOf = (kind: Kind, key: string): EnqueueOptions => (kind === 'debounce' ? {} : { [kind]: key });
const definitionOf = (kind: Kind) => (kind === 'debounce' ? Index : Send);
const codeOf = (call: Promise<unknown>): Promise<unknown> =>
  call.then(
    () => 'saved',
    (error: unknown) => (error as { code?: string }).code,
  );

function enqueueAll(scheduler: JobScheduler, kind: Kind, keys: string[], transaction?: AnyTransaction) {
  const items = keys.map((key) => ({ payload: { key, revision: 1 }, options: optionsOf(kind, key) }));
  return scheduler.enqueueMany(definitionOf(kind), items, { transaction });
}

describeWithTransactions('a call whose key an open transaction holds', () => {
  const apps = new HandlerApps();

  /** Boots an app, and leaves a transaction open that holds 30 keys. */
  async function boot(kind: Kind, options: Options = {}) {
    const data = await apps.testStore.appData();
    const { app, scheduler } = await apps.boot({}, { worker: false, ...options });
    const open = await data.begin();
    await enqueueAll(scheduler, kind, keysUpTo(30), open.handle);
    const call = (key: string, revision = 2) =>
      scheduler.enqueue(definitionOf(kind), { key, revision }, optionsOf(kind, key));
    return { app, scheduler, open, call };
  }

  it.each(KINDS)('delays no call with another key, for %s', async (kind) => {
    const { scheduler, open, call } = await boot(kind);
    let settled = 0;
    const waiting = [
      ...keysUpTo(12).map((key) => call(key)),
      ...keysUpTo(24)
        .slice(12)
        .map((key) => enqueueAll(scheduler, kind, [key, `beside ${key}`])),
    ].map((one) => codeOf(one).finally(() => (settled += 1)));
    await enqueueAll(scheduler, kind, ['free', 'also free']);
    await Promise.all([call('unrelated'), scheduler.enqueue(Send, { key: 'plain' })]);
    expect(settled).toBe(0);
    await open.rollback();
    expect(new Set(await Promise.all(waiting))).toEqual(new Set(['saved']));
  });

  it.each(KINDS)('waits at the same time as the other calls, for %s', async (kind) => {
    const { open, call } = await boot(kind);
    const startedAtMs = monotonicMs();
    const calls = [...keysUpTo(12), 'key-0', 'key-0'].map(async (key) => ({
      code: await codeOf(call(key)),
      tookMs: monotonicMs() - startedAtMs,
    }));
    const results = await Promise.all(calls);
    await open.rollback();
    const times = results.map(({ tookMs }) => tookMs);
    expect(new Set(results.map(({ code }) => code))).toEqual(
      new Set([kind === 'debounce' ? 'saved' : 'ENQUEUE_CONFLICT']),
    );
    expect(Math.min(...times)).toBeGreaterThanOrEqual(2_000);
    expect(Math.max(...times)).toBeLessThan(2 * Math.min(...times));
  });

  it.each(KINDS)('in enqueueMany delays no call for its other keys, for %s', async (kind) => {
    const { scheduler, open, call } = await boot(kind);
    let isSettled = false;
    const many = codeOf(enqueueAll(scheduler, kind, ['key-0', 'free'])).finally(() => (isSettled = true));
    await enqueueAll(scheduler, kind, ['earlier', 'also earlier']);
    const later = await call('free');
    expect([isSettled, later.created]).toEqual([false, true]);
    await open.rollback();
    expect(await many).toBe(kind === 'businessKey' ? 'BUSINESS_KEY_HELD' : 'saved');
    const payloads = (await scheduler.find({})).jobs.map(({ payload }) => payload as Edit);
    expect(payloads.filter(({ key }) => key === 'free')).toEqual([{ key: 'free', revision: 2 }]);
  });

  it('is merged in call order after the commit', async () => {
    const { scheduler, open, call } = await boot('debounce');
    const calls = [2, 3, 4].map((revision) => call('key-0', revision));
    await call('unrelated');
    await open.commit();
    const handles = await Promise.all(calls);
    expect(handles.map(({ created }) => created)).toEqual([false, false, false]);
    expect((await scheduler.get(handles[0]!.id))?.payload).toEqual({ key: 'key-0', revision: 4 });
  });

  it.each(KINDS)('is not an outage for the spool, for %s', async (kind) => {
    const entries: string[] = [];
    const spool = { put: async (entry: string) => entries.push(entry), after: '1s' } as const;
    const { app, scheduler, open, call } = await boot(kind, { spool });
    const waiting = keysUpTo(12).map((key) => codeOf(call(key)));
    const unrelated = await scheduler.enqueue(Send, { key: 'other' }, { idempotencyKey: 'other' });
    const codes = new Set(await Promise.all(waiting));
    await open.rollback();
    expect(codes).toEqual(new Set([kind === 'debounce' ? 'saved' : 'ENQUEUE_CONFLICT']));
    expect([unrelated.spooled, entries, apps.lines(/spool/)]).toEqual([undefined, [], []]);
    expect(app.get(RatchetMonitor).snapshot().spool).toEqual({ active: false });
  });
});
