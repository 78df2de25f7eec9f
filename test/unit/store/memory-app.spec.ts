/** Runs memory-app.mjs in a process of its own, because only there can a test see what is loaded and what keeps a process alive. */
import { execFile } from 'node:child_process';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { valuesOf } from '../../behaviour/metrics/scrape.js';
import { compileFolder } from '../../support/compile.mjs';

const ROOT = join(import.meta.dirname, '../../..');
const library = join(ROOT, '.ratchet', `memory-app-${process.pid}`);

describe('an app on the memory store that has closed and exited by itself', () => {
  let seen: Record<string, unknown>;

  beforeAll(async () => {
    compileFolder(join(ROOT, 'lib'), library);
    // This rejects when the process fails, or is still alive at the timeout.
    const { stdout } = await promisify(execFile)(
      process.execPath,
      [join(import.meta.dirname, 'memory-app.mjs'), pathToFileURL(library).href],
      { env: { ...process.env, NODE_OPTIONS: '' }, timeout: 25_000, killSignal: 'SIGKILL' },
    );
    seen = JSON.parse(stdout) as typeof seen;
  }, 90_000);

  afterAll(() => rmSync(library, { recursive: true, force: true }));

  it('has run a job and a recurring schedule, and logged no warning', () => {
    expect(seen).toMatchObject({ doubled: 42, problems: [] });
    expect(seen['occurrences']).toBeGreaterThan(0);
  });

  it('has run as many jobs at once as their limit allows', () => {
    expect(seen['mostAtOnce']).toBe(2);
  });

  it('has run a step once, and continued after a signal', () => {
    expect(seen).toMatchObject({ reservations: 1, order: { seat: 'seat 1', paid: 12 } });
  });

  it('has explained a waiting job, and diagnosed a paused lane', () => {
    expect(seen['explanation']).toMatchObject({ reason: 'signal', signal: 'paid', step: 'payment' });
    expect(seen['findings']).toMatchObject([{ code: 'lane_paused', data: { lane: 'default' } }]);
  });

  it('has shown statistics, health and metrics', () => {
    expect(seen['backlog']).toContainEqual(
      expect.objectContaining({ lane: 'default', priority: 'low', due: 1 }),
    );
    expect(seen['health']).toMatchObject({ ratchet: { status: 'up' } });
    expect(seen['health']).not.toHaveProperty('ratchet.degraded');
    expect(valuesOf(seen['metrics'] as string)).toMatchObject({
      'executions_ended_total{name="limited",lane="default",outcome="succeeded"}': 6,
      'limit_concurrency{limit="limited"}': 2,
    });
  });

  it('has never loaded pg', () => {
    expect(seen['pgFiles']).toEqual([]);
    // The control: the same check finds pg once the app has imported it.
    expect(seen['pgFilesAfterImport']).not.toEqual([]);
  });
});
