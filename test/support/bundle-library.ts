/**
 * Joins the compiled library into a few chunks, as the build does. Tests start hundreds of worker processes, and each would otherwise
 * spend half of its start on loading the library's files one by one.
 */
import { basename, dirname, join } from 'node:path';
import { type BuildOptions, buildSync } from 'esbuild';

/** The files that worker scripts import. They keep their paths, and share the chunks, so that every class exists only once. */
const ENTRIES = [
  'index.js',
  'events/engine-events.js',
  'nest/ports.js',
  'metrics/index.js',
  'stores/mongodb/index.js',
  ...['redis', 'nats', 'amqp'].map((broker) => `cluster/brokers/${broker}.js`),
];
/** The first file of each pair looks for the second in its own folder. */
const HEARTBEAT_THREADS = [
  ['stores/postgres/cluster/heartbeat.js', 'stores/postgres/cluster/beat-worker.mjs'],
  ['stores/mongodb/cluster/heartbeats.js', 'stores/mongodb/cluster/mongo-beat-worker.mjs'],
] as const;

export function bundleLibrary(from: string, to: string): void {
  const shared = {
    absWorkingDir: from,
    bundle: true,
    format: 'esm',
    platform: 'node',
    packages: 'external',
    keepNames: true,
    ignoreAnnotations: true,
    // A CommonJS file stays a file of its own, because it needs the real `require`.
    loader: { '.cjs': 'copy' },
  } satisfies BuildOptions;
  const { outputs } = buildSync({
    ...shared,
    entryPoints: ENTRIES,
    splitting: true,
    outbase: from,
    outdir: to,
    metafile: true,
  }).metafile;
  for (const [file, script] of HEARTBEAT_THREADS) {
    const [chunk] = Object.entries(outputs).find(([, { inputs }]) => file in inputs) ?? [];
    if (!chunk) throw new Error(`The library has no file ${file}. Correct the path in bundle-library.ts.`);
    buildSync({ ...shared, entryPoints: [script], outfile: join(from, dirname(chunk), basename(script)) });
  }
}
