/** `real-time/recurring/nodes.spec.ts` has the cases for which the manual promises a time. */
import { describe, expect, it } from '@jest/globals';
import { tickingNodes } from './ticking-nodes.js';

describe('recurring schedules on several nodes', () => {
  const { fixture, node, times, expectEachOnce } = tickingNodes();

  it('three nodes run each occurrence once', async () => {
    const nodes = await Promise.all(['n1', 'n2', 'n3'].map((id) => node(id)));
    await Promise.all(nodes.map(({ runtime }) => runtime.start()));
    await fixture.ran(3);
    await Promise.all(nodes.map(({ runtime }) => runtime.close()));
    expectEachOnce();
    expect(await fixture.other.connection.schedules.list({ limit: 10 })).toHaveLength(1);
  });

  it('a restart neither loses nor repeats an occurrence', async () => {
    for (let start = 0; start < 3; start += 1) {
      const one = await node('same');
      await one.runtime.start();
      await fixture.ran(times().length + 1);
      await one.runtime.close();
    }
    const last = await node('same');
    const looked = last.events.next('schedules_looked');
    await last.runtime.start();
    await looked;
    await fixture.ran(times().length + 1);
    await last.runtime.close();
    expectEachOnce();
  });
});
