/** Runs before each spec file. */
import 'reflect-metadata';
import { afterAll, expect, jest } from '@jest/globals';
import { ConsoleLogger, Logger } from '@nestjs/common';
import * as fc from 'fast-check';
import { leaveOutHeartbeatThread } from './heartbeat-thread.js';
import { needsOf } from './jest/suites.mjs';
import { keepConnection } from './kept-connection.js';

// A file gets only the server that its folder promises. A misplaced file then fails in every run, and not only when it runs alone.
const specPath = expect.getState().testPath!;
const { store, timeoutMs, hasCheapSetUp, hasVirtualTime } = needsOf(specPath);
const servers = JSON.parse(process.env['RATCHET_TEST_SERVER_URLS'] ?? '[]') as string[];
process.env['RATCHET_TEST_STORE'] = store;
if (store === 'postgres')
  process.env['RATCHET_TEST_DATABASE_URL'] = servers[Number(process.env['JEST_WORKER_ID']) % servers.length];
else delete process.env['RATCHET_TEST_DATABASE_URL'];
if (store === 'postgres' && hasCheapSetUp) {
  process.env['RATCHET_TEST_SPARE'] =
    `${process.env['RATCHET_TEST_TEMPLATE']}_${process.env['JEST_WORKER_ID']}`;
  leaveOutHeartbeatThread(specPath);
  afterAll(keepConnection());
}
if (store !== 'memory' && hasCheapSetUp) (await import('./until.js')).slowDownLongPolls();
if (timeoutMs) jest.setTimeout(timeoutMs);
if (hasVirtualTime) (await import('./time.js')).useVirtualTime();

// Nest stays loaded (jest/runtime.mjs), with the logger of the file before.
Object.assign(Logger, { logLevels: undefined, logBuffer: [] });
Logger.detachBuffer();
Logger.overrideLogger(new ConsoleLogger());

// The library stays loaded too. A file before may have made definitions without booting an app, and those are not this file's.
// The specs of the clock must mock Node's timers before the library loads.
if (!specPath.includes('/test/unit/timing/'))
  (await import('../../lib/jobs/rules/tenant-choices.js')).takeMissingChoices();

// Each run tries the same cases, unless it is asked for others.
fc.configureGlobal({ seed: Number(process.env['RATCHET_PROPERTY_SEED'] ?? 1) });
