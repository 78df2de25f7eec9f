import { describe, expect, it, jest } from '@jest/globals';
import { defineJob, StoreError } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';

describe('a claim whose reply was lost', () => {
  const apps = new HandlerApps();

  it('does not exceed the slots of the node if another lane has taken its slot meanwhile', async () => {
    const Report = defineJob('report');
    const Mail = defineJob('mail', { lane: 'mail' });
    const [mailStarted, mailMayEnd, isFound] = [deferred(), deferred(), deferred()];
    const order: string[] = [];
    const mail = async (): Promise<void> => {
      mailStarted.resolve();
      await mailMayEnd.promise;
      order.push('mail has ended');
    };
    const handlers = { report: [Report, () => order.push('report starts')], mail: [Mail, mail] } as const;
    const { app, scheduler } = await apps.boot(handlers, { concurrency: 1 });
    const { queue } = connectionOf(app);
    const [exchange, reconcile] = [queue.exchange.bind(queue), queue.reconcile.bind(queue)];
    const isLost = deferred();
    const claims = jest.spyOn(queue, 'exchange').mockImplementation(async (request) => {
      const answer = await exchange(request);
      if (answer.claimed.length === 0) return answer;
      claims.mockRestore();
      isLost.resolve();
      throw new StoreError('unknown', 'STORE_FAULT: The reply was lost.', 'TEST1');
    });
    jest.spyOn(queue, 'reconcile').mockImplementation(async (request) => {
      await mailStarted.promise;
      const answer = await reconcile(request);
      if (answer.orphanedClaims.length > 0) setImmediate(isFound.resolve);
      return answer;
    });

    // A job with a key is never claimed by its own insert.
    const report = await scheduler.enqueue(Report, undefined, { businessKey: 'report' });
    await isLost.promise;
    await scheduler.enqueue(Mail);
    await isFound.promise;
    mailMayEnd.resolve();
    await report.result();
    expect(order).toEqual(['mail has ended', 'report starts']);
  });
});
