/**
 * The contract suite for a `ClusterCoordinator`. Authors of custom coordinators call it, and `describeStoreContract`
 * reuses its tests. The suite is part of the public API, so its tests must not become stricter.
 */

import type { ClusterCoordinator, ClusterSignal, WakeupHint } from '../../store/nodes/cluster-coordinator.js';
import type { PriorityRank } from '../../jobs/definition/priority.js';
import { contractRunner } from './contract-runner.js';
import { ContractParty, CoordinatorBench, type CoordinatorSubject } from './coordinator/subject.js';

/**
 * Registers the tests that every {@link ClusterCoordinator} must pass. Call it in a test file of Jest, or of Vitest
 * with `globals: true`. `create` is called once, before the first test. Set the test timeout to 30 seconds.
 *
 * @param traits - Selects the tests. Set `carries` to `false` if the coordinator delivers no messages (default:
 * `true`). Set `canBeCut` to `true` to test outages, which needs `cutTransport` and `restoreTransport` (default:
 * `false`).
 *
 * @example
 * ```ts
 * describeCoordinatorContract('BusCoordinator', async () => {
 *   const bus = await startBus();
 *   return { create: () => new BusCoordinator(bus.connect()), close: () => bus.stop() };
 * });
 * ```
 */
export function describeCoordinatorContract(
  name: string,
  create: () => Promise<CoordinatorSubject> | CoordinatorSubject,
  traits: { readonly carries?: boolean; readonly canBeCut?: boolean } = {},
): void {
  const { carries = true, canBeCut = false } = traits;
  const runner = contractRunner();
  runner.describe(`${name} keeps the contract of ClusterCoordinator`, () => {
    const bench = new CoordinatorBench(runner, carries, async () => create());
    runner.beforeAll(() => bench.open());
    runner.afterAll(() => bench.end());
    runner.describe('life cycle', () => describeCoordinatorLifeCycle(bench));
    if (carries) runner.describe('messages', () => describeMessages(bench));
    if (carries && canBeCut) runner.describe('outages', () => describeOutages(bench));
  });
}

export { type CoordinatorSubject };

const BURST = 10_000;
const BURST_LANES = 7;
/**
 * A coordinator must merge a burst of wakeups, so that fewer than this number arrive. A burst takes a few milliseconds,
 * so this is generous for a coordinator that sends one wakeup for each lane every 20 ms.
 */
const MAX_WAKEUPS_PER_BURST = BURST / 10;

