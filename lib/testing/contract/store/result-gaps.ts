/** Cases of `describeStoreContract` for the gaps of a result, which are spelled in whitespace before its JSON. */
import { gapsIn } from '../../../jobs/values/gaps.js';
import { writeResult } from '../../../jobs/values/gap-finder.js';
import type { Cases } from './scene.js';
import { recordsOf, step, write } from './steps/helpers.js';

const TEXT = writeResult({ rate: NaN, id: 1 }, Infinity);

export function describeResultGaps({ it, expect }: Cases): void {
  it('the value of a step keeps the whitespace before its JSON', async (scene) => {
    const job = await scene.node.claimOne();
    await write(scene, job, { records: [step('a', 1, { value: TEXT })] });
    expect((await recordsOf(scene, job))[0]?.value).toBe(TEXT);
  });

  it('ended and find return the gaps of a result beside the parsed result', async ({ jobs, node }) => {
    const job = await node.claimOne();
    await node.settle(job, { outcome: 'succeeded', result: TEXT });
    const { ended } = await jobs.ended([job.id]);
    const found = await jobs.find({ ids: [job.id] }, { limit: 1 });
    for (const read of [ended[0], found.jobs[0]])
      expect([JSON.stringify(read?.result), read?.resultGaps]).toEqual([
        '{"rate":null,"id":1}',
        gapsIn(TEXT),
      ]);
  });
}
