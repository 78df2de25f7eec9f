/** This file runs alone, because on a busy machine a job can take so long that a second node steps in and claims too. */
import { describe, expect, it } from '@jest/globals';
import { ENQUEUES, eventsOf, mailNodes } from '../../../behaviour/cluster/mail-nodes.js';

describe('a steady stream of jobs from another process to three nodes on PostgreSQL', () => {
  const { cluster } = mailNodes();

  it('costs about one claim for each job, and reaches every node', async () => {
    const { nodes, run } = await cluster();
    let claims = 0;
    for (const node of nodes) eventsOf(node).on('round_trip', ({ wanted }) => (claims += Math.sign(wanted)));
    const runners = new Set<unknown>();
    for (let n = 0; n < ENQUEUES; n += 1) runners.add(await run());
    expect(runners.size).toBe(3);
    expect(claims / ENQUEUES).toBeLessThan(2);
  });
});