/** Tests which coordinators and listeners receive a message. */
export function describeMessages(bench: CoordinatorBench): void {
  const { expect, it } = bench.runner;

  it('delivers a wakeup with all of its fields to every coordinator except the sender', async () => {
    const [a, b, c] = (await bench.parties('a', 'b', 'c')) as [ContractParty, ContractParty, ContractParty];
    const hints: [PriorityRank, WakeupHint][] = [
      [0, {}],
      [4, { behind: true }],
      [3, { dueInMs: 60_000 }],
    ];
    for (const [priority, hint] of hints) {
      const lane = bench.lane();
      a.coordinator.notifyNewWork(priority, 'a', lane, hint);
      await bench.waitForDelivery(a, b, c);
      for (const { wakeups } of [b, c]) {
        const [received, ...more] = wakeups.filter((wakeup) => wakeup.lane === lane);
        const { dueInMs = 0, ...rest } = received ?? {};
        const { dueInMs: sentMs = 0, ...sent } = hint;
        expect(rest).toEqual({ lane, priority, source: 'a', ...sent });
        // Delivery takes some time, so the received `dueInMs` may be smaller than the value that was sent.
        expect(sentMs === 0 ? dueInMs === 0 : dueInMs > sentMs / 2 && dueInMs <= sentMs).toBe(true);
        expect(more).toEqual([]);
      }
      expect(a.hasReceived(lane)).toBe(false);
    }
    await bench.closeAll();
  });

  it('delivers a signal with all of its fields to every coordinator except the sender', async () => {
    const [a, b, c] = (await bench.parties('a', 'b', 'c')) as [ContractParty, ContractParty, ContractParty];
    const signals: ClusterSignal[] = [
      {
        kind: 'cancel',
        source: 'a',
        jobId: '01890a5d-ac96-774b-bcce-b302099a8057',
        claimSeq: '9007199254740993',
      },
      { kind: 'ended', source: 'a', jobId: '01890a5d-ac96-774b-bcce-b302099a8058' },
      { kind: 'awaited', source: 'a', jobId: '01890a5d-ac96-774b-bcce-b302099a8059' },
    ];
    for (const signal of signals) a.coordinator.publish(signal);
    await bench.waitForDelivery(a, b, c);
    const inOrder = (received: readonly ClusterSignal[]): ClusterSignal[] =>
      [...received].sort((one, other) => one.jobId.localeCompare(other.jobId));
    expect(inOrder(b.signals)).toEqual(signals);
    expect(inOrder(c.signals)).toEqual(signals);
    expect(a.signals).toEqual([]);
    await bench.closeAll();
  });

  it('delivers a wakeup between two processes that have the same node id', async () => {
    const [one, other] = (await bench.parties('pod', 'pod')) as [ContractParty, ContractParty];
    const lane = bench.lane();
    one.wake(lane);
    await bench.waitForDelivery(one, other);
    expect(other.hasReceived(lane)).toBe(true);
    expect(one.hasReceived(lane)).toBe(false);
    await bench.closeAll();
  });

  it('delivers a wakeup whose lane name contains quotes, line breaks and non-ASCII characters', async () => {
    const [a, b] = (await bench.parties('a', 'b')) as [ContractParty, ContractParty];
    const lane = `${bench.lane()} "quoted" 'n' \\ %s\n\u{1F427} Größe`;
    a.wake(lane);
    await bench.waitForDelivery(a, b);
    expect(b.hasReceived(lane)).toBe(true);
    await bench.closeAll();
  });

  it('calls every registered listener even if one throws, and does not call an unregistered listener', async () => {
    const [a, b] = (await bench.parties('a', 'b')) as [ContractParty, ContractParty];
    const fail = (): never => {
      throw new Error('A listener of the contract suite throws this error on purpose.');
    };
    b.coordinator.registerWakeupListener(fail);
    b.coordinator.registerSignalListener(fail);
    const received: string[] = [];
    const lane = bench.lane();
    b.coordinator.registerWakeupListener((wakeup) => void received.push(wakeup.lane));
    b.coordinator.registerSignalListener((signal) => void received.push(signal.jobId));
    const off = b.coordinator.registerWakeupListener(() => void received.push('unregistered'));
    off();
    a.coordinator.publish({ kind: 'cancel', source: 'a', jobId: 'j' });
    a.wake(lane);
    await bench.waitForDelivery(a, b);
    expect(received.filter((what) => what === 'j').length).toBe(1);
    expect(received.filter((what) => what === lane).length).toBe(1);
    expect(received.includes('unregistered')).toBe(false);
    await bench.closeAll();
  });

  it('merges a burst of 10,000 wakeups into fewer than 1000, and still wakes every lane', async () => {
    const [a, b] = (await bench.parties('a', 'b')) as [ContractParty, ContractParty];
    const before = b.wakeups.length;
    const lanes = Array.from({ length: BURST_LANES }, () => bench.lane());
    for (let n = 0; n < BURST; n += 1) {
      const priority = (n % 5) as PriorityRank;
      a.coordinator.notifyNewWork(
        priority,
        'a',
        lanes[n % BURST_LANES] ?? '',
        n === 0 ? { behind: true } : {},
      );
    }
    await bench.waitForDelivery(a, b);
    const received = b.wakeups.slice(before);
    expect(lanes.filter((lane) => !b.hasReceived(lane))).toEqual([]);
    expect(received.length < MAX_WAKEUPS_PER_BURST).toBe(true);
    expect(lanes.every((lane) => received.some((one) => one.lane === lane && one.priority === 4))).toBe(true);
    expect(received.some(({ lane, behind }) => lane === lanes[0] && behind === true)).toBe(true);
    await bench.closeAll();
  });

  it('neither sends nor receives wakeups after close()', async () => {
    const [a, b, c] = (await bench.parties('a', 'b', 'c')) as [ContractParty, ContractParty, ContractParty];
    await bench.withTimeout('close', a.coordinator.close());
    const lanes = [bench.lane(), bench.lane()] as const;
    a.wake(lanes[0]);
    b.wake(lanes[1]);
    await bench.waitForDelivery(b, c);
    expect(c.hasReceived(lanes[0])).toBe(false);
    expect(a.hasReceived(lanes[1])).toBe(false);
    await bench.closeAll();
  });
}

