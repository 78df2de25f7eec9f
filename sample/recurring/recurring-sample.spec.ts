import { spawn } from 'node:child_process';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { createTestDatabase, type TestDatabase } from '../../test/support/database.js';
import { stageSamples } from '../../test/support/staged-sample.js';
import { RECORD_WARNINGS, recordedWarningsBesideKill } from '../../test/support/warnings.js';

const ROOT = join(import.meta.dirname, '..', '..');
/** The folder for the compiled sample, with the library installed as a package, as users would run it. */
const STAGE = join(ROOT, '.ratchet', 'sample-recurring-spec');
const WARNINGS_FILE = join(STAGE, 'warnings.log');

/** Runs the sample until it exits, and returns its exit code and output. */
async function run(databaseUrl: string): Promise<{ code: number | null; lines: string[] }> {
  const lines: string[] = [];
  const child = spawn(
    process.execPath,
    ['--import', RECORD_WARNINGS, join(STAGE, 'sample', 'dist', 'recurring', 'main.js')],
    {
      env: { ...process.env, DATABASE_URL: databaseUrl, RATCHET_TEST_WARNINGS_FILE: WARNINGS_FILE },
      stdio: ['ignore', 'pipe', 'pipe'],
    },
  );
  for (const stream of [child.stdout, child.stderr]) {
    createInterface({ input: stream }).on('line', (line) => lines.push(line));
  }
  const code = await new Promise<number | null>((resolve) => child.once('close', resolve));
  return { code, lines };
}

describe('the sample of recurring schedules, as users run it', () => {
  let database: TestDatabase;

  beforeAll(async () => {
    stageSamples(STAGE);
    writeFileSync(WARNINGS_FILE, '');
    database = await createTestDatabase();
  }, 120_000);

  afterAll(async () => {
    await database.drop();
    rmSync(STAGE, { recursive: true, force: true });
  });

  it('shows one run of each occurrence while one of three processes is killed', async () => {
    const { code, lines } = await run(database.url);
    expect(lines.at(-1)).toMatch(/^1\d occurrences, 1\d jobs, none missing, none twice\.$/);
    expect(lines.filter((line) => line.includes('kill -9 node-'))).toHaveLength(1);
    expect(recordedWarningsBesideKill(WARNINGS_FILE)).toEqual([]);
    expect(code).toBe(0);
  }, 90_000);
});
