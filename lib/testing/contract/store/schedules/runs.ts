/** Cases of `describeStoreContract` for the jobs of a schedule, together with outcomes, nodes and tenants. */
import { uuidv7 } from 'uuidv7';
import { FAILURE_SUFFIX } from '../../../../jobs/definition/define-job.js';
import { recurrenceOf, type ScheduleSpec } from '../../../../jobs/definition/recurrence.js';
import { scopedKey } from '../../../../jobs/rules/tenants.js';
import type { FiringOutcome } from '../../../../store/schedules/schedule-store.js';
import { specOf } from './bench.js';
import { type Cases, extras, JOB_NAME, LANE, MINUTE_MS, type Scene } from '../scene.js';
import { FAILED } from '../steps/helpers.js';
import { required } from '../subject.js';

const ID = 'report';
const FAILURE_JOB = JOB_NAME + FAILURE_SUFFIX;

/** Writes a schedule that is due now. Returns a function that fires it, and then lets a minute pass. */
async function addSchedule(
  scene: Scene,
  spec: ScheduleSpec = specOf(ID, LANE),
  ifBusy: 'skip' | 'run' = 'skip',
): Promise<() => Promise<FiringOutcome | undefined>> {
  const schedules = scene.connection.schedules;
  const anchor = await schedules.now();
  await schedules.write([{ spec, revision: undefined, anchor, nextAt: anchor }]);
  return async () => {
    const { revision, nextAt = anchor } = required((await schedules.byIds([ID])).schedules[0], 'a schedule');
    const runs = [{ at: nextAt, jobId: uuidv7(), delayMs: 0, missed: 0, ifBusy }];
    const advanceTo = new Date(nextAt.getTime() + MINUTE_MS);
    const [outcome] = await schedules.fire([{ id: ID, revision, nextAt, advanceTo, runs, missed: [] }]);
    scene.travel(MINUTE_MS);
    return outcome;
  };
}

/** Like `addSchedule`, but the first run has already failed, and its failure handler is due. */
async function failRun(scene: Scene, spec?: ScheduleSpec): ReturnType<typeof addSchedule> {
  await scene.peer({ handlers: [FAILURE_JOB], failureHandlers: [{ jobName: JOB_NAME, lane: LANE }] });
  const fire = await addSchedule(scene, spec);
  await fire();
  await scene.node.settle(await scene.claimNext(), FAILED);
  return fire;
}

const jobIdOf = (firing: FiringOutcome | undefined): string =>
  required(firing && 'jobs' in firing ? firing.jobs[0]?.jobId : undefined, 'a job');

export function describeScheduleRuns({ it, expect }: Cases): void {
  it('lastSucceeded is the time of the latest run that has succeeded, even without history', async (scene) => {
    const fire = await addSchedule(scene);
    let lastSucceeded: Date | undefined;
    for (const end of ['failed', 'succeeded', 'failed', 'canceled', 'dropped', 'failed']) {
      await fire();
      const job = await scene.claimNext();
      const run = required(recurrenceOf(job.metadata), 'a run');
      expect([end, run.lastSucceeded]).toEqual([end, lastSucceeded]);
      if (end === 'canceled') await scene.jobs.cancel(job.id);
      else
        await scene.node.settle(
          job,
          end === 'failed' ? FAILED : { outcome: 'succeeded', drop: end === 'dropped' },
        );
      if (end === 'succeeded' || end === 'dropped') lastSucceeded = run.scheduledFor;
    }
  });

  it('the job of a failure handler does not count as a run of the schedule', async (scene) => {
    const fire = await failRun(scene);
    expect(await scene.jobs.count({ names: [FAILURE_JOB] })).toBe(1);
    expect(await fire()).toMatchObject({ jobs: [{ scheduleId: ID }], skipped: [] });
  });

  it('the failure handler of a run keeps the tenant of the schedule', async (scene) => {
    await failRun(scene, specOf(ID, LANE, { template: { extras: '{"tenant":"a"}' } }));
    expect(await scene.jobs.count({ names: [FAILURE_JOB], tenant: 'a' })).toBe(1);
  });

  it('a schedule creates no job while every node of its lane has disabled its priority', async (scene) => {
    const { schedules } = scene.connection;
    await scene.peer({ id: 'picky', lanes: ['other'], disabled: { other: [0] } });
    const fire = await addSchedule(scene, specOf(ID, 'other', { template: { priority: 0 } }));
    expect(await fire()).toMatchObject({ jobs: [], refused: { length: 1 } });
    expect(await schedules.trigger({ id: ID, jobId: uuidv7(), ifBusy: 'run' })).toEqual({
      outcome: 'disabled',
      lane: 'other',
      priority: 0,
      nodes: ['picky'],
    });
    expect((await schedules.byIds([ID])).schedules).toMatchObject([{ switchedOff: true, liveJobs: 0 }]);
  });

  it('the schedule of a tenant is skipped while a job holds the perTenant form of its business key', async (scene) => {
    const named = { tenant: 'a' };
    const fire = await addSchedule(
      scene,
      specOf(ID, LANE, { businessKey: 'key', template: { extras: JSON.stringify(named) } }),
    );
    const { id } = await scene.node.inserted({ ...extras(named), businessKey: scopedKey('a', 'key') });
    expect(await fire()).toMatchObject({ jobs: [], held: [{ heldBy: id }] });
    await scene.jobs.cancel(id);
    expect(await fire()).toMatchObject({ jobs: [named] });
  });

  it('deleting a schedule does not cancel the jobs that the caller spares', async (scene) => {
    const fire = await addSchedule(scene, specOf(ID, LANE, { overlap: 'allow' }), 'run');
    const [spared, other] = [jobIdOf(await fire()), jobIdOf(await fire())];
    const deleted = await scene.connection.schedules.delete([ID], [spared]);
    expect(deleted).toEqual([{ id: ID, canceled: [other] }]);
    expect((await scene.jobs.get(spared))?.status).toBe('pending');
  });

  it('nodes lists the settings of the schedules in the profile of a node', async (scene) => {
    const schedules = [{ id: ID, expression: '* * * * *', timeZone: 'UTC', enabled: false }];
    await scene.peer({
      id: 'first',
      profile: { versions: [1], priorityBoostMs: 0, slots: 1, lanes: [], schedules },
    });
    expect(await scene.connection.nodes.nodes()).toMatchObject([{ scheduleSettings: schedules }]);
  });
}