const STATES = ['none', 'connected', 'connecting', 'down'];

/** Tests the rules that apply to every coordinator, including a coordinator that delivers no messages. */
export function describeCoordinatorLifeCycle(bench: CoordinatorBench): void {
  const { expect, it } = bench.runner;

  const sendMessages = (coordinator: ClusterCoordinator): unknown[] => [
    coordinator.notifyNewWork(2, 'a', bench.lane()),
    coordinator.notifyNewWork(4, 'a', bench.lane(), { dueInMs: 5, behind: true }),
    coordinator.publish({ kind: 'cancel', source: 'a', jobId: 'j' }),
    coordinator.publish({ kind: 'ended', source: 'a', jobId: 'j', claimSeq: '1' }),
  ];

  it('notifyNewWork and publish return immediately and do not throw before any listener is registered', async () => {
    const coordinator = await bench.create();
    expect(sendMessages(coordinator)).toEqual([undefined, undefined, undefined, undefined]);
    await bench.closeAll();
  });

  it('notifyNewWork and publish do not throw after close()', async () => {
    const [party] = await bench.parties('a', 'b');
    await bench.withTimeout('close', bench.closeAll());
    expect(party && sendMessages(party.coordinator)).toEqual([undefined, undefined, undefined, undefined]);
  });

  it('listeners can be unregistered twice, and can be registered after close()', async () => {
    const coordinator = await bench.create();
    const register = (): (() => void)[] => [
      coordinator.registerWakeupListener(() => undefined),
      coordinator.registerSignalListener(() => undefined),
      coordinator.registerCatchUpListener(() => undefined),
    ];
    for (const off of register()) {
      off();
      off();
    }
    await bench.withTimeout('close', coordinator.close());
    for (const off of register()) off();
    await bench.closeAll();
  });

  it('close() resolves when it is called twice, or while the coordinator is connecting', async () => {
    const unused = await bench.create();
    await bench.withTimeout('close', Promise.all([unused.close(), unused.close()]));
    const connecting = await bench.create();
    connecting.registerWakeupListener(() => undefined);
    await bench.withTimeout('close', Promise.all([connecting.close(), connecting.close()]));
    await bench.withTimeout('close', connecting.close());
    await bench.closeAll();
  });

  it('health() returns a valid state before connecting, while connecting and after close()', async () => {
    const coordinator = await bench.create();
    const states = [coordinator.health().state];
    coordinator.registerWakeupListener(() => undefined);
    states.push(coordinator.health().state);
    await bench.withTimeout('close', coordinator.close());
    states.push(coordinator.health().state);
    expect(states.filter((state) => !STATES.includes(state))).toEqual([]);
    await bench.closeAll();
  });
}

/** Tests that an outage of the transport only delays work, and that the coordinator recovers afterwards. */
function describeOutages(bench: CoordinatorBench): void {
  const { expect, it } = bench.runner;

  it('reconnects after an outage, and calls the catch-up listeners', async () => {
    const [a, b] = (await bench.parties('a', 'b')) as [ContractParty, ContractParty];
    await bench.subject.cutTransport?.();
    await bench.until('health() to report the outage', () =>
      [a, b].every((party) => party.coordinator.health().state !== 'connected'),
    );
    for (let n = 0; n < 100; n += 1) a.wake(bench.lane());
    const before = b.catchUps;
    await bench.subject.restoreTransport?.();
    await bench.until('a call of the catch-up listener', () => b.catchUps > before);
    await bench.waitUntilConnected([a, b]);
    expect([a, b].some((party) => party.coordinator.health().state === 'down')).toBe(false);
    await bench.closeAll();
  });

  it('a coordinator that is created during an outage connects when the outage ends', async () => {
    await bench.subject.cutTransport?.();
    const parties = [
      new ContractParty('a', await bench.create()),
      new ContractParty('b', await bench.create()),
    ];
    parties[0]?.wake(bench.lane());
    await bench.subject.restoreTransport?.();
    await bench.waitUntilConnected(parties);
    await bench.closeAll();
  });

  it('close() does not hang during an outage', async () => {
    const [a] = (await bench.parties('a', 'b')) as [ContractParty];
    await bench.subject.cutTransport?.();
    a.wake(bench.lane());
    await bench.withTimeout('close', bench.closeAll());
    await bench.subject.restoreTransport?.();
  });
}
