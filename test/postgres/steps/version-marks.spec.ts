import { beforeEach, describe, expect, it } from '@jest/globals';
import { defineJob, type JobContext, OnJobFailure, UnrecoverableError } from 'nestjs-ratchet';
import { HASHED_KEYS_MARK } from '../../../lib/jobs/definition/steps.js';
import { Scene } from '../reasons/scene.js';
import { deferred } from '../../support/engine-node.js';

describe('the version mark for hashed idempotency keys', () => {
  const scene = new Scene();
  beforeEach(() => scene.observe());

  /** The version of a job in `get`, in `find` and in the view. */
  const versionsOf = async (id: string): Promise<unknown[]> => [
    (await scene.scheduler.get(id))?.version,
    (await scene.scheduler.find({ id: [id] })).jobs[0]?.version,
    (await scene.sql('select version from ratchet.jobs where id = $1', [id]))[0]?.['version'],
  ];

  /** A job of version 3 that is due, has a record and has the mark. No worker runs. */
  async function markedJob(policy = {}): Promise<string> {
    const Flow = defineJob('flow', { version: 3, ...policy });
    const { app } = await scene.worker({ flow: [Flow, (_, ctx) => ctx.sleep('long', '1d')] });
    const { id } = await scene.scheduler.enqueue(Flow);
    await scene.explained(id, 'sleeping');
    await app.close();
    await scene.sql('update ratchet.job set version = $1, scheduled_at = now()', [HASHED_KEYS_MARK + 3]);
    return id;
  }

  it.each([
    ['without limits', {}],
    ['with a limit', { concurrency: 2 }],
  ])('is hidden from users, and does not let an older handler claim the job, %s', async (_, policy) => {
    const id = await markedJob(policy);
    expect(await versionsOf(id)).toEqual([3, 3, 3]);
    const Older = defineJob('flow', { version: 2, ...policy });
    const { scheduler } = await scene.worker({ flow: [Older, () => undefined] }, { nodeId: 'w2' });
    await (await scheduler.enqueue(Older)).result();
    await scene.explained(id, 'version_too_new', { version: 3, newestVersion: 2 });

    const Same = defineJob('flow', { version: 3, ...policy });
    await scene.worker({ flow: [Same, scene.hang] }, { nodeId: 'w3' });
    await scene.explained(id, 'running', { node: 'w3' });
    scene.release();
  });

  it('is not mistaken for the high version of a plain job', async () => {
    const version = HASHED_KEYS_MARK + 7;
    const High = defineJob('high', { version });
    const seen = deferred<string>();
    class Failures {
      @OnJobFailure(High)
      failed(_: unknown, __: unknown, ctx: JobContext) {
        seen.resolve(ctx.jobId);
      }
    }
    const fail = () => Promise.reject(new UnrecoverableError('no'));
    const { scheduler } = await scene.worker({ high: [High, fail] }, {}, { providers: [Failures] });
    const newer = await scheduler.enqueue(defineJob('high', { version: version + 1 }));
    const { id } = await scheduler.enqueue(High);
    const failureJob = await scheduler.get(await seen.promise);
    expect(failureJob?.payload).toMatchObject({ job: { version } });
    await scheduler.redrive(id);
    await scene.explained(id, 'failed', { executions: 2 });
    expect(await versionsOf(id)).toEqual([version, version, version]);
    await scene.explained(newer.id, 'version_too_new', { version: version + 1, newestVersion: version });
  });
});
