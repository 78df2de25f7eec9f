import { describe, expect, it } from '@jest/globals';
import { type ClusterCoordinator, NoCoordinator } from 'nestjs-ratchet';
import { contractRunner } from '../../../lib/testing/contract/contract-runner.js';
import {
  describeCoordinatorLifeCycle,
  describeMessages,
} from '../../../lib/testing/contract/coordinator-contract.js';
import { CoordinatorBench } from '../../../lib/testing/contract/coordinator/subject.js';
import { MemoryCoordinator, MemoryHub } from '../cluster/coordinators/memory-coordinator.js';

/** Runs a part of the suite outside the runner, and returns the names of the tests that fail. */
async function failing(
  part: (bench: CoordinatorBench) => void,
  create: () => ClusterCoordinator,
): Promise<string[]> {
  const tests = new Map<string, () => Promise<void>>();
  const collector = {
    ...contractRunner(),
    it: (name: string, body: () => Promise<void>) => void tests.set(name, body),
  };
  const bench = new CoordinatorBench(collector, true, async () => ({ create, close: () => undefined }), 500);
  part(bench);
  await bench.open();
  const failed: string[] = [];
  for (const [name, body] of tests) {
    await body().catch(() => failed.push(name));
    await bench.closeAll().catch(() => undefined);
  }
  return failed;
}

const faulty = (change: (coordinator: MemoryCoordinator) => void): (() => ClusterCoordinator) => {
  const hub = new MemoryHub();
  return () => {
    const coordinator = new MemoryCoordinator(hub);
    change(coordinator);
    return coordinator;
  };
};

describe('describeCoordinatorContract', () => {
  it('passes a correct coordinator', async () => {
    expect(
      await failing(
        describeCoordinatorLifeCycle,
        faulty(() => undefined),
      ),
    ).toEqual([]);
    expect(
      await failing(
        describeMessages,
        faulty(() => undefined),
      ),
    ).toEqual([]);
  });

  it('fails a coordinator that delivers no messages', async () => {
    expect(await failing(describeMessages, () => new NoCoordinator())).toHaveLength(7);
  });

  it('fails a coordinator that receives its own wakeups', async () => {
    const failed = await failing(
      describeMessages,
      faulty((coordinator) => {
        const listeners = new Set<(wakeup: never) => void>();
        const register = coordinator.registerWakeupListener.bind(coordinator);
        coordinator.registerWakeupListener = (listener) => {
          listeners.add(listener);
          return register(listener);
        };
        const notify = coordinator.notifyNewWork.bind(coordinator);
        coordinator.notifyNewWork = (priority, source, lane, hint) => {
          for (const hear of listeners) hear({ priority, source, lane, ...hint } as never);
          notify(priority, source, lane, hint);
        };
      }),
    );
    expect(failed).toContain(
      'delivers a wakeup with all of its fields to every coordinator except the sender',
    );
  });

  it('fails a coordinator that drops fields of a wakeup', async () => {
    const failed = await failing(
      describeMessages,
      faulty((coordinator) => {
        const notify = coordinator.notifyNewWork.bind(coordinator);
        coordinator.notifyNewWork = (priority, source, lane) => notify(priority, source, lane);
      }),
    );
    expect(failed).toContain(
      'delivers a wakeup with all of its fields to every coordinator except the sender',
    );
    expect(failed).toContain(
      'merges a burst of 10,000 wakeups into fewer than 1000, and still wakes every lane',
    );
  });

  it('fails a coordinator whose publish throws after close()', async () => {
    const failed = await failing(
      describeCoordinatorLifeCycle,
      faulty((coordinator) => {
        const publish = coordinator.publish.bind(coordinator);
        coordinator.publish = (signal) => {
          if (coordinator.closed > 0) throw new Error('closed');
          publish(signal);
        };
      }),
    );
    expect(failed).toEqual(['notifyNewWork and publish do not throw after close()']);
  });

  it('fails a coordinator whose close() never resolves', async () => {
    const failed = await failing(
      describeCoordinatorLifeCycle,
      faulty((coordinator) => {
        coordinator.close = () => new Promise(() => undefined);
      }),
    );
    expect(failed).toContain(
      'close() resolves when it is called twice, or while the coordinator is connecting',
    );
  });
});
