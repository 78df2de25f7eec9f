/**
 * How much a reader must open to follow one job: lists the files of `lib/` whose functions run between `enqueue()` and `result()` on a
 * warmed-up node, by V8's coverage of the build, and fails when they are too many.
 *
 * `npm run build && node tools/job-path.mjs`; it starts an embedded PostgreSQL of its own.
 */
import { readFileSync } from 'node:fs';
import { chmod, mkdtemp, rm } from 'node:fs/promises';
import { Session } from 'node:inspector/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { Checks } from './packed.mjs';

const MOST_FILES = 52;
const MOST_WORKER_FILES = 15;
const WARM_UP_JOBS = 20;
const COUNTED_JOBS = 15;
/** Between two jobs, so that each meets an idle node. */
const REST_MS = 60;
const DIST = new URL('../dist/', import.meta.url).href;

/** `by` is the method of the claimer that tells which way a job took. One with a key is never born claimed. */
const WAYS = [
  { name: 'born claimed', by: '#insertClaimed', options: {} },
  { name: 'claimed', by: '#claim', options: { businessKey: 'one' } },
];

const profiler = new Session();
profiler.connect();
await profiler.post('Profiler.enable');
// Before the library is loaded: calls of what was compiled earlier may go uncounted.
await profiler.post('Profiler.startPreciseCoverage', { callCount: true });
const { startEmbeddedPostgres } = await import('../dist/stores/postgres/embedded/index.js');
const { Noop, startApp } = await import('../bench/app.mjs');

/** By source file, the names of the functions that ran since the last call. */
async function takeCalls() {
  const { result } = await profiler.post('Profiler.takePreciseCoverage');
  const calls = new Map();
  for (const { url, functions } of result) {
    if (!url.startsWith(DIST)) continue;
    for (const { functionName, ranges } of functions.filter(({ ranges }) => ranges[0].count > 0)) {
      const file = sourceAt(url, ranges[0].startOffset);
      if (file) calls.set(file, [...(calls.get(file) ?? []), functionName]);
    }
  }
  return calls;
}

const commentsByUrl = new Map();

/** Returns the source file of a position in a chunk. In a chunk, the code of each file follows a comment with that file's path. */
function sourceAt(url, offset) {
  if (!commentsByUrl.has(url))
    commentsByUrl.set(url, [...readFileSync(new URL(url), 'utf8').matchAll(/^\/\/ lib\/(.+)\.[jt]s$/gm)]);
  return commentsByUrl.get(url).findLast(({ index }) => index < offset)?.[1];
}

/** The files that ran for most jobs: a heartbeat or a poll that falls into the time of one is not on its path. */
async function pathOf(scheduler, { name, by, options }) {
  const runJob = async () => (await scheduler.enqueue(Noop, {}, options)).result();
  for (let n = 0; n < WARM_UP_JOBS; n++) await runJob();
  const paths = [];
  for (let tries = 0; paths.length < COUNTED_JOBS; tries++) {
    if (tries === 4 * COUNTED_JOBS) throw new Error(`only ${paths.length} of ${tries} jobs were ${name}`);
    await setTimeout(REST_MS);
    await takeCalls();
    await runJob();
    const calls = await takeCalls();
    if (calls.get('worker/claiming/claimer')?.includes(by)) paths.push([...calls.keys()]);
  }
  const isUsual = (file) => paths.filter((path) => path.includes(file)).length > paths.length / 2;
  return [...new Set(paths.flat())].filter(isUsual).sort();
}

const checks = new Checks();
const folder = await mkdtemp(join(tmpdir(), 'ratchet-job-path-'));
let server, node;
try {
  // Under root the server runs as another user.
  await chmod(folder, 0o755);
  server = await startEmbeddedPostgres({ dataDir: join(folder, 'data') });
  node = await startApp(server.url, {});
  for (const way of WAYS) {
    const files = await pathOf(node.scheduler, way);
    const { length } = files.filter((file) => file.startsWith('worker/'));
    console.log(`\nA job that is ${way.name} passes ${files.length} files of lib/:\n  ${files.join('\n  ')}`);
    checks.equal(`at most ${MOST_FILES} files`, files.length <= MOST_FILES, true);
    checks.equal(
      `${length} of them are in lib/worker/, at most ${MOST_WORKER_FILES} may be`,
      length <= MOST_WORKER_FILES,
      true,
    );
  }
} finally {
  await node?.close();
  await server?.stop();
  await rm(folder, { recursive: true, force: true });
}
checks.finish();
