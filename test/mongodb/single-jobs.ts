/** Brings a node into the state in which its small claims take a job before they read. */
import type { Scene } from '../../lib/testing/contract/store/scene.js';

export const SMALL_CLAIM = { want: 5, expectsFew: true, readAll: true };

export async function runSingleJobs({ node }: Scene): Promise<void> {
  for (let count = 0; count < 4; count += 1) {
    await node.inserted();
    const { claimed } = await node.exchange(SMALL_CLAIM);
    await node.settle(claimed[0]!, { outcome: 'succeeded' });
  }
}
