import { afterEach, describe, expect, it, jest } from '@jest/globals';
import type { INestApplicationContext } from '@nestjs/common';
import { defineJob, Job, RatchetEncryption, Recurring, RecurringScheduler } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';
import { sleep } from '../../support/time.js';
import { until } from '../../support/until.js';
import { FakeKms, TAMPERED, tamperWith, UNAVAILABLE } from './fake-kms.js';

const apps = new HandlerApps();
afterEach(() => void jest.restoreAllMocks());

const ENVELOPE = expect.stringMatching(/^"ratchet\.enc1\./);

async function stored(app: INestApplicationContext, id: string) {
  return (await connectionOf(app).schedules.byIds([id])).schedules[0];
}

describe('@Recurring with encryption', () => {
  async function boot(payload: string, encryption = new FakeKms()) {
    class Reports {
      @Recurring('@yearly', { id: 'report', payload })
      @Recurring('@yearly', { id: `only-${payload}`, payload })
      report(given: string): string {
        return given;
      }

      @Recurring('@yearly', { id: `bare-${payload}` })
      bare(): void {}

      @Recurring('@yearly', { id: 'open', payload, encrypted: false })
      open(given: string): string {
        return given;
      }

      @Job('named', { encrypted: false })
      @Recurring('@yearly', { id: 'named', payload })
      named(given: string): string {
        return given;
      }
    }
    const { app, scheduler } = await apps.boot({}, { encryption }, { providers: [Reports] });
    return { app, scheduler, recurring: app.get(RecurringScheduler) };
  }

  it('leaves the stored schedule alone at ten boots and after a rotation', async () => {
    const { app } = await boot('secret');
    const first = await stored(app, 'report');
    expect(first?.template.payload).toEqual(ENVELOPE);
    await app.get(RatchetEncryption).rotateKey();
    for (let boots = 1; boots < 10; boots += 1) await (await boot('secret')).app.close();
    expect(await stored(app, 'report')).toMatchObject({
      revision: first?.revision,
      template: first?.template,
    });
  });

  it('stores the payload and the result plain with encrypted: false', async () => {
    const { app, recurring } = await boot('public');
    for (const id of ['open', 'named']) {
      expect((await stored(app, id))?.template.payload).toBe('"public"');
      const { job } = await recurring.trigger(id);
      await job?.result();
      expect(await connectionOf(app).jobs.get(job!.id)).toMatchObject({
        payload: 'public',
        result: 'public',
      });
    }
  });

  it('boots without the key, keeps the stored payload, and applies a change once the key is back', async () => {
    const old = await boot('old');
    const before = await stored(old.app, 'report');
    await old.app.close();
    const kms = FakeKms.down();
    const { app, recurring } = await boot('new', kms);
    expect(await stored(app, 'report')).toMatchObject({
      revision: before?.revision,
      template: before?.template,
    });
    expect(await recurring.get('report')).toMatchObject({
      job: { payload: '[encrypted]' },
      unreadable: UNAVAILABLE,
    });
    expect(await recurring.get('open')).toMatchObject({ job: { payload: 'new' } });
    expect(apps.lines(/cannot be registered yet/)).toEqual([expect.stringContaining('"report"')]);

    kms.restore();
    await until(async () => (await recurring.get('report'))?.job.payload === 'new', 10_000);
    expect((await stored(app, 'report'))?.template.payload).toEqual(ENVELOPE);
  });

  it('creates a new schedule once the key is there, and at once if the schedule needs no key', async () => {
    const kms = FakeKms.down();
    const { app, recurring } = await boot('new', kms);
    expect((await recurring.list()).schedules.map(({ id }) => id)).toEqual(['bare-new', 'named', 'open']);
    kms.restore();
    await until(async () => (await recurring.get('report')) !== undefined, 10_000);
    expect((await stored(app, 'report'))?.template.payload).toEqual(ENVELOPE);
  });

  it('does not undo the change of a newer node when the key comes back', async () => {
    await (await boot('first')).app.close();
    const kms = FakeKms.down();
    await boot('older', kms);
    // A node is only newer if it starts in a later millisecond.
    await sleep(1);
    const { recurring } = await boot('newer');
    kms.restore();
    // The newer node does not declare this schedule, so the older node registers it when the key is back.
    await until(async () => (await recurring.get('only-older')) !== undefined, 10_000);
    expect((await recurring.get('report'))?.job.payload).toBe('newer');
  });

  it('replaces a stored payload that was changed in the database', async () => {
    const { app, recurring } = await boot('CHANGED');
    const before = await stored(app, 'report');
    const tampering = tamperWith('CHANGED');
    expect(await recurring.get('report')).toMatchObject({ unreadable: TAMPERED });
    await boot('CHANGED');
    tampering.restore();
    expect((await stored(app, 'report'))?.template.payload).not.toBe(before?.template.payload);
  });
});

describe('a schedule from RecurringScheduler with encryption', () => {
  const Digest = defineJob<string>('digest', { tags: (payload) => [`length:${payload.length}`] });
  const Other = defineJob<string>('other');
  const yearly = { id: 'digest', expression: '@yearly', job: Digest } as const;

  async function boot(options: Options = { encryption: new FakeKms() }, gate?: Promise<unknown>) {
    const runs: unknown[] = [];
    let restored: unknown;
    const digest = async (payload: string) => {
      runs.push([payload, restored]);
      await gate;
    };
    const context: Options['context'] = {
      capture: () => 'tenant-secret',
      run: (saved, _, next) => ((restored = saved), next()),
    };
    const { app, scheduler } = await apps.boot({ digest: [Digest, digest] }, { context, ...options });
    return { app, scheduler, runs, recurring: app.get(RecurringScheduler) };
  }

  async function expectNoSecret(app: INestApplicationContext): Promise<void> {
    const { jobs } = await connectionOf(app).jobs.find({}, { limit: 100 });
    expect(JSON.stringify([await stored(app, 'digest'), jobs])).not.toContain('secret');
  }

  it('hides its payload and context through create, upsert, update and queued triggers', async () => {
    const gate = deferred();
    const { app, recurring, runs } = await boot(undefined, gate.promise);
    const schedule = { ...yearly, payload: 'secret 1', overlap: 'queue', ifExists: 'replace' } as const;
    expect((await recurring.create(schedule)).job.payload).toBe('secret 1');
    const first = await stored(app, 'digest');
    await recurring.create(schedule);
    expect((await stored(app, 'digest'))?.revision).toBe(first?.revision);
    await recurring.update('digest', { payload: 'secret 2' });
    expect((await recurring.update('digest', { expression: '@monthly' })).job.payload).toBe('secret 2');

    await recurring.trigger('digest', { payload: 'secret 3' });
    await recurring.trigger('digest', { payload: 'secret 4' });
    await recurring.trigger('digest');
    await expectNoSecret(app);
    gate.resolve();
    await until(() => runs.length === 3);
    expect(runs).toEqual(['secret 3', 'secret 4', 'secret 2'].map((payload) => [payload, 'tenant-secret']));
    await expectNoSecret(app);
  });

  itWithTransactions("is encrypted when it is written in the app's transaction", async () => {
    const data = await apps.testStore.appData();
    const { app, recurring } = await boot();
    const { handle: transaction, commit } = await data.begin();
    await recurring.create({ ...yearly, payload: 'secret 1' }, { transaction });
    const updated = await recurring.update('digest', { payload: 'secret 2' }, { transaction });
    await commit();
    expect([updated.job.payload, (await recurring.get('digest'))?.job.payload]).toEqual([
      'secret 2',
      'secret 2',
    ]);
    await expectNoSecret(app);
  });

  it('rejects changes without the key, but can be paused and deleted', async () => {
    const { app, recurring: writer } = await boot();
    await writer.create({ ...yearly, payload: 'secret' });
    const before = await stored(app, 'digest');
    const { recurring } = await boot({ worker: false, encryption: FakeKms.down() });
    for (const change of [
      () => recurring.update('digest', { expression: '@monthly' }),
      () => recurring.update('digest', { job: Other, payload: 'new' }),
      () => recurring.create({ ...yearly, payload: '[encrypted]', ifExists: 'replace' }),
      () => recurring.trigger('digest', { payload: 'new' }),
    ])
      await expect(change()).rejects.toMatchObject(UNAVAILABLE);
    expect(await stored(app, 'digest')).toEqual(before);
    expect(await recurring.pause('digest')).toBe(true);
    await recurring.delete('digest');
  });

  it('rejects an update that would drop a context which was changed in the database', async () => {
    const { recurring } = await boot();
    await recurring.create({ ...yearly, payload: 'payload' });
    tamperWith('tenant-secret');
    await expect(recurring.update('digest', { job: Other, payload: 'new' })).rejects.toMatchObject(TAMPERED);
  });

  it('is encrypted when it is next due if it was created before encryption', async () => {
    const old = await boot({ worker: false });
    await old.recurring.create({ id: 'digest', every: '1s', job: Digest, payload: 'secret' });
    const { app, runs } = await boot();
    await until(() => runs.length > 0);
    expect(runs[0]).toEqual(['secret', 'tenant-secret']);
    await expectNoSecret(app);
  });

  it('is encrypted before a trigger if it was created before encryption', async () => {
    const old = await boot({ worker: false });
    await old.recurring.create({ id: 'digest', every: '30d', job: Digest, payload: 'secret' });
    const { app, recurring, runs } = await boot();
    await recurring.trigger('digest');
    await until(() => runs.length > 0);
    expect(runs[0]).toEqual(['secret', 'tenant-secret']);
    await expectNoSecret(app);
  });
});
