/** Cases of `describeStoreContract` for merging a debounced job into the job that waits for its key. */
import { DEBOUNCE_SUFFIX } from '../../../../jobs/job-rules.js';
import type { NewJob } from '../../../../store/jobs/new-job.js';
import { type Cases, HOUR_MS, JOB_NAME, MINUTE_MS, type Scene } from '../scene.js';
import { Limited } from './helpers.js';

const debounce = { periodMs: HOUR_MS, maxWaitMs: 90 * MINUTE_MS };

function debouncing(scene: Scene): { limited: Limited; call: (key: string, no: number) => NewJob } {
  const name = JOB_NAME + DEBOUNCE_SUFFIX;
  const limited = new Limited(scene, [{ name, concurrency: 1, isKeyed: true, order: 'kept' }]);
  const call = (key: string, no: number): NewJob =>
    scene.node.job({ debounce, delayMs: HOUR_MS, limits: limited.turns(key), payload: String(no) });
  return { limited, call };
}

export function describeDebounce({ it, expect }: Cases): void {
  it('a debounced job replaces the payload of the waiting job, and postpones that job up to maxWait', async (scene) => {
    const { call } = debouncing(scene);
    const first = call('a', 1);
    await scene.jobs.insert([first]);
    for (const [no, dueInMs] of [
      [2, HOUR_MS],
      [3, 50 * MINUTE_MS],
    ] as const) {
      scene.travel(20 * MINUTE_MS);
      expect(await scene.jobs.insert([call('a', no)])).toMatchObject([{ outcome: 'existing', id: first.id }]);
      const { payload, scheduledAt } = await scene.view(first);
      expect([payload, await scene.isIn(scheduledAt, dueInMs)]).toEqual([no, true]);
    }
  });

  it('debounced jobs of one insert are merged by key, into a new job if the last job of the key has started', async (scene) => {
    const { limited, call } = debouncing(scene);
    await scene.jobs.insert([call('a', 1)]);
    scene.travel(HOUR_MS);
    const running = await limited.admitOne();
    const [second, other] = [call('a', 2), call('b', 1)];
    expect(await scene.jobs.insert([second, other, call('a', 3)])).toMatchObject([
      { outcome: 'created', id: second.id },
      { outcome: 'created', id: other.id },
      { outcome: 'existing', id: second.id },
    ]);
    expect([(await scene.view(running)).payload, (await scene.view(second)).payload]).toEqual([1, 3]);
  });
}
