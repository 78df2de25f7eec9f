import { fork } from 'node:child_process';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { describe, expect, it } from '@jest/globals';
import { defineSignal, type JobContext, type JobHandle, UnrecoverableError } from 'nestjs-ratchet';
import { compileFolder } from '../support/compile.mjs';
import { type TestDatabase } from '../support/database.js';
import { captureLogs } from '../support/engine-node.js';
import { PostgresApps } from '../support/postgres-apps.js';
import { DatabaseKit, ListKit } from '../testing/app.js';
import { type FlowHandler, outcomesOf, startInKit, useKit } from './flows.js';
import { failureOf, hasLeft } from './support.js';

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

async function pages(ctx: JobContext, count: number, run: (name: string) => string): Promise<void> {
  for (let index = 0; index < count; index++) await ctx.step(`page ${index}`, () => run(`page ${index}`));
}

describe.each([new ListKit(), new DatabaseKit()])('limits.stepBytes in $name', (kit) => {
  useKit(kit);

  /** Two results of 10 kB are below this limit, and three are above it. */
  const settings = { limits: { stepBytes: 25_000 } };
  const tenKb = (text: string): string => text.padEnd(10_000, 'x');

  it('fails the job before the first step beyond the limit starts, without a retry, and undoes it', async () => {
    const { finish, done, scheduler, id } = await startInKit(
      kit,
      async (ctx, did) => {
        await ctx.step('charge', () => 1, { compensate: () => did('refund') });
        await pages(ctx, 5, (name) => tenKb(did(name)));
      },
      { settings },
    );
    expect(await finish()).toMatchObject({
      status: 'failed',
      error: expect.stringContaining('STEPS_TOO_LARGE'),
    });
    expect(done).toEqual(['page 0', 'page 1', 'page 2', 'refund']);
    expect(await outcomesOf(scheduler, id)).toHaveLength(2);
  });

  it('counts the results of earlier executions, and names the option', async () => {
    const { finish, done } = await startInKit(
      kit,
      async (ctx, did) => {
        for (let index = 0; index < 5; index++) {
          await ctx.step(`page ${index}`, () => tenKb(did(`page ${index}`)));
          await ctx.sleep(`pause ${index}`, '1m');
        }
      },
      { settings },
    );
    expect((await finish())?.error).toMatch(/STEPS_TOO_LARGE.*limits\.stepBytes/);
    expect(done).toEqual(['page 0', 'page 1', 'page 2']);
  });

  it('counts bytes, not characters', async () => {
    const { finish, done } = await startInKit(
      kit,
      (ctx, did) => pages(ctx, 3, (name) => did(name) + '支'.repeat(10_000)),
      { settings },
    );
    expect((await finish())?.error).toContain('STEPS_TOO_LARGE');
    expect(done).toEqual(['page 0']);
  });

  it('does not stop a replay of records that are beyond the limit', async () => {
    const { finish } = await startInKit(
      kit,
      async (ctx) => {
        await pages(ctx, 3, tenKb);
        if (ctx.execution === 1) throw new Error('once');
      },
      { settings },
    );
    expect(await finish()).toMatchObject({ status: 'succeeded' });
  });

  it('does not stop an undo of records that are beyond the limit', async () => {
    const { finish, done } = await startInKit(
      kit,
      async (ctx, did) => {
        for (const name of ['a', 'b', 'c'])
          await ctx.step(name, () => tenKb(name), {
            compensate: (page) => did(`undo ${name} ${page.length}`),
          });
        throw new UnrecoverableError('out of stock');
      },
      { settings },
    );
    expect((await finish())?.error).toContain('out of stock');
    expect(done).toEqual(['undo c 10000', 'undo b 10000', 'undo a 10000']);
  });
});

describe('a job with many records', () => {
  const kit = new DatabaseKit();
  useKit(kit);

  /** Starts a job that has `count` recorded pages and a sleep behind it, and goes on with `rest`. */
  async function startAfterPages(count: number, bytes: number, rest: FlowHandler) {
    const flow = await startInKit(kit, (ctx) => ctx.sleep('pause', '1m'), { policy: { maxRetries: 0 } });
    await flow.tester.drain();
    await addPages(kit.database, flow.id, count, bytes);
    flow.deploy(async (ctx, did) => {
      await pages(ctx, count, did);
      await ctx.sleep('pause', '1m');
      await rest(ctx, did);
    });
    return flow;
  }

  it('cannot pass 10 000 records with parallel steps', async () => {
    const { finish, done } = await startAfterPages(9_990, 1, (ctx, did) =>
      Promise.all(Array.from({ length: 30 }, (_, index) => ctx.step(`more ${index}`, () => did('ran')))),
    );
    expect(await finish()).toMatchObject({ status: 'failed', error: expect.stringMatching(/10.?000/) });
    expect(done.length).toBeLessThanOrEqual(9);
  });

  it('can reach exactly 10 000 records with parallel steps', async () => {
    const { finish, done } = await startAfterPages(9_990, 1, (ctx, did) =>
      Promise.all(Array.from({ length: 9 }, (_, index) => ctx.step(`more ${index}`, () => did('ran')))),
    );
    expect(await finish()).toMatchObject({ status: 'succeeded' });
    expect(done).toHaveLength(9);
  });

  it('gets one warning when its records pass 100 MB, and goes on', async () => {
    const warningCounts: number[] = [];
    const { finish } = await startAfterPages(396, PAGE_BYTES, async (ctx) => {
      warningCounts.push(warnings().length);
      for (let index = 0; index < 30; index++) await ctx.step(`more ${index}`, () => 'x'.repeat(PAGE_BYTES));
      warningCounts.push(warnings().length);
    });
    const logs = captureLogs();
    const warnings = () => logs.filter(({ level, line }) => level === 'warn' && line.includes(' MB'));
    expect(await finish()).toMatchObject({ status: 'succeeded' });
    expect(warningCounts).toEqual([0, 1]);
  });
});

describe('a node with a heap of 160 MB', () => {
  const apps = new PostgresApps();
  const Go = defineSignal('go');
  const ROOT = join(import.meta.dirname, '../..');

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
