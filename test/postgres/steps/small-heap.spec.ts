/** A worker in a process of its own reads more records from PostgreSQL than fit its heap. */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { describe, expect, it } from '@jest/globals';
import { defineSignal, type JobHandle } from 'nestjs-ratchet';
import { failureOf, hasLeft } from '../../behaviour/steps/support.js';
import { compileFolder } from '../../support/compile.mjs';
import { type TestDatabase } from '../../support/database.js';
import { PostgresApps } from '../../support/postgres-apps.js';

const PAGE_BYTES = 250_000;

/** Gives a waiting job the records of the steps `page 0`, `page 1` and so on. That is much quicker than running the steps. */
async function addPages(database: TestDatabase, jobId: string, count: number, bytes: number): Promise<void> {
  await database.query(
    `insert into ratchet.step (job_id, name, no, kind, state, value, began_at, ended_at)
     select $1, 'page ' || n, n + 2, 'step', 'succeeded', ('"' || repeat('x', $3) || '"')::json, now(), now()
       from generate_series(0, $2 - 1) n`,
    [jobId, count, bytes],
  );
}

describe('a node with a heap of 160 MB', () => {
  const apps = new PostgresApps();
  const Go = defineSignal('go');
  const ROOT = join(import.meta.dirname, '../../..');

  it('replays more records than fit its heap, runs plain jobs meanwhile, and fails only a job that keeps them all', async () => {
    const library = join(ROOT, '.ratchet', `small-heap-${process.pid}`);
    compileFolder(join(ROOT, 'lib'), library);
    const node = fork(
      join(import.meta.dirname, 'small-heap-node.mjs'),
      [pathToFileURL(join(library, 'index.js')).href, apps.database.url],
      { execArgv: ['--max-old-space-size=160'], env: { ...process.env, NODE_OPTIONS: '' }, stdio: 'ignore' },
    );
    const exited = once(node, 'exit');
    const { scheduler } = await apps.boot({}, { worker: false });

    async function prepare(steps: number, keepsResults: boolean): Promise<JobHandle> {
      const job = await scheduler.enqueueNamed('large', { steps, keepsResults });
      await hasLeft(scheduler, job);
      await addPages(apps.database, job.id, steps, PAGE_BYTES);
      return job;
    }
    const wake = ({ id }: JobHandle) => scheduler.signal(Go, undefined, { key: id });
    const runPlain = async () => (await scheduler.enqueueNamed('plain')).result();

    async function run(): Promise<void> {
      // Each of these fits the heap, but all of them together do not.
      const ten = await Promise.all(Array.from({ length: 10 }, () => prepare(70, true)));
      await Promise.all(ten.map(wake));
      expect(await Promise.all(ten.map((job) => job.result()))).toEqual(
        Array(10).fill({ characters: 70 * PAGE_BYTES, kept: 70 }),
      );

      const forgetful = await prepare(800, false);
      await wake(forgetful);
      expect(await Promise.race([runPlain(), forgetful.result()])).toBe('ran');
      expect(await forgetful.result()).toEqual({ characters: 800 * PAGE_BYTES, kept: 0 });

      const hoarding = await prepare(800, true);
      await wake(hoarding);
      expect(await failureOf(scheduler, hoarding)).toContain('STEPS_TOO_LARGE');
      expect(await runPlain()).toBe('ran');
    }

    try {
      await Promise.race([
        run(),
        exited.then((how) => Promise.reject(new Error(`The node died: ${how.join(' ')}`))),
      ]);
    } finally {
      node.kill('SIGKILL');
      await exited;
      rmSync(library, { recursive: true, force: true });
    }
  }, 90_000);
});
