import { spawn } from 'node:child_process';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { stageSamples } from '../../test/support/staged-sample.js';
import { createTestDatabase, type TestDatabase } from '../../test/support/database.js';
import { RECORD_WARNINGS, recordedWarningsBesideKill } from '../../test/support/warnings.js';

const ROOT = join(import.meta.dirname, '..', '..');
/** The folder for the compiled sample, with the library installed as a package, as users would run it. */
const STAGE = join(ROOT, '.ratchet', 'sample-lanes-spec');
const WARNINGS_FILE = join(STAGE, 'warnings.log');

/** Runs the sample until it exits, and returns its exit code and output. */
async function run(databaseUrl: string): Promise<{ code: number | null; lines: string[] }> {
  const lines: string[] = [];
  const child = spawn(
    process.execPath,
    ['--import', RECORD_WARNINGS, join(STAGE, 'sample', 'dist', 'lanes', 'main.js')],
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

describe('the sample of lanes and priorities, as users run it', () => {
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

  it('records one success per job and runs urgent jobs first, despite a lane pause, a drain and a kill', async () => {
    const { code, lines } = await run(database.url);
    const text = lines.join('\n');
    expect(text).toMatch(/PRIORITY_DISABLED: .*"lowest" of lane "mail"/);
    expect(text).toMatch(/node-1: active -> paused: mail\/critical, mail\/critical, mail\/high, /);
    expect(text).toMatch(/while it is paused: 0 mails sent, [1-9]\d* reports built/);
    expect(text).toMatch(/node-2 has finished its running jobs, and its 7 buckets are gone/);
    expect(text).toMatch(/node-2: new -> active: .*reports\/all/);
    expect(text).toMatch(/kill -9 node-3: it leaves 7 buckets with \d+ started jobs and [1-9]\d* jobs that/);
    expect(text).toMatch(
      /^(\d+) jobs enqueued, \1 in the database, \1 successes recorded\. Each job succeeded exactly once\.$/m,
    );
    expect(text).toMatch(
      /^\d+ executions were interrupted by the kill and counted as crashes\. Their jobs ran on other nodes\.$/m,
    );
    expect(text).toMatch(/^mail: critical jobs waited \d+ ms, low jobs waited \d+ ms\.$/m);
    expect(text).toMatch(/^reports: critical jobs waited \d+ ms, lowest jobs waited \d+ ms\.$/m);
    expect(recordedWarningsBesideKill(WARNINGS_FILE)).toEqual(['NODE_DRAINED']);
    expect(code).toBe(0);
  }, 120_000);
});
