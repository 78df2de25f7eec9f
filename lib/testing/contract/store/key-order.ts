/** Cases of `describeStoreContract` for the rule that a store returns each object with its keys in the order that was written. */
import { FAILURE_SUFFIX } from '../../../jobs/definition/define-job.js';
import type { StoredFailure } from '../../../jobs/definition/job-failure.js';
import { DEBOUNCE_SUFFIX } from '../../../jobs/rules/job-rules.js';
import { extrasOf, ownMetadata, withExtras } from '../../../jobs/values/job-extras.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import { firstSpan } from './archive.js';
import { keyOf } from './jobs/bench.js';
import { Limited } from './limits/helpers.js';
import { type Cases, DAY_MS, HOUR_MS, JOB_NAME, LANE } from './scene.js';
import { ScheduleCase } from './schedules/bench.js';
import { required } from './subject.js';
import { beginAndWrite, sourceOf } from './transactions.js';

/** These three values differ only in the order of their keys. */
const SORTED = '{"a":1,"b":[{"x":1,"y":2},{"x":3,"y":4}]}';
const REVERSED = '{"b":[{"y":2,"x":1},{"y":4,"x":3}],"a":1}';
const MIXED = '{"a":1,"b":[{"y":2,"x":1},{"x":3,"y":4}]}';
const LARGE = `{"text":"${'x'.repeat(5_000)}","id":${MIXED}}`;
const PAYLOADS = [REVERSED, SORTED, MIXED, REVERSED];

const text = (value: unknown): string | undefined => JSON.stringify(value);

export function describeKeyOrder(cases: Cases): void {
  describePayloads(cases);
  describeOutcomes(cases);
  describeSchedules(cases);
}

function describePayloads({ it, expect }: Cases): void {
  it('payloads keep their order however the jobs are inserted', async (scene) => {
    const { jobs, node, statistics } = scene;
    const acceptedAt = await jobs.now();
    const ways: ((given: NewJob[]) => Promise<unknown>)[] = [
      (given) => jobs.insert(given),
      (given) => Promise.all(given.map((job) => jobs.insert([job]))),
      (given) => jobs.insert(given.map((job) => ({ ...job, businessKey: job.id }))),
      (given) => jobs.restore(given.map((job) => ({ ...job, acceptedAt, runAt: acceptedAt }))),
    ];
    for (const insert of ways) {
      for (const payloads of [PAYLOADS, [LARGE, MIXED]]) {
        const given = payloads.map((payload) => node.job({ payload }));
        const ids = given.map(({ id }) => id);
        await insert(given);
        const found = (await jobs.find({ ids }, { limit: 10 })).jobs;
        const claimed = await node.claim();
        for (const read of [found, claimed, await statistics.payloads(ids, 100_000)])
          expect(ids.map((id) => text(read.find((job) => job.id === id)?.payload))).toEqual(payloads);
        expect(claimed.map(({ metadata }) => metadata)).toEqual(ids.map(() => undefined));
      }
    }
  });

  it('the metadata and the context keep their order', async ({ node, view }) => {
    for (const metadata of [REVERSED, `[${MIXED}]`, '{}', '"text"']) {
      const plain = await node.claimOne({ payload: MIXED, metadata });
      expect([text(plain.metadata), text((await view(plain)).metadata)]).toEqual([metadata, metadata]);
      const job = await node.claimOne({ metadata: withExtras(metadata, `{"context":${MIXED}}`) });
      expect(text(ownMetadata(job.metadata))).toBe(metadata);
      expect(text(extrasOf(job.metadata))?.includes(MIXED)).toBe(true);
    }
  });

  it('a debounced job has the order of the last call that was merged into it', async (scene) => {
    const limited = new Limited(scene, [
      { name: JOB_NAME + DEBOUNCE_SUFFIX, concurrency: 1, isKeyed: true, order: 'kept' },
    ]);
    const debounced = { debounce: { periodMs: HOUR_MS, maxWaitMs: HOUR_MS }, delayMs: HOUR_MS };
    for (const [key, last] of [SORTED, MIXED, LARGE].entries()) {
      for (const payload of [REVERSED, last]) await limited.insert(1, String(key), { ...debounced, payload });
      scene.travel(HOUR_MS);
      expect(text((await limited.admitOne()).payload)).toBe(last);
    }
  });

  it('a failed job keeps its order for its failure handler and after a redrive', async (scene) => {
    const name = JOB_NAME + FAILURE_SUFFIX;
    const handling = await scene.peer({
      handlers: [name],
      failureHandlers: [{ jobName: JOB_NAME, lane: LANE }],
    });
    const job = await scene.failOne('broken', { payload: MIXED, metadata: REVERSED });
    expect(text((await scene.view(job)).payload)).toBe(MIXED);
    const { claimed } = await handling.node.exchange({ want: 1, handlers: [{ name, version: 1 }] });
    const failure = required(claimed[0], 'a failure job').payload as StoredFailure;
    expect([text(failure.payload), text(failure.job.metadata)]).toEqual([MIXED, REVERSED]);
    await scene.jobs.redrive(job.id);
    expect(text((await scene.claimNext()).payload)).toBe(MIXED);
  });
}

