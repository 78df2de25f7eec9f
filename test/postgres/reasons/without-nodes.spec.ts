import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Job, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { manualRatchet, RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import { Apps } from '../../support/module/app.js';
import { type TestDatabase } from '../../support/database.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';

class Jobs {
  @Job('boom')
  boom(): void {
    throw new Error('no paper');
  }
}

describe('explain through the public store interfaces', () => {
  const apps = new Apps();
  const providers = [Jobs];
  let database: TestDatabase;
  beforeAll(async () => void (database = await createMigratedDatabase()));
  afterEach(() => apps.closeAll());
  afterAll(() => database.drop());

  it.each([
    ['RatchetTestingModule', () => apps.boot({ imports: [RatchetTestingModule.forRoot()], providers })],
    [
      'manualRatchet',
      () =>
        apps.boot(
          { imports: [RatchetModule.forRoot({ connection: database.url })], providers },
          manualRatchet,
        ),
    ],
  ])('uses the clock and the handlers of %s', async (_, boot) => {
    const app = await boot();
    const scheduler = app.get(JobScheduler);
    const tester = RatchetTester.of(app);
    const { id } = await scheduler.enqueueNamed('boom', {}, { delay: '1h', backoff: { delay: '10m' } });
    expect(await scheduler.explain(id)).toMatchObject({ reason: 'not_due' });
    await tester.advance('1h');
    expect(await scheduler.explain(id)).toMatchObject({ reason: 'queued' });
    await tester.runNext();
    expect(await scheduler.explain(id)).toMatchObject({
      reason: 'backoff',
      error: expect.stringContaining('no paper'),
    });
    expect(await scheduler.explain((await scheduler.enqueueNamed('other')).id)).toMatchObject({
      reason: 'no_handler',
    });
    expect(await scheduler.diagnose()).toMatchObject([{ code: 'check_failed', severity: 'info' }]);
  });
});
