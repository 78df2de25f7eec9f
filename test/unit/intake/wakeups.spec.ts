import { describe, expect, it } from '@jest/globals';
import { NoCoordinator, type Wakeup } from '../../../lib/store/nodes/cluster-coordinator.js';
import { ClusterMessages } from '../../../lib/cluster/cluster-messages.js';
import { wakeLanes } from '../../../lib/client/enqueue/intake/intake.js';
import { type NewJob } from '../../../lib/store/jobs/new-job.js';
import { newJob } from './support.js';

const HOUR = 3_600_000;
const ticket = expect.any(Number);

function sent(jobs: NewJob[], insertedAgoMs = 0): Omit<Wakeup, 'source'>[] {
  const messages = new ClusterMessages(new NoCoordinator(), 'n');
  const heard: Omit<Wakeup, 'source'>[] = [];
  messages.onWakeup(({ source, ...wakeup }) => {
    expect(source).toBe('n');
    heard.push(wakeup);
  });
  wakeLanes(messages, jobs, insertedAgoMs);
  return heard;
}

describe('wakeLanes', () => {
  it('sends one wakeup for each lane and priority, whatever the number of jobs', () => {
    const jobs = [newJob(), newJob(), newJob({ lane: 'mail' }), newJob({ priority: 4 }), newJob()];
    expect(sent(jobs)).toEqual([
      { lane: 'default', priority: 2 },
      { lane: 'mail', priority: 2 },
      { lane: 'default', priority: 4 },
    ]);
    expect(sent([])).toEqual([]);
  });

  it('sets dueInMs to the time from now until the earliest job is due', () => {
    const [wakeup] = sent([newJob({ delayMs: 9 * HOUR }), newJob({ delayMs: HOUR })], HOUR / 2);
    expect(wakeup?.behind).toBeUndefined();
    expect(wakeup?.dueInMs).toBeGreaterThan(HOUR / 2 - 1_000);
    expect(wakeup?.dueInMs).toBeLessThanOrEqual(HOUR / 2);
    expect(sent([newJob({ delayMs: HOUR }), newJob()])).toEqual([{ lane: 'default', priority: 2 }]);
  });

  it('sets `behind` when the commit was late, because the scan cursor may have passed the job', () => {
    expect(sent([newJob()], 50)).toEqual([{ lane: 'default', priority: 2, ticket }]);
    expect(sent([newJob()], 150)).toEqual([{ lane: 'default', priority: 2, behind: true, ticket }]);
    expect(sent([newJob({ delayMs: 10 })], 150)).toEqual([{ lane: 'default', priority: 2, behind: true }]);
  });

  it('lets one node claim a job with limits first, unless the job is reserved', () => {
    const needing = (limit: string) =>
      newJob({ limits: { turns: [{ limit, key: 'a', rateKey: 'a' }], order: 'none' } });
    expect(sent([newJob(), needing('api')])).toEqual([
      { lane: 'default', priority: 2, ticket, hasLimits: true },
    ]);
    expect(sent([needing('#feature')])).toEqual([{ lane: 'default', priority: 2 }]);
  });

  it('sets `behind` for a runAt in the past', () => {
    expect(sent([newJob({ runAt: new Date(0) })])).toEqual([{ lane: 'default', priority: 2, behind: true }]);
  });

  it("wakes the lane immediately for a near runAt, because the node's clock may differ from the database's", () => {
    const soon = new Date(Date.now() + HOUR / 2);
    expect(sent([newJob({ runAt: soon })])).toEqual([{ lane: 'default', priority: 2, behind: true }]);
    const [far] = sent([newJob({ runAt: new Date(Date.now() + 5 * HOUR) })]);
    expect(far?.dueInMs).toBeGreaterThan(4 * HOUR);
    expect(far?.behind).toBeUndefined();
  });
});
