import { describe, expect, it } from '@jest/globals';
import { deferred } from '../../support/engine-node.js';
import { WorkerFixture } from './worker-fixture.js';

describe('the log lines of an execution', () => {
  const fixture = new WorkerFixture();
  const told = (pattern: RegExp): string[] =>
    fixture.logs.map(({ line }) => line).filter((line) => pattern.test(line));
  it('"failed permanently" is logged only after the outcome is recorded', async () => {
    let thrown = false;
    const one = await fixture.node({
      settings: { maxRetries: 0 },
      handlers: {
        work: () => {
          thrown = true;
          throw new Error('broken\nin two lines');
        },
      },
    });
    await one.runtime.start();
    const sending = deferred();
    const hold = deferred();
    const free = one.debug.at('record.sending', () => {
      if (!thrown) return undefined;
      sending.resolve();
      return hold.promise;
    });
    await one.enqueue({});
    await sending.promise;
    expect(told(/failed permanently/)).toEqual([]);
    free();
    const turn = one.events.next('round_trip', ({ recorded }) => recorded === 1);
    hold.resolve();
    await turn;
    expect(told(/failed permanently/)).toEqual([
      expect.stringMatching(
        /^Job "work" \(.*\): The job failed permanently and was moved to the dead letter\. Failure 1: Error: broken \[JOB_FAILED\]$/,
      ),
    ]);
  });

  it('"failed permanently" is not logged when the claim was lost', async () => {
    const begin = deferred();
    const end = deferred();
    const one = await fixture.node({
      settings: { maxRetries: 0 },
      handlers: {
        work: async () => {
          begin.resolve();
          await end.promise;
          throw new Error('broken');
        },
      },
    });
    await one.runtime.start();
    const [id] = await one.enqueue({});
    await begin.promise;
    await fixture.other.takeOver(id!, one.opened[0]);
    const lost = one.events.next('lost');
    end.resolve();
    await lost;
    await one.runtime.close();
    expect(told(/failed permanently/)).toEqual([]);
  });

  it('a handler that is still running at shutdown is logged once, before close() resolves', async () => {
    const begin = deferred();
    const end = deferred();
    const one = await fixture.node({
      settings: { drainTimeoutMs: 20 },
      handlers: {
        work: () => {
          begin.resolve();
          return end.promise;
        },
      },
    });
    await one.runtime.start();
    await one.enqueue({});
    await begin.promise;
    await one.runtime.close();
    expect(told(/work is still running/)).toEqual([
      expect.stringContaining(
        'Test.work is still running although the node is shutting down. Make the handler stop when ctx.signal is aborted.' +
          ' (runbook: node_modules/nestjs-ratchet/docs/operations.md#hung_jobs)',
      ),
    ]);
    end.resolve();
  });
});