function describeOutcomes({ it, itWith, expect }: Cases): void {
  it('each progress report has its own order, also after a retry', async (scene) => {
    const { jobs, node, view } = scene;
    const job = await node.claimOne();
    for (const value of PAYLOADS) {
      await node.exchange({ progress: [{ ...keyOf(job), value }] });
      const { live } = await jobs.watched([job.id], false, new Map([[job.id, undefined]]));
      expect([text(live[0]?.progress), text((await view(job)).progress)]).toEqual([value, value]);
    }
    await node.settle(job, { outcome: 'retried', error: 'broken', delayMs: 0, progress: MIXED });
    expect(text((await view(job)).progress)).toBe(MIXED);
    expect((await scene.claimNext()).metadata).toBe(undefined);
  });

  it('an ended job keeps the order of all its values, in the history and in the archive', async (scene) => {
    const { jobs, node } = scene;
    const job = await node.claimOne({ payload: REVERSED, metadata: MIXED });
    await node.settle(job, { outcome: 'succeeded', result: MIXED, progress: REVERSED });
    expect(text((await jobs.ended([job.id])).ended[0]?.result)).toBe(MIXED);
    const shown = await scene.view(job);
    scene.travel(32 * DAY_MS);
    const span = required(await firstSpan(scene, 'history'), 'a span');
    const [archived] = (await scene.connection.archive.page('history', span, 1)).jobs;
    for (const { payload, metadata, result, progress } of [shown, required(archived, 'a job')])
      expect([payload, metadata, result, progress].map(text)).toEqual([REVERSED, MIXED, MIXED, REVERSED]);
  });

  it('results keep their order if they are recorded together with a failure', async ({ node, view }) => {
    const [first, second] = [await node.claimOne(), await node.claimOne()];
    await node.exchange({
      settle: [
        { ...keyOf(first), outcome: 'succeeded', result: REVERSED },
        { ...keyOf(second), outcome: 'failed', error: 'broken', progress: MIXED },
      ],
      wait: true,
    });
    expect([(await view(first)).result, (await view(second)).progress].map(text)).toEqual([REVERSED, MIXED]);
  });

  itWith('transactions', 'handlerTransactions')(
    'a result that is recorded in the transaction of its handler keeps its order',
    async (scene) => {
      const job = await scene.node.claimOne();
      const transaction = await beginAndWrite(scene, job);
      await transaction.commit(() =>
        sourceOf(scene).settle(transaction, { ...keyOf(job), outcome: 'succeeded', result: REVERSED }),
      );
      expect(text((await scene.view(job)).result)).toBe(REVERSED);
    },
  );
}

function describeSchedules({ it, expect }: Cases): void {
  it('a schedule and its runs keep their order, and a triggered run with a payload has its own', async (scene) => {
    const { schedules } = scene.connection;
    const each = await ScheduleCase.begin({ expect }, scene.connection);
    const template = { lane: LANE, payload: REVERSED, extras: `{"context":${MIXED}}` };
    const { id } = await each.createSchedule({ overlap: 'queue', template });
    for (const { template: read } of [await each.row(id), required(await each.due(id), 'a due schedule')])
      expect([read.payload, read.extras].map((json) => text(JSON.parse(json ?? '')))).toEqual([
        template.payload,
        template.extras,
      ]);
    const expectNext = async (payload: string): Promise<void> => {
      scene.travel(1_000);
      await schedules.promote(1);
      const job = await scene.claimNext();
      expect([text(job.payload), text(extrasOf(job.metadata))]).toEqual([payload, template.extras]);
      await scene.node.settle(job, { outcome: 'succeeded' });
    };
    await each.fire(id, [each.run(each.at(-1))]);
    await expectNext(REVERSED);
    // The first of these runs starts at once, and the others have to wait.
    const payloads = [MIXED, SORTED, undefined, MIXED];
    for (const payload of payloads)
      await schedules.trigger({ id, jobId: scene.node.job().id, ifBusy: 'wait', payload });
    for (const payload of payloads) await expectNext(payload ?? REVERSED);
  });
}
