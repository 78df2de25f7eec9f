import { describe, expect, it } from '@jest/globals';
import { NoCoordinator, type WakeupHint } from '../../../lib/store/nodes/cluster-coordinator.js';
import { ClusterMessages } from '../../../lib/cluster/cluster-messages.js';
import { WorkerFixture } from './worker-fixture.js';

/** What other nodes would hear. */
function heardElsewhere() {
  const heard: { lane: string; hint: WakeupHint }[] = [];
  const coordinator = Object.assign(new NoCoordinator(), {
    notifyNewWork: (_priority: number, _source: string, lane: string, hint: WakeupHint = {}) =>
      void heard.push({ lane, hint }),
  });
  return { heard, messages: new ClusterMessages(coordinator, 'leaving') };
}

describe('a node that shuts down', () => {
  const fixture = new WorkerFixture();

  it('notifies the other nodes of the jobs that it releases', async () => {
    const { heard, messages } = heardElsewhere();
    const one = await fixture.node({
      handlers: {
        work: (_payload, { signal }) =>
          new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason as Error))),
      },
      settings: { drainTimeoutMs: 1 },
      parts: { messages },
    });
    await one.runtime.start();
    const claimed = one.count('job_started', 1);
    await one.enqueue({});
    await claimed;
    heard.length = 0;
    await one.runtime.close();
    expect(heard).toContainEqual({ lane: 'default', hint: { behind: true } });
  });

  it('notifies the other nodes of the due time of a retry that it has scheduled', async () => {
    const { heard, messages } = heardElsewhere();
    const one = await fixture.node({
      handlers: {
        work: {
          policy: { backoff: { type: 'fixed', delay: '1h', jitter: 0 } },
          run: () => {
            throw new Error('not now');
          },
        },
      },
      parts: { messages },
    });
    await one.runtime.start();
    const settled = one.count('settled', 1);
    await one.enqueue({});
    await settled;
    heard.length = 0;
    await one.runtime.close();
    const [hint] = heard.filter(({ hint: { dueInMs } }) => dueInMs !== undefined);
    expect(hint?.hint.dueInMs).toBeGreaterThan(3_500_000);
  });
});
