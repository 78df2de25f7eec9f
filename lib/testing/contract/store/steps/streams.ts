/** Cases of `describeStoreContract` for `StreamStore`. */
import { extrasOf } from '../../../../jobs/values/job-extras.js';
import type { ClaimedJob } from '../../../../store/queue/exchange.js';
import type { StreamEntry } from '../../../../store/streams/stream-entry.js';
import { keyOf } from '../jobs/bench.js';
import type { Cases, Scene } from '../scene.js';

const DAY_MS = 86_400_000;
const WRITTEN = { lost: [], skipped: [] };

const entry = (no: number, rest: Partial<StreamEntry> = {}): StreamEntry => ({
  no,
  writer: 'one',
  values: `[[1,${no}]]`,
  ...rest,
});

function append({ connection }: Scene, job: ClaimedJob, added: StreamEntry, marksJob = false) {
  return connection.streams.append([{ ...keyOf(job), entry: added, marksJob }]);
}

async function valuesOf(
  { connection }: Scene,
  { id }: { id: string },
  from = 1,
  count = 9,
): Promise<string[]> {
  const { entries } = await connection.streams.read([{ jobId: id, from, count }], 1_000_000);
  return entries.toSorted((one, other) => one.no - other.no).map(({ values }) => values);
}

export function describeStreams({ it, expect }: Cases): void {
  it('keeps the entries of several jobs exactly, and stores a repeated entry once', async (scene) => {
    const [first, second] = [await scene.node.claimOne(), await scene.node.claimOne()];
    const odd = entry(1, { values: JSON.stringify([[1, 'a\0"\\ \ud83d é 😀']]), changes: '[{"no": 1}]' });
    const appends = [
      { ...keyOf(second), entry: entry(1), marksJob: false },
      { ...keyOf(first), entry: odd, marksJob: false },
    ];
    expect(await scene.connection.streams.append(appends)).toEqual(WRITTEN);
    expect(await scene.connection.streams.append(appends)).toEqual(WRITTEN);
    expect(await scene.connection.streams.read([{ jobId: first.id, from: 1, count: 9 }], 999)).toEqual({
      entries: [{ jobId: first.id, ...odd }],
      isCut: false,
    });
    expect(await valuesOf(scene, second)).toEqual(['[[1,1]]']);
  });

  it('refuses an entry after the claim has ended, or if another writer has its number', async (scene) => {
    const job = await scene.node.claimOne();
    const lost = { lost: [job.id], skipped: [] };
    await append(scene, job, entry(1));
    expect(await append(scene, job, entry(1, { writer: 'two', values: '[]' }))).toEqual(lost);
    await scene.node.settle(job, { outcome: 'released' });
    expect(await append(scene, job, entry(2))).toEqual(lost);
    const again = await scene.claimNext();
    expect(await append(scene, job, entry(2))).toEqual(lost);
    await scene.jobs.cancel(job.id);
    expect(await append(scene, again, entry(2))).toEqual(lost);
    expect(await valuesOf(scene, job)).toEqual(['[[1,1]]']);
  });

  it("marks a job on request, so that its next claim knows of the stream, and keeps the app's metadata", async (scene) => {
    const job = await scene.node.claimOne({ metadata: '{"own":1}' });
    await append(scene, job, entry(1));
    expect((await scene.view(job)).metadata).toEqual({ own: 1 });
    await append(scene, job, entry(2), true);
    await scene.node.settle(job, { outcome: 'released' });
    const { metadata } = await scene.claimNext();
    expect(metadata).toMatchObject({ own: 1 });
    expect(extrasOf(metadata)).toEqual({ hasStream: true });
  });

  it('gives the changes and the last number of each stream, in the order of the ids', async (scene) => {
    const [job, silent] = [await scene.node.claimOne(), await scene.node.claimOne()];
    for (let no = 1; no <= 11; no += 1)
      await append(scene, job, entry(no, no % 4 === 2 ? { changes: `[${no}]` } : {}));
    const outlines = [
      { changes: [], lastNo: 0 },
      { changes: ['[2]', '[6]', '[10]'], lastNo: 11 },
    ];
    expect(await scene.connection.streams.outlines([silent.id, job.id], 'worker')).toEqual(outlines);
    expect(await scene.connection.streams.outlines([silent.id, job.id], 'app')).toEqual(outlines);
  });

  it('reads only the given range, and stops after the entry that exceeds the size', async (scene) => {
    const job = await scene.node.claimOne();
    for (const no of [1, 2, 3, 4]) await append(scene, job, entry(no));
    expect(await valuesOf(scene, job, 2, 2)).toEqual(['[[1,2]]', '[[1,3]]']);
    expect(await valuesOf(scene, job, 5)).toEqual([]);
    const { entries, isCut } = await scene.connection.streams.read(
      [{ jobId: job.id, from: 1, count: 4 }],
      10,
    );
    expect([entries.map(({ no }) => no).sort(), isCut]).toEqual([[1, 2], true]);
  });

  it('keeps the stream of a dropped job until deleteDropped, which spares the jobs that exist', async (scene) => {
    const [dropped, kept] = [await scene.node.claimOne(), await scene.node.claimOne()];
    for (const job of [dropped, kept]) await append(scene, job, entry(1));
    await scene.node.settle(dropped, { outcome: 'succeeded', drop: true });
    await scene.node.settle(kept, { outcome: 'succeeded' });
    await scene.jobs.deleteSteps([dropped.id]);
    expect(await valuesOf(scene, dropped)).toEqual(['[[1,1]]']);
    await scene.connection.streams.deleteDropped([dropped.id, kept.id]);
    expect([await valuesOf(scene, dropped), await valuesOf(scene, kept)]).toEqual([[], ['[[1,1]]']]);
  });

  it('lets retention delete the stream of a dropped job whose node has died, but not at once', async (scene) => {
    const [dropped, live] = [await scene.node.claimOne(), await scene.node.claimOne()];
    for (const job of [dropped, live]) await append(scene, job, entry(1));
    await scene.node.settle(dropped, { outcome: 'succeeded', drop: true });
    const lengthsAfterRetention = async (): Promise<number[]> => {
      await scene.jobs.retain({
        historyMs: DAY_MS,
        executionMs: DAY_MS,
        deadLetterMs: DAY_MS,
        historyBytes: 1e12,
      });
      return [(await valuesOf(scene, dropped)).length, (await valuesOf(scene, live)).length];
    };
    expect(await lengthsAfterRetention()).toEqual([1, 1]);
    scene.travel(2 * DAY_MS);
    expect(await lengthsAfterRetention()).toEqual([0, 1]);
  });

  it('deletes a stream when a discard or retention deletes its job', async (scene) => {
    const jobs = [
      await scene.node.claimOne(),
      await scene.node.claimOne(),
      await scene.node.claimOne(),
    ] as const;
    const [discarded, succeeded, failed] = jobs;
    const lengths = () => Promise.all(jobs.map(async (job) => (await valuesOf(scene, job)).length));
    for (const job of jobs) await append(scene, job, entry(1), true);
    for (const job of [discarded, succeeded]) await scene.node.settle(job, { outcome: 'succeeded' });
    await scene.node.settle(failed, { outcome: 'failed', error: 'broken' });
    await scene.jobs.discard({ ids: [discarded.id] });
    expect(await lengths()).toEqual([0, 1, 1]);
    scene.travel(9 * DAY_MS);
    await scene.jobs.retain({
      historyMs: DAY_MS,
      executionMs: DAY_MS,
      deadLetterMs: DAY_MS,
      historyBytes: 1e12,
    });
    expect(await lengths()).toEqual([0, 0, 0]);
  });

  it('inserts the stream of a fork together with the job', async (scene) => {
    const original = await scene.node.claimOne();
    const stream = [entry(1, { changes: '[1]' }), entry(2)];
    const fork = scene.node.job({
      fork: { originalId: original.id, records: [], noShift: 0, added: [], stream },
    });
    await scene.jobs.insert([fork]);
    expect(await valuesOf(scene, fork)).toEqual(['[[1,1]]', '[[1,2]]']);
    expect(await scene.connection.streams.outlines([fork.id], 'app')).toEqual([
      { changes: ['[1]'], lastNo: 2 },
    ]);
  });
}
