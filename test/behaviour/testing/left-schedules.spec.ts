/** What a test under `manualRatchet` leaves of its schedules, for the next test and for an app on the same store. */
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Test, type TestingModule } from '@nestjs/testing';
import { defineJob, Job, JobScheduler, RatchetModule, Recurring, RecurringScheduler } from 'nestjs-ratchet';
import { manualRatchet, type ManualRatchetOptions, RatchetTester } from 'nestjs-ratchet/testing';
import { Apps } from '../../support/module/app.js';
import { StoreKit } from '../../support/store-kit.js';

const Digest = defineJob('digest');

class Nightly {
  @Recurring('@daily', { id: 'nightly' })
  run(): void {}
}

class Digests {
  @Job(Digest)
  send(): void {}
}

describe('after app.close()', () => {
  const kit = new StoreKit();
  const apps = new Apps();
  const tests: TestingModule[] = [];
  const ratchet = (worker = true) => RatchetModule.forRoot({ store: kit.testStore.store, worker });

  beforeAll(() => kit.open());
  afterEach(async () => {
    for (const app of tests.splice(0)) await app.close();
    await apps.closeAll();
    await kit.clear();
  });
  afterAll(() => kit.close());

  async function startTest(options?: ManualRatchetOptions) {
    const builder = Test.createTestingModule({ imports: [ratchet()], providers: [Nightly, Digests] });
    const app = await (await manualRatchet(builder, options).compile()).init();
    tests.push(app);
    return { app, tester: RatchetTester.of(app), recurring: app.get(RecurringScheduler) };
  }

  async function left() {
    const app = await apps.boot({ imports: [ratchet(false)] });
    const { schedules } = await app.get(RecurringScheduler).list();
    return { schedules: schedules.map(({ id }) => id), jobs: await app.get(JobScheduler).count({}) };
  }

  it('a schedule that the test was the first to declare is gone, with its job that has not run', async () => {
    const { app, tester, recurring } = await startTest({ schedules: false });
    expect(await recurring.get('nightly')).toMatchObject({ id: 'nightly' });
    await tester.fire('nightly');
    await app.close();
    expect(await left()).toEqual({ schedules: [], jobs: 0 });
  });

  it('a schedule is gone even if the test has never used the tester', async () => {
    await (await startTest()).app.close();
    expect((await left()).schedules).toEqual([]);
  });

  it('a schedule that an app has stored before the test stays', async () => {
    await apps.boot({ imports: [ratchet()], providers: [Nightly] });
    await apps.closeAll();
    await (await startTest()).app.close();
    expect((await left()).schedules).toEqual(['nightly']);
  });

  it('a schedule that a running app has declared during the test stays', async () => {
    const { app, tester } = await startTest({ schedules: false });
    await apps.boot({ imports: [ratchet()], providers: [Nightly] });
    await tester.advance('2d');
    await app.close();
    expect((await left()).schedules).toEqual(['nightly']);
  });

  it('a schedule stays for an overlapping test, which then removes it', async () => {
    const first = await startTest();
    const second = await startTest();
    await first.app.close();
    await second.tester.fire('nightly');
    await second.app.close();
    expect((await left()).schedules).toEqual([]);
  });

  it('a schedule is gone if several tests start and end at the same time', async () => {
    const started = await Promise.all([startTest(), startTest(), startTest()]);
    await Promise.all(started.map(({ app }) => app.close()));
    expect((await left()).schedules).toEqual([]);
  });

  it('a run-time schedule is reset by the last of two overlapping tests, and loses its fired job', async () => {
    const schedule = { id: 'digest', job: Digest, every: '1d', ifExists: 'keep' } as const;
    const start = async () => {
      const test = await startTest({ schedules: ['digest'] });
      await test.recurring.create(schedule);
      return test;
    };
    const [first, second] = [await start(), await start()];
    await first.tester.drain({ within: '49h' });
    await second.tester.fire('digest');
    await first.app.close();
    await second.app.close();
    expect(await (await start()).tester.drain({ within: '49h' })).toHaveLength(2);
  });

  it.each(['own', 'all'] as const)(
    "a run-time schedule gives the same runs in the next test, with jobs: '%s'",
    async (jobs) => {
      const schedule = { id: 'digest', job: Digest, every: '1d', ifExists: 'keep' } as const;
      for (let run = 0; run < 3; run += 1) {
        const { app, tester, recurring } = await startTest({ jobs, schedules: ['digest'] });
        if (jobs === 'own' || run === 0) await recurring.create(schedule);
        expect(await tester.drain({ within: '49h' })).toHaveLength(2);
        await app.close();
      }
    },
  );
});
