import { describe, expect, it } from '@jest/globals';
import { ChaosFixture, said } from './chaos-fixture.js';

/**
 * One loop of a node loses its connection under load, while the other connections work. No job may be lost, count a
 * crash or run twice.
 */
const chaos = new ChaosFixture('loop-connections', [
  { file: 'connections/driver.ts', from: /STATEMENT_GUARD_MS = \w+/g, to: 'STATEMENT_GUARD_MS = 2_000' },
]);

describe.each(['claimer', 'recorder'] as const)('when only the connection of the %s fails', (loop) => {
  it.each(['cut before the reply', 'silent from the reply on', 'silent from the request on'] as const)(
    'every job runs once and counts no crash (the connection is %s)',
    async (blow) => {
      const network = await chaos.network();
      const all = await chaos.enqueueQuick(300);
      // Small claims, so that the loops often meet: only then the recorder gets a connection.
      const node = chaos.start({ lanes: { default: { bufferSize: 10 } } }, 'a', { url: network.url });
      await chaos.sees('select from side');
      const struck = new AbortController();
      void network.strike(loop, blow).then(() => struck.abort());
      while (!struck.signal.aborted) {
        all.push(...(await chaos.enqueueQuick(200)));
        await chaos.ended(all);
      }
      expect(await chaos.tally()).toEqual([
        { status: 'succeeded', crashes: 0, executions: 1, ran: 1, jobs: all.length },
      ]);
      expect(node.events.filter(said('lost'))).toEqual([]);
      expect(node.events.filter(said('unhandledRejection'))).toEqual([]);
      expect(await chaos.judge(all)).toEqual([]);
    },
    // Less than the minute after which a node looks for stray claims anyway.
    50_000,
  );
});
