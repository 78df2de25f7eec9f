import { describe, expect, it } from '@jest/globals';
import { RatchetMonitor, type RatchetSnapshot } from 'nestjs-ratchet';
import { RatchetHealthIndicator } from 'nestjs-ratchet/health';
import { loadTerminus } from '../../../lib/health/ratchet-health.indicator.js';

const WELL: RatchetSnapshot = {
  state: 'running',
  worker: true,
  node: { id: 'pod-1', epoch: '7' },
  running: 3,
  slots: 10,
  lanes: [{ lane: 'default', bucket: 'active', slots: 10, running: 3, waiting: 0 }],
  buckets: [],
  heartbeat: { held: true, acknowledgedAgeMs: 200, graceMs: 30_000, nodes: 2 },
  eventLoop: { overdueMs: 0, worstMs: 5, stallLimitMs: 300_000 },
  coordinator: { state: 'connected' },
  faults: { standing: [] },
};

async function check(change: Partial<RatchetSnapshot>) {
  const monitor = new RatchetMonitor({
    snapshot: () => ({ ...WELL, ...change }),
    nodes: () => Promise.resolve([]),
  });
  const indicator = new RatchetHealthIndicator(monitor, await loadTerminus());
  return { live: indicator.isLive('it').it, ready: indicator.isReady('it').it };
}

describe('health rules', () => {
  it('a healthy node is live, ready and not degraded', async () => {
    const { live, ready } = await check({});
    expect([live.status, ready.status]).toEqual(['up', 'up']);
    expect(ready).toMatchObject({ running: 3, concurrency: 10, heartbeatAgeMs: 200, nodes: 2 });
    expect(ready).not.toHaveProperty('degraded');
    expect(ready).not.toHaveProperty('reason');
  });

  it.each([
    [
      { writes: 'blocked', waitingFor: [], problems: ['The KMS failed.'] },
      /enqueues are rejected.*The KMS failed/,
    ],
    [
      { writes: 'encrypted', waitingFor: [], problems: ['Add the key.'] },
      /jobs that need it are delayed.*Add the key/,
    ],
    [{ writes: 'waiting', waitingFor: ['old-1', 'old-2'], problems: [] }, /unencrypted.*old-1, old-2/],
  ] as const)(
    'a node with the encryption status %j is degraded, but live and ready',
    async (encryption, text) => {
      const { live, ready } = await check({ encryption });
      const expected = {
        status: 'up',
        encryption: encryption.writes,
        degraded: [expect.stringMatching(text)],
      };
      expect([live, ready]).toMatchObject([expected, expected]);
    },
  );

  it.each([
    ['idle', 'up', 'down'],
    ['starting', 'up', 'down'],
    ['running', 'up', 'up'],
    ['draining', 'up', 'down'],
    ['drained', 'up', 'down'],
    ['closed', 'down', 'down'],
    ['asleep' as 'idle', 'down', 'down'],
  ] as const)('a node in the state %s has liveness %s and readiness %s', async (state, live, ready) => {
    const found = await check({ state });
    expect([found.live.status, found.ready.status]).toEqual([live, ready]);
    if (live === 'down') expect(found.live.reason).toContain(state);
  });

  it('a node that failed to start is neither live nor ready', async () => {
    const found = await check({ state: 'starting', startFault: 'no thread' });
    for (const { status, reason } of [found.live, found.ready])
      expect([status, reason]).toEqual(['down', 'The node cannot start: no thread']);
  });

  it.each<[string, Partial<RatchetSnapshot>]>([
    [
      'The coordinator is down (cut). This node does not receive wakeups',
      { coordinator: { state: 'down', detail: 'cut' } },
    ],
    [
      'The coordinator is down (cut). This process cannot send wakeups',
      { worker: false, coordinator: { state: 'down', detail: 'cut' } },
    ],
    ['This operation is failing and will be retried: exchange', { faults: { standing: ['exchange'] } }],
    ['History partitions exist for only 2 more days', { partitions: { daysAhead: 2, ageMs: 0 } }],
    [
      'The last successful heartbeat was 16000 ms ago',
      { heartbeat: { ...WELL.heartbeat!, acknowledgedAgeMs: 16_000 } },
    ],
    ['The event loop was blocked for 31000 ms', { eventLoop: { ...WELL.eventLoop!, worstMs: 31_000 } }],
    ['Lane "mail" has no bucket', { lanes: [{ lane: 'mail', slots: 1, running: 0, waiting: 0 }] }],
  ])('a node is ready but degraded with the reason: %s', async (words, change) => {
    const { live, ready } = await check(change);
    expect([live.status, ready.status]).toEqual(['up', 'up']);
    expect(ready.degraded).toEqual([expect.stringContaining(words)]);
  });

  it('the error names @nestjs/terminus when it is not installed or fails to load', async () => {
    const missing = Object.assign(new Error('no such package'), { code: 'ERR_MODULE_NOT_FOUND' });
    await expect(loadTerminus(() => Promise.reject(missing))).rejects.toMatchObject({
      code: 'HEALTH_PACKAGE_MISSING',
      message:
        'HEALTH_PACKAGE_MISSING: RatchetHealthModule needs @nestjs/terminus, but the package is not installed. Run `npm install @nestjs/terminus`.',
      cause: missing,
    });
    await expect(loadTerminus(() => Promise.resolve({} as never))).rejects.toMatchObject({
      code: 'HEALTH_PACKAGE_MISSING',
      message: expect.stringContaining('could not be loaded'),
    });
  });
});
