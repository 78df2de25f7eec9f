/** Real nodes of the last release, which know nothing of dormant schedules, run beside and after new nodes. */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { afterEach, beforeAll, beforeEach, describe, expect, it } from '@jest/globals';
import { defineJob, Job, JobScheduler, RatchetModule, Recurring, RecurringScheduler } from 'nestjs-ratchet';
import { connectionOf } from '../support/handler-app.js';
import { compileRelease, hasRelease, LAST_RELEASE } from '../support/last-release.mjs';
import { Apps } from '../support/module/app.js';
import { until } from '../support/until.js';
import { type AppDatabase } from './app-database.mjs';

const HOUR_MS = 3_600_000;
const WAIT_MS = 30_000;
const Purge = defineJob('purge');

class Declaring {
  @Job(Purge)
  @Recurring({ every: '1h' }, { id: 'purge', overlap: 'allow' })
  purge(): void {}
}

/** @param openEmpty - creates a database without Ratchet's schema, which `close` drops. */
export function describeDormancyBesideOldNodes(store: string, openEmpty: () => Promise<AppDatabase>): void {
  (hasRelease(LAST_RELEASE) ? describe : describe.skip)(
    `a dormant schedule and the last release on ${store}`,
    () => {
      const apps = new Apps();
      const oldNodes: ChildProcess[] = [];
      let database: AppDatabase;
      let library: string;
      let client: Awaited<ReturnType<typeof bootNew>>;

      beforeAll(() => void ({ library } = compileRelease(LAST_RELEASE, `dormant-${store}`)), 120_000);
      beforeEach(async () => {
        database = await openEmpty();
        client = await bootNew([], false);
      }, 60_000);
      afterEach(async () => {
        for (const node of oldNodes.splice(0)) node.kill('SIGKILL');
        await apps.closeAll();
        await database.close();
      }, 60_000);

      function bootNew(providers: (typeof Declaring)[], worker = true) {
        const imports = [RatchetModule.forRoot({ ...database.ownConnection(), worker })];
        return apps.boot({ imports, providers }, (builder) =>
          builder.setLogger({ log() {}, warn() {}, error() {} }),
        );
      }

      async function bootOld(
        ...declares: ['declares'] | []
      ): Promise<(request: 'sweep' | 'close') => Promise<unknown>> {
        const script = new URL('dormant-node.mjs', import.meta.url);
        const node = fork(script, [database.url, library, ...declares], { execArgv: [] });
        oldNodes.push(node);
        await once(node, 'message');
        return (request) => (node.send(request), once(node, 'message'));
      }

      const recurring = () => client.get(RecurringScheduler);
      const outcomes = async (id = 'purge') =>
        (await recurring().occurrences(id)).map((one) => one.jobStatus ?? one.outcome);
      const statusOf = async (id: string) => (await client.get(JobScheduler).get(id))?.status;

      /** Leaves the schedule with three overdue runs. */
      async function makeDue(): Promise<void> {
        const { schedules } = connectionOf(client);
        const { now, schedules: rows } = await schedules.byIds(['purge']);
        const [spec, nextAt] = [rows[0]!, new Date(now.getTime() - 2.5 * HOUR_MS)];
        await schedules.write([
          { spec, revision: spec.revision, anchor: new Date(Number(nextAt) - HOUR_MS), nextAt },
        ]);
      }

      /** Resolves when some node has fired another schedule, and has run its job. */
      async function afterRound(): Promise<void> {
        await recurring().create({ id: 'probe', every: '1s', job: Purge });
        await until(async () => (await outcomes('probe')).includes('succeeded'), WAIT_MS);
        await recurring().delete('probe');
      }

      it('is neither fired, run nor removed by an old node, and catches up on a new node', async () => {
        const ask = await bootOld();
        await (await bootNew([Declaring])).close();
        await makeDue();
        const { job } = await recurring().trigger('purge');
        await ask('sweep');
        await afterRound();
        await ask('sweep');
        expect(await recurring().get('purge')).toMatchObject({ dormant: true, removedAt: undefined });
        expect(await outcomes()).toEqual(['paused']);
        await bootNew([Declaring]);
        await until(async () => (await outcomes()).join() === 'succeeded,succeeded,missed,missed', WAIT_MS);
        expect(await statusOf(job!.id)).toBe('succeeded');
      }, 120_000);

      it('catches up after a rollback to an old node that declares it, without any new node', async () => {
        const other = await bootNew([]);
        await (await bootNew([Declaring])).close();
        await makeDue();
        await other.close();
        await bootOld('declares');
        await until(async () => (await outcomes()).join() === 'succeeded,missed,missed', WAIT_MS);
        expect(await recurring().get('purge')).toMatchObject({ dormant: false, enabled: true });
      }, 120_000);

      it('becomes dormant when its old node stops beside a new node, and wakes when that node returns', async () => {
        const ask = await bootOld('declares');
        class HandlerOnly {
          @Job(Purge)
          purge(): void {}
        }
        await bootNew([HandlerOnly]);
        await ask('close');
        await makeDue();
        await afterRound();
        const { job } = await recurring().trigger('purge');
        expect(await outcomes()).toEqual(['paused']);
        await bootOld('declares');
        await until(async () => (await outcomes()).join() === 'succeeded,succeeded,missed,missed', WAIT_MS);
        expect(await statusOf(job!.id)).toBe('succeeded');
      }, 120_000);
    },
  );
}
