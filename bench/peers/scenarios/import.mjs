/** Measures how much the import of Ratchet adds to the start of an app. Every measurement uses a new process. */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { median } from '../numbers.mjs';

const SCRIPT = join(import.meta.dirname, '../import-time.mjs');
const PROCESSES_PER_ROUND = 5;

const timeImports = async ({ build }) =>
  JSON.parse((await promisify(execFile)(process.execPath, [SCRIPT, build])).stdout);

export const IMPORT = {
  import: {
    title: 'import nestjs-ratchet after Nest, against the time that @nestjs/core took',
    entries: ['ratchet'],
    processes: () => 0,
    // The warm-up brings the files into the operating system's cache.
    warmUp: timeImports,
    async round(entry) {
      const times = [];
      while (times.length < PROCESSES_PER_ROUND) times.push(await timeImports(entry));
      const [importMs, nestMs] = ['importMs', 'nestMs'].map((name) =>
        median(times.map((time) => time[name])),
      );
      return { importMs, nestMs, importRatio: importMs / nestMs };
    },
    goals: [{ figure: 'importRatio', atMost: 1 }],
  },
};
