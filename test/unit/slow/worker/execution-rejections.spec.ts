import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { compileFolder } from '../../../support/compile.mjs';

const ROOT = join(import.meta.dirname, '../../../..');

/** Each case runs in its own process, because the tests check whether the process survives. */
const PRELUDE = `
import { runInJob } from './lib/worker/execution/context.js';
import { watchRejections } from './lib/worker/execution/rejections.js';
const job = { name: 'invoice.send', jobId: 'j1' };
const logger = { error: (line) => console.log('LOGGED ' + line.split('\\n')[0]) };
const inJob = (work) => runInJob(job, work);
process.on('exit', (code) => console.log('EXIT ' + code));
`;

let folder: string;
beforeAll(() => {
  folder = mkdtempSync(join(tmpdir(), 'ratchet-rejections-'));
  writeFileSync(join(folder, 'package.json'), '{ "type": "module" }');
  symlinkSync(join(ROOT, 'node_modules'), join(folder, 'node_modules'));
  compileFolder(join(ROOT, 'lib'), join(folder, 'lib'));
});
afterAll(() => rmSync(folder, { recursive: true, force: true }));

function run(body: string, ...flags: string[]): Promise<{ code: number | null; out: string; err: string }> {
  const file = join(folder, `case-${Math.random().toString(36).slice(2)}.mjs`);
  writeFileSync(file, PRELUDE + body);
  const env = { ...process.env, NODE_OPTIONS: '' };
  const child = spawn(process.execPath, [...flags, file], { env });
  let out = '';
  let err = '';
  child.stdout.on('data', (chunk: Buffer) => (out += chunk.toString()));
  child.stderr.on('data', (chunk: Buffer) => (err += chunk.toString()));
  return new Promise((resolve) => child.on('close', (code) => resolve({ code, out, err })));
}

const ALIVE = `setTimeout(() => console.log('ALIVE'), 50);`;

describe('an unhandled rejection in a handler', () => {
  it.each([
    ['at once', `inJob(() => { Promise.reject(new Error('floating')); });`],
    ['after an await', `inJob(async () => { await null; Promise.reject(new Error('floating')); });`],
    ['from a timer', `inJob(() => { setTimeout(() => Promise.reject(new Error('floating')), 5); });`],
    [
      'from an async function',
      `inJob(() => { (async () => { await 1; throw new Error('floating'); })(); });`,
    ],
  ])('is logged with its job, and the process survives (rejected %s)', async (_when, body) => {
    const { code, out } = await run(`watchRejections(logger); ${body} ${ALIVE}`);
    expect(out).toContain(
      'LOGGED Job "invoice.send" (j1): A promise that the handler did not await was rejected.',
    );
    expect(out).toContain('Await the promise, or catch its error. Cause: floating');
    expect(out).toContain('ALIVE');
    expect(code).toBe(0);
  });

  it.each(['null', 'undefined', `'text'`, `Object.create(null)`])(
    'is logged, and the process survives, when the reason is %s',
    async (reason) => {
      const { code, out } = await run(
        `watchRejections(logger); inJob(() => { Promise.reject(${reason}); }); ${ALIVE}`,
      );
      expect(out).toContain('LOGGED Job "invoice.send"');
      expect(code).toBe(0);
    },
  );

  it('does not end the process when the logger throws', async () => {
    const { code } = await run(
      `import { Logger } from '@nestjs/common';
       import { loggerOf } from './lib/support/logging/line-logger.js';
       Logger.overrideLogger({ error() { throw new Error('logger'); } });
       watchRejections(loggerOf('RatchetRuntime')); inJob(() => { Promise.reject(new Error('x')); }); ${ALIVE}`,
    );
    expect(code).toBe(0);
  });
});

