// @heartbeat-thread: Some of these tests depend on heartbeats.
import { describe, expect, it } from '@jest/globals';
import { pollEvery } from '../../support/poll.js';
import { WorkerFixture } from './worker-fixture.js';

describe('a job that is canceled through another node, without a coordinator', () => {
  const fixture = new WorkerFixture();
  const settings = { ...pollEvery(3_600_000), heartbeat: { baseMs: 200, graceMs: 1_000, stallMs: 300_000 } };

  it('is aborted at the next heartbeat of the node that runs it', async () => {
    let heard: (reason: unknown) => void;
    const reason = new Promise<unknown>((resolve) => (heard = resolve));
    const owner = await fixture.node({
      settings,
      handlers: {
        work: (_payload, { signal }) =>
          new Promise<void>((resolve) =>
            signal.addEventListener('abort', () => {
              heard(signal.reason);
              resolve();
            }),
          ),
      },
    });
    const other = await fixture.node({ settings, handlers: { other: () => {} } });
    await Promise.all([owner.runtime.start(), other.runtime.start()]);
    const claimed = owner.events.next('job_started');
    const [id] = await owner.enqueue({});
    const { claimSeq } = await claimed;
    const canceled = owner.events.next('execution_aborted');
    expect(await other.jobs.cancel(id as string)).toMatchObject({
      outcome: 'canceled_running',
      node: owner.id,
      claimSeq,
    });
    // The first heartbeat after the cancel may already have been sent, but the second must see the cancel.
    const beats = owner.count('beat', 2);
    const told = Promise.race([canceled, beats.then(() => 'two heartbeats went by')]);
    expect(await told).toEqual({ jobId: id, claimSeq });
    expect(await reason).toMatchObject({ code: 'JOB_ABORTED', reason: 'canceled' });
    expect(await other.jobs.get(id as string)).toMatchObject({ status: 'canceled' });
    expect(await fixture.other.takeNotices(owner.opened[0]!.node)).toEqual([]);
  });
});
