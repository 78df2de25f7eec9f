/** The contract cases for the part of a store that the module option `retention.archive` needs. */
import {
  type ArchiveProgress,
  type ArchiveSource,
  type ArchiveSpan,
  type ArchiveStore,
  NOTHING_ARCHIVED,
} from '../../../store/upkeep/archive-store.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import { type Cases, DAY_MS, idsOf, type Scene } from './scene.js';
import { required } from './subject.js';

const AGES = { historyMs: 7 * DAY_MS, executionMs: 7 * DAY_MS, deadLetterMs: 30 * DAY_MS };
const LARGE = JSON.stringify('y'.repeat(5_000));

const archiveOf = ({ connection }: Scene): ArchiveStore => connection.archive;

/** Ends `count` jobs in one request, so that they may all have the same end time. Returns their ids, sorted. */
async function endJobs(
  { jobs, node }: Scene,
  source: ArchiveSource,
  count: number,
  overrides: Partial<NewJob> = {},
): Promise<string[]> {
  await jobs.insert(Array.from({ length: count }, () => node.job(overrides)));
  const claimed = await node.claim(count);
  const end =
    source === 'history'
      ? ({ outcome: 'succeeded', result: '42' } as const)
      : ({ outcome: 'failed', error: 'broken' } as const);
  await node.exchange({ settle: claimed.map(({ id, claimSeq }) => ({ id, claimSeq, ...end })), wait: true });
  return idsOf(claimed).sort();
}

/** Returns the first span that has jobs. A store may return empty spans before it. */
export async function firstSpan(
  scene: Scene,
  source: ArchiveSource,
  request: Parameters<ArchiveStore['nextSpan']>[2] = AGES,
): Promise<ArchiveSpan | undefined> {
  const archive = archiveOf(scene);
  for (let fromMs = 0, tries = 0; tries < 50; tries += 1) {
    const span = await archive.nextSpan(source, fromMs, request);
    if (!span || (await archive.page(source, span, 1)).jobs.length > 0) return span;
    fromMs = span.untilMs;
  }
  return undefined;
}

export function describeArchive({ it, expect }: Cases): void {
  it('saves progress only for the run that took over last, and only while archiving is on', async (scene) => {
    const [archive, other] = [archiveOf(scene), archiveOf(await scene.peer())];
    const progress: ArchiveProgress = {
      deadLetter: { beforeMs: 1 },
      history: { beforeMs: 2, span: { fromMs: 2, untilMs: 3, cursor: 'c' } },
      failure: { node: 'n', source: 'history', error: 'Łódź 💥', sinceMs: 4 },
    };
    expect([await archive.state(), await archive.takeOver('early')]).toEqual([undefined, undefined]);
    await archive.turnOn();
    expect(await archive.takeOver('first')).toEqual(NOTHING_ARCHIVED);
    scene.travel(DAY_MS);
    expect(await archive.save('first', progress)).toBe(true);
    await other.turnOn();
    expect(await other.takeOver('second')).toEqual(progress);
    expect(await archive.save('first', NOTHING_ARCHIVED)).toBe(false);
    const state = await archive.state();
    expect([state?.progress, await scene.isIn(state?.savedAt, 0)]).toEqual([progress, true]);
    await archive.turnOff();
    expect([await other.save('second', progress), await other.state()]).toEqual([false, undefined]);
  });

  for (const source of ['history', 'deadLetter'] as const) {
    it(`pages through the expired jobs of the ${source} as get returns them, while jobs leave`, async (scene) => {
      const ids = await endJobs(scene, source, 5, { payload: LARGE, tags: ['t'], metadata: '{"m":1}' });
      expect(await firstSpan(scene, source)).toBe(undefined);
      scene.travel(32 * DAY_MS);
      const span = required(await firstSpan(scene, source), 'a span');
      const first = await archiveOf(scene).page(source, span, 2);
      expect(first.jobs).toEqual(await Promise.all(first.jobs.map(scene.view)));
      if (source === 'deadLetter') for (const { id } of first.jobs) await scene.jobs.redrive(id);
      const other = archiveOf(await scene.peer());
      const seen = idsOf(first.jobs);
      for (let { cursor } = first; cursor !== undefined && seen.length <= ids.length;) {
        const page = await other.page(source, span, 2, cursor);
        seen.push(...idsOf(page.jobs));
        cursor = page.cursor;
      }
      expect([first.jobs.length, seen.sort()]).toEqual([2, ids]);
    });

    it(`retain keeps an expired job of the ${source}, with its payload, until it is archived`, async (scene) => {
      const archive = archiveOf(scene);
      const { jobs } = await scene.peer();
      const [id = ''] = await endJobs(scene, source, 1, { payload: LARGE });
      await archive.turnOn();
      await archive.takeOver('run');
      scene.travel(32 * DAY_MS);
      const span = required(await firstSpan(scene, source), 'a span');
      const isKeptAt = async (beforeMs: number): Promise<boolean> => {
        await archive.save('run', { ...NOTHING_ARCHIVED, [source]: { beforeMs } });
        expect((await jobs.retain({ ...AGES, historyBytes: 1 })).failed).toBe(undefined);
        return (await jobs.get(id))?.payload === JSON.parse(LARGE);
      };
      expect(await isKeptAt(span.fromMs)).toBe(true);
      // A position in the future comes from a clock that was wrong.
      expect(await isKeptAt(span.untilMs + 365 * DAY_MS)).toBe(true);
      expect(await isKeptAt(span.untilMs)).toBe(false);
    });
  }

  it('offers the history that exceeds historyBytes, which retain keeps until archiving is turned off', async (scene) => {
    const tight = { ...AGES, historyBytes: 1 };
    const [id = ''] = await endJobs(scene, 'history', 1);
    await archiveOf(scene).turnOn();
    scene.travel(2 * DAY_MS);
    expect(await firstSpan(scene, 'history')).toBe(undefined);
    const span = required(await firstSpan(scene, 'history', tight), 'a span');
    await scene.jobs.retain(tight);
    expect(idsOf((await archiveOf(scene).page('history', span, 10)).jobs)).toEqual([id]);
    await archiveOf(scene).turnOff();
    await scene.jobs.retain(tight);
    expect(await scene.jobs.get(id)).toBe(undefined);
  });

  it('the examination of the nodes includes the state of archiving', async (scene) => {
    await archiveOf(scene).turnOn();
    expect((await scene.reasons.examination.nodes()).archive).toEqual(await archiveOf(scene).state());
  });
}
