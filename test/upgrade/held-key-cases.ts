/**
 * A real node of the last release, which forgets an idempotency key after 24 hours, runs beside a new node. The cases move the
 * stored times of the keys back instead of waiting.
 */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { afterEach, beforeAll, beforeEach, describe, expect, it } from '@jest/globals';
import { defineJob, type EnqueueOptions, Job, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import { compileRelease, hasRelease, LAST_RELEASE } from '../support/last-release.mjs';
import { Apps } from '../support/module/app.js';
import { until } from '../support/until.js';
import { type AppDatabase, isMongoUrl } from './app-database.mjs';

const MINUTE_MS = 60_000;
const DAY_MS = 24 * 60 * MINUTE_MS;
const RELEASES = ['old', 'new'] as const;
const Charge = defineJob('charge');

class Jobs {
  @Job(Charge)
  charge(): void {}
}

/** @param openEmpty - creates a database without Ratchet's schema, which `close` drops. */
export function describeHeldKeysBesideOldNodes(store: string, openEmpty: () => Promise<AppDatabase>): void {
  (hasRelease(LAST_RELEASE) ? describe : describe.skip)(
    `the default period of an idempotency key and the last release on ${store}`,
    () => {
      const apps = new Apps();
      let database: AppDatabase;
      let library: string;
      let oldNode: ChildProcess;
      let scheduler: JobScheduler;

      beforeAll(() => void ({ library } = compileRelease(LAST_RELEASE, `held-keys-${store}`)), 120_000);
      beforeEach(async () => {
        database = await openEmpty();
        oldNode = fork(new URL('held-key-node.mjs', import.meta.url), [database.url, library], {
          execArgv: [],
        });
        await once(oldNode, 'message');
      }, 60_000);
      afterEach(async () => {
        oldNode.kill('SIGKILL');
        await apps.closeAll();
        await database.close();
      }, 60_000);

      async function bootNew(worker: boolean): Promise<void> {
        const imports = [RatchetModule.forRoot({ ...database.ownConnection(), worker })];
        const app = await apps.boot({ imports, providers: [Jobs] }, (builder) =>
          builder.setLogger({ log() {}, warn() {}, error() {} }),
        );
        scheduler = app.get(JobScheduler);
      }

      async function askOld<Answer>(request: 'retain' | object): Promise<Answer> {
        oldNode.send(request);
        return (await once(oldNode, 'message'))[0] as Answer;
      }

      function webhook(release: 'old' | 'new', idempotencyKey: EnqueueOptions['idempotencyKey']) {
        const options = { idempotencyKey, delay: '3d' } as const;
        return release === 'old'
          ? askOld<{ id: string; created: boolean }>(options)
          : scheduler.enqueue(Charge, undefined, options);
      }

      /**
       * Lets a day pass for the keys, during whose last minutes a new worker runs, and then runs the old node's retention.
       * The keys are counted in the database, because the retention that each worker runs at its start may delete a key first.
       */
      async function passDay(): Promise<{ keysBefore: number; keysAfter: number }> {
        const keysBefore = await database.countKeys();
        await database.ageKeys(DAY_MS - 2 * MINUTE_MS);
        await bootNew(true);
        // PostgreSQL protects the keys with a trigger, and MongoDB with a task of the new workers.
        if (isMongoUrl(database.url))
          await until(async () => (await database.tablesWith('ratchet', 'periodEndsAt')).length > 0, 30_000);
        await database.ageKeys(3 * MINUTE_MS);
        await askOld('retain');
        return { keysBefore, keysAfter: await database.countKeys() };
      }

      it.each([
        ['old', 'before'],
        ['old', 'after'],
        ['new', 'after'],
      ] as const)(
        'does not end for either node while the job is live, if the %s node took the key %s the migration',
        async (taker, when) => {
          if (when === 'after') await bootNew(false);
          const { id } = await webhook(taker, 'live');
          const ended = await webhook(taker, 'ended');
          if (when === 'before') await bootNew(false);
          await scheduler.cancel(ended.id);
          expect(await passDay()).toEqual({ keysBefore: 2, keysAfter: 1 });
          for (const release of RELEASES)
            expect(await webhook(release, 'live')).toMatchObject({ id, created: false });
          await scheduler.cancel(id);
          expect(await webhook('new', 'live')).toMatchObject({ created: true });
        },
        120_000,
      );

      it("does not apply to a new node's key with its own period", async () => {
        await bootNew(false);
        await webhook('new', 'default');
        await webhook('new', { key: 'own', expiresIn: '24h' });
        expect(await passDay()).toEqual({ keysBefore: 2, keysAfter: 1 });
        expect(await webhook('old', 'own')).toMatchObject({ created: true });
      }, 120_000);
    },
  );
}
