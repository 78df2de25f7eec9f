/**
 * Lets the nodes of a spec file on PostgreSQL send their heartbeats from the main thread. `setup.ts` calls this file.
 * A thread loads the driver again and opens a connection, which is a large part of the cost of a short test.
 */
import { readFileSync } from 'node:fs';
import { afterAll, beforeAll } from '@jest/globals';
import { IS_THOROUGH } from './thorough.js';

/** A spec file with this marker keeps the thread: it is about heartbeats or a blocked event loop, or it counts or cuts connections. */
const MARKER = '@heartbeat-thread';

export function leaveOutHeartbeatThread(specPath: string): void {
  if (IS_THOROUGH || readFileSync(specPath, 'utf8').includes(MARKER)) return;
  let restore = (): void => {};
  // The import waits until the spec file has been loaded, because that file may mock the driver.
  beforeAll(async () => {
    const { patchJobStores } = await import('./patch-job-store.js');
    restore = patchJobStores((_, connection) =>
      Reflect.set(connection, 'heartbeatThread', async () => undefined),
    );
  });
  afterAll(() => restore());
}
