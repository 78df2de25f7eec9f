/** Cases of `describeStoreContract` for `onConflict: 'interrupt'`. The rules are in store/rules/interrupts.ts. */
import { childId, newBatchId } from '../../../../jobs/definition/batches.js';
import { AWAITS_PREDECESSOR, reservedFor, SUPERSEDED } from '../../../../jobs/rules/features.js';
import { bareKey } from '../../../../jobs/rules/job-rules.js';
import { extrasOf } from '../../../../jobs/values/job-extras.js';
import { NOTES } from '../../../../store/steps/step-store.js';
import { Limited } from '../limits/helpers.js';
import { type Cases, JOB_NAME, LANE, type Scene } from '../scene.js';
import { CHARGE, FAILED, parsed, recordsOf, write } from './helpers.js';

const KEY = { businessKey: 'key' };
const INTERRUPT = { ...KEY, onConflict: 'interrupt' } as const;

/** Returns a node that may claim successors and superseded jobs. */
async function newNode(scene: Scene): Promise<{ peer: Scene; reserved: Limited }> {
  const peer = await scene.peer({ features: [AWAITS_PREDECESSOR, SUPERSEDED] });
  return { peer, reserved: new Limited(peer, []) };
}

export function describeInterrupts({ it, expect }: Cases): void {
  it('an interrupt cancels a running job, and reserves its successor', async (scene) => {
    const old = await scene.node.claimOne(KEY);
    const next = scene.node.job(INTERRUPT);
    const interrupted = { id: old.id, claimSeq: old.claimSeq, name: JOB_NAME, lane: LANE };
    expect(await scene.jobs.insert([next])).toMatchObject([{ id: next.id, waitsFor: old.id, interrupted }]);
    expect(await scene.view(old)).toMatchObject({
      ...KEY,
      status: 'canceled',
      error: `superseded by ${next.id}`,
    });
    expect(await scene.node.claim()).toEqual([]);
    expect(await new Limited(scene, []).admitIds()).toEqual([]);

    const claimed = await (await newNode(scene)).reserved.admitOne();
    expect(reservedFor(claimed.permits)).toEqual([AWAITS_PREDECESSOR]);
    expect(extrasOf(claimed.metadata)?.waitsFor).toBe(old.id);
  });

  it('an interrupt counts a job that was claimed ahead as started, so that the job takes a late outcome', async (scene) => {
    const { id } = await scene.node.inserted(KEY);
    const { claimed } = await scene.node.exchange({ want: 0, wantAhead: 1 });
    await scene.jobs.insert([scene.node.job(INTERRUPT)]);
    const late = { jobId: id, claimSeq: claimed[0]?.claimSeq ?? '', outcome: 'released' } as const;
    expect(await scene.connection.queue.recordLate(late)).toBe(true);
  });

  it("a cancel counts a parent's first child that was claimed ahead as started", async (scene) => {
    const parent = await scene.node.claimOne();
    const id = childId(newBatchId(), 0);
    await scene.node.inserted({ id, parent: { id: parent.id, claimSeq: parent.claimSeq } });
    await scene.node.exchange({ want: 0, wantAhead: 1 });
    await scene.jobs.control({ kind: 'cancel' }, { ids: [id] });
    expect(await scene.jobs.executions(id)).toMatchObject([{ outcome: 'canceled' }]);
  });

  it('a successor waits for a suspended job, whose execution takes a late outcome', async (scene) => {
    const old = await scene.node.claimOne(KEY);
    await write(scene, old, { records: [CHARGE] });
    await scene.node.settle(old, { outcome: 'snoozed', steps: 'waits' });
    expect(await scene.jobs.insert([scene.node.job(INTERRUPT)])).toMatchObject([{ waitsFor: old.id }]);
    const late = { jobId: old.id, claimSeq: old.claimSeq, outcome: 'failed' } as const;
    expect(await scene.connection.queue.recordLate(late)).toBe(true);
  });

  it('an earlier job of the call still finds the job that a later one interrupts', async (scene) => {
    const old = await scene.node.claimOne(KEY);
    const returning = () => scene.node.job({ ...KEY, onConflict: 'return' });
    const next = scene.node.job(INTERRUPT);
    expect(await scene.jobs.insert([returning(), next, returning()])).toMatchObject([
      { outcome: 'existing', id: old.id },
      { outcome: 'created', waitsFor: old.id },
      { outcome: 'existing', id: next.id },
    ]);
  });

  it('a waiting successor can be replaced while it is claimed, and passes its wait on', async (scene) => {
    const old = await scene.node.claimOne(KEY);
    await scene.jobs.insert([scene.node.job(INTERRUPT)]);
    const { reserved } = await newNode(scene);
    for (const others of [[], [scene.node.job({ delayMs: 3_600_000 })]]) {
      const { id } = await reserved.admitOne();
      const next = scene.node.job({ ...KEY, onConflict: 'replace' });
      expect((await scene.jobs.insert([next, ...others]))[0]).toMatchObject({ id: next.id, replaced: id });
      expect(extrasOf((await scene.view(next)).metadata)?.waitsFor).toBe(old.id);
    }
  });

  it('a release without permits makes a successor an ordinary job', async (scene) => {
    await scene.node.claimOne(KEY);
    await scene.jobs.insert([scene.node.job(INTERRUPT)]);
    const { peer, reserved } = await newNode(scene);
    const job = await reserved.admitOne();
    const { name, version, lane, priority } = job;
    const limits = { turns: [], order: 'none', name, version, lane, priority } as const;
    await peer.node.settle(job, { outcome: 'released', limits });
    expect(await scene.claimNext()).toMatchObject({ id: job.id, executions: 1 });
  });

  it('an interrupted job gives up its key for its undo, also when a redrive continues that undo', async (scene) => {
    const old = await scene.node.claimOne(KEY);
    await write(scene, old, { records: [CHARGE], undo: 'owed' });
    const next = scene.node.job({ ...INTERRUPT, delayMs: 3_600_000 });
    expect(await scene.jobs.insert([next])).toMatchObject([{ interrupted: { undoing: true } }]);
    const { peer, reserved } = await newNode(scene);
    const undoing = await reserved.admitOne();
    const cause = (await recordsOf(peer, undoing)).find(({ name }) => name === NOTES.undo)?.value;
    expect(parsed(cause)).toEqual({ canceled: true, supersededBy: next.id });
    expect([undoing.businessKey === KEY.businessKey, bareKey(undoing.businessKey)]).toEqual([
      false,
      KEY.businessKey,
    ]);
    expect(await scene.jobs.count({ businessKeys: [KEY.businessKey] })).toBe(2);

    await peer.node.settle(undoing, FAILED);
    expect(await scene.view(old)).toMatchObject({ ...KEY, status: 'failed' });
    expect(await scene.jobs.redrive(old.id)).toMatchObject({ outcome: 'redriven' });
    expect(await scene.jobs.insert([scene.node.job(KEY)])).toMatchObject([{ holder: next.id }]);
  });

  it('two superseded jobs of one key can be undone at the same time', async (scene) => {
    for (let round = 0; round < 2; round += 1) {
      const old = await scene.node.claimOne(KEY);
      await write(scene, old, { records: [CHARGE], undo: 'owed' });
      const next = scene.node.job(INTERRUPT);
      await scene.jobs.insert([next]);
      await scene.jobs.cancel(next.id);
    }
    expect(await scene.jobs.count({ businessKeys: [KEY.businessKey], statuses: ['pending'] })).toBe(2);
  });
}
