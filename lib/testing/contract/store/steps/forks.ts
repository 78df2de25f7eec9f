/** Cases of `describeStoreContract` for forks: `StepStore.forkSource`, and the insert of a job with `NewJob.fork`. */
import { STEPS_MARK } from '../../../../jobs/definition/steps.js';
import type { NewJob } from '../../../../store/jobs/new-job.js';
import type { ClaimedJob } from '../../../../store/queue/exchange.js';
import type { CopiedSteps } from '../../../../store/steps/step-store.js';
import { keyOf } from '../jobs/bench.js';
import type { Cases, Scene } from '../scene.js';
import { required } from '../subject.js';
import { CHARGE, openWait, PAID, paid, parsed, recordsOf, signalsOf, step, take, write } from './helpers.js';

const LARGE = JSON.stringify('x'.repeat(5_000));
const NOTE = step('@note', -1, { kind: 'note', state: 'open', value: '[1]' });

function copying(original: ClaimedJob, ...records: CopiedSteps['records']): CopiedSteps {
  return { originalId: original.id, records, noShift: 3, added: [NOTE] };
}

async function claimFork(scene: Scene, fork: CopiedSteps): Promise<ClaimedJob> {
  await scene.jobs.insert([scene.node.job({ fork })]);
  return scene.claimNext();
}

export function describeForks({ it, expect }: Cases): void {
  it("returns a job's records and options for a fork, also after the job has succeeded", async (scene) => {
    const options = { timeoutMs: 5_000, limitKey: 'acme' };
    await scene.jobs.insert([scene.node.job(options)]);
    const job = await scene.claimNext();
    await write(scene, job, { records: [{ ...CHARGE, answerNo: 4 }, NOTE] });
    await scene.node.settle(job, { outcome: 'succeeded' });
    const source = required(await scene.steps.forkSource(job.id), 'the source');
    const [note, charge] = source.records.toSorted((a, b) => a.no - b.no);
    expect(source).toMatchObject(options);
    expect(charge).toMatchObject({ name: 'charge', no: 1, answerNo: 4, compensates: true });
    expect(parsed(note?.value)).toEqual([1]);
    expect((await scene.jobs.get(job.id))?.metadata).toBe(undefined);
    expect(await scene.steps.forkSource(scene.node.job().id)).toBe(undefined);
  });

  it('gives a fork the marked version, and copies of the listed records without compensations', async (scene) => {
    const original = await scene.node.claimOne();
    const records = [CHARGE, step('large', 2, { value: LARGE, answerNo: 7 }), step('later', 3)];
    await write(scene, original, { records, undo: 'owed' });
    const fork = await claimFork(scene, copying(original, CHARGE, { name: 'large', no: 2 }));
    expect(fork.version).toBe(original.version + STEPS_MARK);
    expect(await recordsOf(scene, fork)).toMatchObject([
      { name: '@note', no: -1, state: 'open' },
      { name: 'charge', no: -2, compensates: false },
      { name: 'large', no: -1, answerNo: 7 },
    ]);
    expect((await scene.steps.loadResults(keyOf(fork), ['large']))?.get('large')).toBe(LARGE);
    expect((await scene.steps.steps(fork.id)).map(({ copied }) => copied)).toEqual([true, true, true]);
    await scene.jobs.cancel(fork.id);
    expect((await scene.jobs.get(fork.id))?.status).toBe('canceled');
    expect(await recordsOf(scene, original)).toMatchObject([
      { no: 1, compensates: true },
      { no: 2 },
      { no: 3 },
    ]);
  });

  it('inserts nothing if the original no longer has a record of the fork', async (scene) => {
    const original = await scene.node.claimOne();
    await write(scene, original, { records: [CHARGE, step('ship', 5)] });
    const job = scene.node.job({ fork: copying(original, CHARGE, { name: 'ship', no: 2 }) });
    const failure = await scene.jobs.insert([job]).catch((error: unknown) => error);
    expect(failure).toMatchObject({ kind: 'rolled_back' });
    expect([await scene.jobs.get(job.id), await scene.steps.steps(job.id)]).toEqual([undefined, []]);
  });

  it('copies records only for a fork that gets its business key, and spares the holder if the copy fails', async (scene) => {
    const original = await scene.node.claimOne();
    await write(scene, original, { records: [CHARGE] });
    const holder = scene.node.job({ businessKey: 'chat' });
    await scene.jobs.insert([holder]);
    const insert = async (
      onConflict: NewJob['onConflict'],
      record: CopiedSteps['records'][number] = CHARGE,
    ) => {
      const job = scene.node.job({ businessKey: 'chat', onConflict, fork: copying(original, record) });
      const [result] = await scene.jobs.insert([job]).catch(() => []);
      const { status } = required(await scene.jobs.get(holder.id), 'the holder');
      return [result?.outcome, (await scene.steps.steps(job.id)).length, status];
    };
    expect(await insert('reject')).toEqual(['held', 0, 'pending']);
    expect(await insert('return')).toEqual(['existing', 0, 'pending']);
    expect(await insert('replace', { name: 'gone', no: 2 })).toEqual([undefined, 0, 'pending']);
    expect(await insert('replace')).toEqual(['created', 2, 'canceled']);
  });

  it('offers a fork no signal that its original has received', async (scene) => {
    const original = await scene.node.claimOne();
    const branch = { ...PAID, sinceMs: 3_600_000 };
    await openWait(scene, original, [branch]);
    await scene.steps.signal(paid());
    await take(scene, original, (await signalsOf(scene, original))[0]);
    await scene.steps.signal(paid({ payload: '2' }));
    const fork = await claimFork(scene, copying(original));
    await openWait(scene, fork, [branch]);
    expect(await take(scene, fork, (await signalsOf(scene, fork))[0])).toEqual({ key: 'paid', value: 2 });
  });
}