describe('an unhandled rejection outside any job', () => {
  const FOREIGN = `Promise.reject(new Error('foreign'));`;

  it('ends the process, as Node does by default', async () => {
    const [watched, plain] = await Promise.all([
      run(`watchRejections(logger); ${FOREIGN} ${ALIVE}`),
      run(`${FOREIGN} ${ALIVE}`),
    ]);
    expect(watched.code).toBe(plain.code);
    expect(watched.code).toBe(1);
    expect(watched.out).not.toContain('ALIVE');
    expect(watched.err).toContain('Error: foreign');
  });

  it('reaches uncaughtException with its usual origin, and later rejections in jobs are still logged', async () => {
    const { code, out } = await run(`
      watchRejections(logger);
      process.on('uncaughtException', (error, origin) => console.log('CAUGHT ' + error.message + ' ' + origin));
      ${FOREIGN}
      setTimeout(() => inJob(() => { Promise.reject(new Error('floating')); }), 20);
      ${ALIVE}`);
    expect(out).toContain('CAUGHT foreign unhandledRejection');
    expect(out).toContain('LOGGED Job "invoice.send" (j1)');
    expect(code).toBe(0);
  });

  it('only causes a warning with --unhandled-rejections=warn', async () => {
    const { code, out, err } = await run(
      `watchRejections(logger); ${FOREIGN} ${ALIVE}`,
      '--unhandled-rejections=warn',
    );
    expect(err).toContain('foreign');
    expect(out).toContain('ALIVE');
    expect(code).toBe(0);
  });

  it('is left to the app’s own unhandledRejection listener', async () => {
    const { code, out } = await run(`
      process.on('unhandledRejection', (error) => console.log('APP ' + error.message));
      watchRejections(logger); ${FOREIGN} ${ALIVE}`);
    expect(out).toContain('APP foreign');
    expect(out).toContain('ALIVE');
    expect(code).toBe(0);
  });
});

it('all workers of a process share one unhandledRejection listener, which is removed when the last worker stops', async () => {
  const { out } = await run(`
    const count = () => process.listenerCount('unhandledRejection');
    const [first, second] = [watchRejections(logger), watchRejections({ error: () => undefined })];
    const counts = [count()];
    first(); first(); counts.push(count());
    second(); counts.push(count());
    console.log(counts.join());`);
  expect(out).toContain('1,1,0');
});

describe('an error in a branch that a handler with steps does not await', () => {
  /** Runs the handler as a job, and prints how the job has ended. */
  const asJob = (handler: string): string => `
    import { Module } from '@nestjs/common';
    import { NestFactory } from '@nestjs/core';
    import { JobScheduler, RatchetHandlers, RatchetModule } from './lib/index.js';
    import { memoryStore } from './lib/stores/memory/index.js';
    class App {}
    Module({ imports: [RatchetModule.forRoot({ store: memoryStore(), maxRetries: 0 })] })(App);
    const app = await NestFactory.createApplicationContext(App, { logger: false });
    const refuse = () => { throw new Error('refused'); };
    await app.get(RatchetHandlers).register('flow', ${handler});
    const handle = await app.get(JobScheduler).enqueueNamed('flow');
    console.log(await handle.result().then(() => 'SUCCEEDED', (error) => 'FAILED ' + error.message));
    await app.close();`;

  it.each([
    ['a step fails', `(_, ctx) => ['a'].forEach(async (name) => { await ctx.step(name, refuse); })`],
    [
      'the branch throws',
      `(_, ctx) => ['a'].forEach(async (name) => { await ctx.step(name, () => 1); refuse(); })`,
    ],
    [
      'a step fails before the handler returns',
      `async (_, ctx) => { ['a'].forEach(async (name) => { await ctx.step(name, refuse); }); await ctx.sleep('b', 50); }`,
    ],
  ])('fails the job if %s', async (_, handler) => {
    const { code, out } = await run(asJob(handler));
    expect([code, out]).toEqual([0, expect.stringMatching(/FAILED .*refused/)]);
  });

  it.each([
    [
      'the branch catches it',
      `(_, ctx) => ['a'].forEach(async (name) => { try { await ctx.step(name, refuse); } catch {} })`,
    ],
    [
      'the handler catches it later',
      `async (_, ctx) => {
        const branch = (async () => { await ctx.step('a', refuse); })();
        await ctx.step('b', () => new Promise((resolve) => setTimeout(resolve, 50)));
        await branch.catch(() => {});
      }`,
    ],
  ])('does not fail the job if %s', async (_, handler) => {
    const { code, out, err } = await run(asJob(handler));
    expect([code, out, err]).toEqual([0, expect.stringContaining('SUCCEEDED'), '']);
  });
});
