import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { describe, expect, it } from '@jest/globals';
import { LISTEN_TIMING } from '../../../../lib/cluster/coordinators/connection-health.js';
import { ListenConnection } from '../../../../lib/stores/postgres/wakeups/listen-connection.js';
import { FakeClock, settled } from '../../../support/fake-clock.js';

/** One that never gets as far as a socket. */
function refused(clock = new FakeClock()): {
  connection: ListenConnection;
  attempts: () => number;
  clock: FakeClock;
} {
  let attempts = 0;
  const connection = new ListenConnection({
    config: () => {
      attempts += 1;
      return Promise.reject(new Error('refused'));
    },
    applicationName: 'test',
    channel: 'c',
    clock,
    timing: LISTEN_TIMING,
    onPayload: () => undefined,
    onUp: () => undefined,
    onDown: () => undefined,
  });
  return { connection, attempts: () => attempts, clock };
}

async function pass(clock: FakeClock, ms: number): Promise<void> {
  for (let passed = 0; passed < ms; passed += 50) {
    clock.advance(50);
    await settled();
  }
}

describe('ListenConnection', () => {
  it('detects a silent connection within 30 seconds', () => {
    expect(LISTEN_TIMING.probeEveryMs + LISTEN_TIMING.replyMs).toBeLessThan(30_000);
  });

  it('retries a failed connect after 200 ms at first, and backs off to every 10 seconds', async () => {
    const { connection, attempts, clock } = refused();
    connection.start();
    connection.start();
    await settled();
    expect(attempts()).toBe(1);
    await pass(clock, 400);
    expect(attempts()).toBeGreaterThanOrEqual(2);
    await pass(clock, 60_000);
    const inTheFirstMinute = attempts();
    expect(inTheFirstMinute).toBeLessThan(25);
    await pass(clock, 60_000);
    const inTheSecond = attempts() - inTheFirstMinute;
    expect(inTheSecond).toBeGreaterThanOrEqual(5);
    expect(inTheSecond).toBeLessThanOrEqual(13);
    await connection.close();
  });

  it('leaves no timer after close, and cannot be started again', async () => {
    const { connection, attempts, clock } = refused();
    connection.start();
    await settled();
    expect(clock.pending).toBe(1);
    await connection.close();
    await connection.close();
    expect(clock.pending).toBe(0);
    connection.start();
    await pass(clock, 60_000);
    expect(attempts()).toBe(1);
  });

  it('treats connection settings that never resolve as a failed connect, and retries', async () => {
    const clock = new FakeClock();
    const reasons: string[] = [];
    let calls = 0;
    const connection = new ListenConnection({
      config: () => {
        calls += 1;
        return new Promise(() => {});
      },
      applicationName: 'test',
      channel: 'c',
      clock,
      timing: LISTEN_TIMING,
      onPayload: () => undefined,
      onUp: () => undefined,
      onDown: (reason) => void reasons.push(reason),
    });
    connection.start();
    await pass(clock, LISTEN_TIMING.replyMs + 1_000);
    expect(reasons).toEqual([expect.stringContaining('were not ready within 10000 ms')]);
    expect(calls).toBe(2);
    await connection.close();
    expect(clock.pending).toBe(0);
    expect(reasons).toHaveLength(1);
  });

  it('closes without waiting for a timeout while it connects to a silent server', async () => {
    const server = createServer((socket) => socket.on('error', () => undefined).resume());
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const { port } = server.address() as AddressInfo;
    const connection = new ListenConnection({
      config: () => Promise.resolve({ host: '127.0.0.1', port, user: 'app' }),
      applicationName: 'test',
      channel: 'c',
      // This clock stands still, so `close` resolves only if the attempt to connect ends.
      clock: new FakeClock(),
      timing: { ...LISTEN_TIMING, replyMs: 60_000 },
      onPayload: () => undefined,
      onUp: () => undefined,
      onDown: () => undefined,
    });
    connection.start();
    const [socket] = (await once(server, 'connection')) as [NodeJS.EventEmitter];
    await once(socket, 'data');
    await expect(connection.close()).resolves.toBeUndefined();
    server.close();
  }, 10_000);

  it('never connects when it was closed before it was started', async () => {
    const { connection, attempts } = refused();
    await connection.close();
    connection.start();
    await settled();
    expect(attempts()).toBe(0);
  });
});
