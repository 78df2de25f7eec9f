/**
 * Tests a bad deploy and its rollback with real processes. One spec file for each database calls this, and the file's folder
 * chooses the database. The test takes over a minute, because no operator shortens the hold. It is idle for most of that time.
 */
import { afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { defineJob, defineSignal } from 'nestjs-ratchet';
import { HandlerApps } from '../support/handler-app.js';
import { STORE_ENTRY, TEST_STORE } from '../support/test-store.js';
import { sleep } from '../support/time.js';
import { until } from '../support/until.js';
import { compileLibrary, WorkerProcess } from './worker-process.js';

const WORKFLOWS = 100;
const NODE_IDS = ['node-a', 'node-b'];
/** On a very slow machine, a job can be held twice before the rollback. The second hold lasts two minutes. */
const PATIENCE_MS = 200_000;
/** Faster polling would take CPU time from the files that run beside this one. */
const POLL_MS = 500;

const Upload = defineJob('upload');
const Approved = defineSignal('approved');

export function describeRenamedStep(): void {
  describe(`two nodes on ${STORE_ENTRY.name}`, () => {
    const workers: WorkerProcess[] = [];
    let library: string;
    beforeAll(() => void (library = compileLibrary(`renamed-step-${TEST_STORE}`)), 120_000);
    // This hook comes before that of `apps`, so that the nodes are gone when their database is dropped.
    afterEach(() => Promise.all(workers.splice(0).map((worker) => worker.end())));
    const apps = new HandlerApps();

    /** Replaces the nodes one after the other, as a rolling deploy does. */
    async function deploy(firstStep: string): Promise<void> {
      const { url } = (apps.testStore as unknown as { database: { url: string } }).database;
      // A replay that does not fit occupies its slot for 5 s. With a slot for each workflow, those times overlap.
      const options = { concurrency: WORKFLOWS / NODE_IDS.length, firstStep };
      for (const nodeId of NODE_IDS) {
        const old = workers.findLast((worker) => worker.nodeId === nodeId);
        old?.kill('SIGTERM');
        await old?.exited;
        const script = './renamed-step-worker.mjs';
        const worker = new WorkerProcess({ library, url, sideUrl: '', nodeId, options, script });
        workers.push(worker);
        await worker.ready();
      }
    }

    it(
      'hold 100 waiting workflows after a step was renamed, and finish them without an operator after a rollback',
      async () => {
        const { scheduler } = await apps.boot({}, { worker: false });
        const findings = async () =>
          (await scheduler.diagnose()).filter(({ code }) => code === 'steps_changed');
        /** Also ends if a job has failed, so that the next assertion shows the error at once. */
        const untilAll = (count: () => Promise<unknown>) =>
          until(async () => {
            if ((await count()) === WORKFLOWS || (await scheduler.count({ status: 'failed' })) > 0)
              return true;
            await sleep(POLL_MS);
            return false;
          }, PATIENCE_MS);

        await deploy('scan');
        const uploads = Array.from({ length: WORKFLOWS }, () => ({ payload: undefined }));
        const ids = (await scheduler.enqueueMany(Upload, uploads)).map(({ id }) => id);
        const jobs = () => Promise.all(ids.map((id) => scheduler.get(id)));
        await untilAll(() => scheduler.count({ status: 'waiting' }));

        await deploy('check');
        await Promise.all(ids.map((key) => scheduler.signal(Approved, undefined, { key })));
        await untilAll(async () => (await findings())[0]?.data['count']);
        expect(await findings()).toMatchObject([
          {
            severity: 'critical',
            sentence: expect.stringMatching(/100 jobs named "upload" are held.* step "scan"/),
            data: { name: 'upload', step: 'scan', count: WORKFLOWS },
          },
        ]);

        await deploy('scan');
        await untilAll(() => scheduler.count({ status: 'succeeded' }));
        expect(await jobs()).toMatchObject(ids.map(() => ({ status: 'succeeded', failures: 0, crashes: 0 })));
        expect(await findings()).toEqual([]);
        for (const id of ids) {
          const executions = await scheduler.executions(id);
          expect(executions).toContainEqual(
            expect.objectContaining({ outcome: 'snoozed', error: expect.stringContaining('STEPS_CHANGED') }),
          );
          expect(executions.filter(({ outcome }) => outcome === 'retried')).toEqual([]);
        }

        // The output of a node can arrive after the outcome that the node has stored.
        const events = () => workers.flatMap((worker) => worker.events);
        await until(() => events().filter(({ name }) => name === 'publish').length >= WORKFLOWS);
        const doneFor = (id: string) => events().flatMap(({ job, name }) => (job === id ? [name] : []));
        expect(ids.map(doneFor)).toEqual(ids.map(() => ['scan', 'publish']));
        expect(events().filter(({ event }) => event === 'failed')).toEqual([]);
      },
      2 * PATIENCE_MS,
    );
  });
}
