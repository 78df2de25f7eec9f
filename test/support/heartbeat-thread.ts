/**
 * Lets the nodes of a spec file on PostgreSQL send their heartbeats from the main thread. `setup.ts` calls this file.
 * A thread loads the driver again and opens a connection, which is a large part of the cost of a short test.
 */
import { readFileSync } from 'node:fs';
import { afterAll, beforeAll } from '@jest/globals';

/** A spec file with such a text keeps the thread: it is about heartbeats or a blocked event loop, or it counts or cuts connections. */
const NEEDS_THREAD =
  /heartbeat|\bbeat|thread|event loop|Atomics\.wait|pg_stat_activity|listConnections|connections\(\)|TcpProxy|(create|Flaky)Network/i;

export function leaveOutHeartbeatThread(specPath: string): void {
  if (NEEDS_THREAD.test(readFileSync(specPath, 'utf8'))) return;
  let restore = (): void => {};
  // The import waits until the spec file has been loaded, because that file may mock the driver.
  beforeAll(async () => {
    const { prototype } = (await import('../../lib/stores/postgres/postgres-job-store.js')).PostgresJobStore;
    const method = Object.getOwnPropertyDescriptor(prototype, 'beatProgram')!;
    Reflect.deleteProperty(prototype, 'beatProgram');
    restore = () => void Object.defineProperty(prototype, 'beatProgram', method);
  });
  afterAll(() => restore());
}
