/**
 * Cases of `describeStoreContract` for the step records of a job: writing them while the claim is held, loading them
 * for a replay, and listing them for users.
 */
import { uuidv7 } from 'uuidv7';
import { STEPS_MARK } from '../../../../jobs/definition/steps.js';
import { keyOf } from '../jobs/bench.js';
import { type Cases, DAY_MS, errorOf, isAbout, MINUTE_MS } from '../scene.js';
import { ALL_SERVED, pagesOf, parsed, reclaim, recordsOf, step, write } from './helpers.js';

export function describeRecords({ it, expect }: Cases): void {
  it('load returns every field of a record under a later claim, on another connection', async (scene) => {
    const job = await scene.node.claimOne();
    const value = { text: `$payload '"\\ \u{1F427}`, list: [1, null] };
    const done = step('a.$b', 1, { compensates: true, answerNo: 1 });
    const failed = step('b', 2, { state: 'failed', error: 'Error: no', tries: 3, failures: 2, answerNo: 2 });
    const open = step('c', 3, { state: 'open' });
    const records = [{ ...done, value: JSON.stringify(value) }, failed, open];
    expect(await write(scene, job, { records })).toEqual(ALL_SERVED);
    await scene.node.settle(job, { outcome: 'released' });
    const peer = await scene.peer();
    const loaded = await recordsOf(peer, await peer.claimNext());
    expect(loaded).toMatchObject([done, failed, open]);
    expect(loaded.map((record) => parsed(record.value))).toEqual([value, undefined, undefined]);
  });

  it('load returns an empty list for a job without records', async ({ node, steps }) => {
    const job = await node.claimOne();
    expect([...(await steps.load([keyOf(job)]))]).toEqual([[job.id, []]]);
  });

  it('write rejects a stale claim, and still writes the records of the other jobs in the call', async (scene) => {
    const stale = await scene.node.claimOne();
    const current = await reclaim(scene, stale);
    const other = await scene.node.claimOne();
    const writes = [stale, other].map((job) => ({ ...keyOf(job), records: [step('a', 1)] }));
    expect(await scene.steps.write(writes)).toEqual({ lost: [stale.id], skipped: [] });
    expect(await recordsOf(scene, current)).toEqual([]);
    expect(await recordsOf(scene, other)).toMatchObject([{ name: 'a' }]);
  });

  it('one write of successful steps gives each job its own record, rejects a stale claim, and may be repeated', async (scene) => {
    const stale = await scene.node.claimOne();
    const current = await reclaim(scene, stale);
    const [first, second] = [await scene.node.claimOne(), await scene.node.claimOne()];
    const writeAll = (text: string) =>
      scene.steps.write(
        [second, stale, first].map((job, index) => ({
          ...keyOf(job),
          records: [
            step(`"${index}"`, index + 1, { answerNo: index + 2, value: JSON.stringify(text + job.id) }),
          ],
          advances: true,
        })),
      );
    for (const text of ['\\', 'repeated'])
      expect(await writeAll(text)).toEqual({ lost: [stale.id], skipped: [] });
    expect(await recordsOf(scene, current)).toEqual([]);
    const records = [...(await recordsOf(scene, second)), ...(await recordsOf(scene, first))];
    expect(records).toMatchObject([step('"0"', 1, { answerNo: 2 }), step('"2"', 3, { answerNo: 4 })]);
    expect(records.map(({ value }) => parsed(value))).toEqual([`\\${second.id}`, `\\${first.id}`]);
    expect((await reclaim(scene, first)).version).toBe(1 + STEPS_MARK);
  });

  it('write rejects a claim whose job was retried, canceled or rescued', async (scene) => {
    const { node, jobs, steps } = scene;
    const [retried, canceled, rescued] = [
      await node.claimOne(),
      await node.claimOne(),
      await node.claimOne(),
    ];
    await node.settle(retried, { outcome: 'retried', error: 'no', delayMs: MINUTE_MS });
    await jobs.cancel(canceled.id);
    await node.crash();
    for (const job of [retried, canceled, rescued]) {
      expect((await write(scene, job, { records: [step('a', 1)] })).lost).toEqual([job.id]);
      expect(await steps.steps(job.id)).toEqual([]);
    }
  });

  it('load, loadPage and loadResults return nothing for a stale claim', async (scene) => {
    const { steps } = scene;
    const stale = keyOf(await scene.node.claimOne());
    await write(scene, stale, { records: [step('a', 1, { value: '1' })] });
    await reclaim(scene, stale);
    expect((await steps.load([stale])).size).toBe(0);
    expect(await steps.loadPage(stale, undefined)).toBe(undefined);
    expect(await steps.loadResults(stale, ['a'])).toBe(undefined);
  });

  it('a finished record is overwritten only by a write with more tries', async (scene) => {
    const job = await scene.node.claimOne();
    const valueAfter = async (overrides: Parameters<typeof step>[2]): Promise<unknown> => {
      expect(await write(scene, job, { records: [step('a', 1, overrides)] })).toEqual(ALL_SERVED);
      return (await recordsOf(scene, job)).map(({ state, value }) => [state, parsed(value)]);
    };
    expect(await valueAfter({ state: 'open', tries: 1 })).toEqual([['open', undefined]]);
    expect(await valueAfter({ tries: 0, value: '0' })).toEqual([['open', undefined]]);
    expect(await valueAfter({ tries: 1, value: '1' })).toEqual([['succeeded', 1]]);
    expect(await valueAfter({ tries: 1, value: '2' })).toEqual([['succeeded', 1]]);
    expect(await valueAfter({ tries: 2, value: '3' })).toEqual([['succeeded', 3]]);
  });

  it('the first record adds STEPS_MARK to the version in later claims, but not to the version that get returns', async (scene) => {
    const job = await scene.node.claimOne();
    await write(scene, job, { records: [step('a', 1)] });
    await write(scene, job, { records: [step('b', 2)] });
    expect((await reclaim(scene, job)).version).toBe(1 + STEPS_MARK);
    expect((await scene.view(job)).version).toBe(1);
  });

  it('only a write with "advances" resets the failures and crashes of the job', async (scene) => {
    await scene.node.settle(await scene.node.claimOne(), { outcome: 'retried', error: 'no', delayMs: 0 });
    await scene.claimNext();
    await scene.node.crash();
    const peer = await scene.peer();
    const job = await peer.claimNext();
    await write(peer, job, { records: [step('a', 1, { state: 'open' })] });
    expect(await peer.view(job)).toMatchObject({ failures: 1, crashes: 1 });
    await write(peer, job, { records: [step('a', 1)], advances: true });
    expect(await peer.view(job)).toMatchObject({ failures: 0, crashes: 0 });
  });

  it('a write deletes the records named in "forget", and marks the records named in "compensable"', async (scene) => {
    const job = await scene.node.claimOne();
    await write(scene, job, { records: [step('a', 1), step('b', 2), step('c', 3)] });
    await write(scene, job, { forget: ['a', 'unknown'], compensable: ['b'] });
    expect(await recordsOf(scene, job)).toMatchObject([
      { name: 'b', compensates: true },
      { name: 'c', compensates: false },
    ]);
  });

  it('loadPage returns each of 1,100 records once, sorted by name', async (scene) => {
    const job = await scene.node.claimOne();
    const names = Array.from({ length: 1_100 }, (_, index) => `step${10_000 + index}`);
    await write(scene, job, { records: names.toReversed().map((name, index) => step(name, index + 1)) });
    expect((await pagesOf(scene, job)).map(({ name }) => name)).toEqual(names);
    expect((await recordsOf(scene, job)).length).toBe(names.length);
  });

  it('loadPage returns either a large result or its size, and loadResults returns the result', async (scene) => {
    const job = await scene.node.claimOne();
    const large = 'x'.repeat(100_000);
    await write(scene, job, { records: [step('large', 1, { value: JSON.stringify(large) })] });
    const [record] = await pagesOf(scene, job);
    expect(parsed(record?.value) === large || (record?.unloadedBytes ?? 0) >= large.length).toBe(true);
    expect(parsed((await scene.steps.loadResults(keyOf(job), ['large']))?.get('large'))).toBe(large);
  });

  it('loadPage leaves out the answered records of a matching fingerprint, also on later pages', async (scene) => {
    const job = await scene.node.claimOne();
    const answered = (prefix: string, from: number, length: number) =>
      Array.from({ length }, (_, at) => step(`${prefix}${1_000 + at}`, from + at, { answerNo: from + at }));
    const others = [step('@note', 1, { kind: 'note' }), step('open', 2, { state: 'open' })];
    await write(scene, job, { records: [...others, ...answered('m', 3, 20)] });
    const known = (await scene.steps.loadPage(keyOf(job), undefined))?.fingerprint;
    expect(known?.lastAnswerNo).toBe(22);
    const added = answered('a', 23, 600);
    await write(scene, job, { records: added });
    const later = await reclaim(scene, job);
    const names = (await pagesOf(scene, later, known)).map(({ name }) => name);
    expect(names.sort()).toEqual([...others, ...added].map(({ name }) => name).sort());
    const first = await scene.steps.loadPage(keyOf(later), undefined, known);
    expect(first?.omitsKnown).toBe(true);
    expect((await pagesOf(scene, later, first?.fingerprint)).length).toBe(others.length);
  });

  it('a fingerprint stops matching when an answered record is changed, replaced, added or deleted', async (scene) => {
    const job = await scene.node.claimOne();
    const large = (letter: string) => step('a', 1, { answerNo: 1, value: `"${letter.repeat(5_000)}"` });
    await write(scene, job, { records: [large('x'), step('c', 3, { answerNo: 3 })] });
    const changes = [
      [{ compensable: ['c'] }],
      [{ forget: ['a'] }, { records: [large('y')] }],
      [{ records: [step('b', 2, { answerNo: 2 })] }],
      [{ forget: ['b'] }],
    ];
    for (const writes of changes) {
      const known = (await scene.steps.loadPage(keyOf(job), undefined))?.fingerprint;
      for (const parts of writes) await write(scene, job, parts);
      const page = await scene.steps.loadPage(keyOf(job), undefined, known);
      expect(page?.omitsKnown).toBe(false);
      expect(page?.records.length).toBe((await recordsOf(scene, job)).length);
    }
  });

  it('loadResults returns only the named records that have succeeded, including those without a value', async (scene) => {
    const job = await scene.node.claimOne();
    const records = [
      step('void', 1),
      step('failed', 2, { state: 'failed' }),
      step('open', 3, { state: 'open' }),
    ];
    await write(scene, job, { records: [...records, step('unasked', 4)] });
    const results = await scene.steps.loadResults(keyOf(job), ['void', 'failed', 'open', 'unknown']);
    expect(results && [...results]).toEqual([['void', undefined]]);
    expect((await scene.steps.loadResults(keyOf(job), ['unknown']))?.size).toBe(0);
  });

  it('requireStorable accepts an ordinary step name', async ({ steps }) => {
    expect(await errorOf(() => steps.requireStorable('contract.job', 'charge card #1'))).toBe(undefined);
  });

  it('steps lists the records of an ended job in the order in which they started', async (scene) => {
    const job = await scene.node.claimOne();
    await write(scene, job, {
      records: [step('z', 1, { value: '{"n":1}', compensates: true, tookMs: MINUTE_MS })],
    });
    const failed = { state: 'failed', error: 'no', failures: 1 } as const;
    await write(scene, job, {
      records: [step('m', 2, { ...failed, tries: 1 }), step('a', 3, { state: 'open' })],
    });
    await scene.node.settle(job, { outcome: 'succeeded' });
    const listed = await scene.steps.steps(job.id);
    expect(listed).toMatchObject([
      { name: 'z', kind: 'step', state: 'succeeded', value: { n: 1 }, compensates: true },
      { name: 'm', ...failed },
      { name: 'a', state: 'open' },
    ]);
    expect(isAbout(Number(listed[0]?.endedAt) - Number(listed[0]?.beganAt), MINUTE_MS)).toBe(true);
    expect(listed[2]?.endedAt).toBe(undefined);
    expect((await scene.steps.steps(job.id, 3))[0]?.value).toEqual({ n: 1 });
  });

  it('steps lists nothing for an unknown job, or for a string that is not an id', async ({ steps }) => {
    expect([await steps.steps(uuidv7()), await steps.steps('not an id')]).toEqual([[], []]);
  });

  it('deleteSteps deletes the records of the given dropped jobs only', async (scene) => {
    const [dropped, kept] = [await scene.node.claimOne(), await scene.node.claimOne()];
    for (const job of [dropped, kept]) await write(scene, job, { records: [step('a', 1)] });
    await scene.node.settle(dropped, { outcome: 'succeeded', drop: true });
    await scene.jobs.deleteSteps([dropped.id]);
    expect(await scene.steps.steps(dropped.id)).toEqual([]);
    expect(await scene.steps.steps(kept.id)).toMatchObject([{ name: 'a' }]);
  });

  it('watched lists the open records in the order in which they began, and changes its mark with them', async (scene) => {
    const job = await scene.node.claimOne();
    let mark: string | undefined;
    const openAfter = async (change: Parameters<typeof write>[2]): Promise<unknown> => {
      await write(scene, job, change);
      const [live] = (await scene.jobs.watched([job.id], true, new Map([[job.id, mark]]))).live;
      expect(live?.mark === mark && mark !== undefined).toBe(false);
      mark = live?.mark;
      return (live?.openRecords ?? []).map(({ kind, name }) => `${kind} ${name}`);
    };
    const note = step('@running a', 0, { kind: 'note', state: 'open' });
    expect(await openAfter({ records: [step('done', 1), step('z', 2, { state: 'open' })] })).toEqual([
      'step z',
    ]);
    scene.travel(MINUTE_MS);
    expect(await openAfter({ records: [note] })).toEqual(['step z', 'note @running a']);
    expect(await openAfter({ forget: [note.name] })).toEqual(['step z']);
    expect(await openAfter({ records: [step('z', 2)] })).toEqual([]);
  });

  it('retain deletes records with their job, and keeps those of live and failed jobs', async (scene) => {
    const { node, steps } = scene;
    const all = [await node.claimOne(), await node.claimOne(), await node.claimOne()] as const;
    for (const job of all) await write(scene, job, { records: [step('a', 1)] });
    await node.settle(all[0], { outcome: 'succeeded' });
    await node.settle(all[1], { outcome: 'failed', error: 'no' });
    scene.travel(4 * DAY_MS);
    await scene.jobs.retain({ historyMs: DAY_MS, executionMs: DAY_MS, deadLetterMs: 30 * DAY_MS });
    expect(await Promise.all(all.map(async ({ id }) => (await steps.steps(id)).length))).toEqual([0, 1, 1]);
  });
}
