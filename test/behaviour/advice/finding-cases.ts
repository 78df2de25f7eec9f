/**
 * For each finding of `diagnose`, the situations in which its advice prints a command. findings.spec.ts runs the
 * commands. To add a case, add an `AdviceCase` to the list of its code.
 */
import { expect } from '@jest/globals';
import { defineJob, defineLimit, type FindingCode, RecurringScheduler } from 'nestjs-ratchet';
import { connectionOf } from '../../support/handler-app.js';
import { pollOption } from '../../support/poll.js';
import { newJob } from '../../support/store.js';
import { nowMs } from '../../support/time.js';
import { until } from '../../support/until.js';
import { floods, insertOld, oldEntries } from './floods.js';
import type { AdviceTable } from './follow-advice.js';
import { awkward, JOB_NAME, TENANTS } from './scene.js';
import {
  blockedQueues,
  BY_TENANT,
  BY_TENANT_BESIDE_KEYS,
  BY_TENANT_KEY,
  cycles,
  drainedNode,
  failedUndo,
  fullSlots,
  heldWorkflows,
  jobWithoutHandler,
  LANE,
  LIMIT,
  openBreakers,
  otherWorker,
  pausedLane,
  pausedLimit,
  TENANT,
} from './situations.js';

const SCHEDULE = awkward('schedule');
const HOUR_MS = 3_600_000;

/** Each store reports these findings itself, so their cases are in the file `schema-advice.ts` of its tests. */
export type SchemaCode = 'schema_missing' | 'schema_behind';

export const FINDING_CASES: AdviceTable<Exclude<FindingCode, SchemaCode>> = {
  lane_paused: [{ of: 'a paused lane', run: 'resume', arrange: pausedLane }],
  node_drained: [
    { of: 'a drained node', run: 'resume', data: { drainedAt: expect.any(Date) }, arrange: drainedNode },
    { of: 'jobs whose only node is drained', run: 'resume', data: { count: 1 }, arrange: drainedNode },
  ],
  no_handler: [jobWithoutHandler('cancel'), jobWithoutHandler('abandon')],
  steps_changed: heldWorkflows.map((one) => ({ ...one, asksForYes: true })),
  limit_paused: [{ of: 'a paused limit', run: 'resume-limit', arrange: pausedLimit }],
  breaker_open: openBreakers([BY_TENANT, BY_TENANT_KEY, BY_TENANT_BESIDE_KEYS]),
  line_blocked: [
    ...blockedQueues(BY_TENANT),
    ...blockedQueues(BY_TENANT_KEY),
    ...blockedQueues(BY_TENANT_BESIDE_KEYS),
    ...cycles('parent'),
  ],
  jobs_failed: [
    {
      of: 'a failed job',
      run: 'jobs',
      async arrange(scene) {
        const { enqueue } = await scene.worker(scene.fail);
        return { shows: [await enqueue(), 'The printer is on fire.'] };
      },
    },
    {
      of: 'a failed job',
      run: 'redrive',
      asksForYes: true,
      async arrange(scene) {
        const { enqueue } = await scene.worker(scene.fail);
        return { id: await enqueue(), fixCause: scene.repair };
      },
    },
  ],
  undo_owed: [
    {
      of: 'a failed undo',
      run: 'explain',
      async arrange(scene) {
        return { shows: [`redrive ${await failedUndo(scene)}`, 'The printer is on fire.'] };
      },
    },
  ],
  retention_kept: [
    {
      of: 'an expired job that owes an undo',
      run: 'explain',
      data: { need: 'undo' },
      async arrange(scene) {
        const id = await failedUndo(scene, { retention: { deadLetter: '1h' } });
        connectionOf(scene.client).jobs.travel(2 * HOUR_MS);
        return { shows: [id, 'have not been undone'] };
      },
    },
  ],
  backlog_held: [
    {
      of: 'many paused jobs',
      run: 'jobs',
      data: { state: 'paused' },
      async arrange(scene) {
        await otherWorker(scene);
        await insertOld(scene, 1_100, { name: JOB_NAME, lane: LANE });
        await scene.scheduler.pause({ name: JOB_NAME });
        return { shows: ['paused', JOB_NAME] };
      },
    },
    {
      of: 'many old jobs behind a limit',
      run: 'limits',
      data: { state: 'limited', tenants: [{ tenant: TENANT, percent: 100 }] },
      async arrange(scene) {
        const policy = { limits: [defineLimit(LIMIT, { concurrency: 1 })] };
        const { scheduler, job } = await scene.worker(scene.hang, { policy, options: { context: TENANTS } });
        await scheduler.forTenant(TENANT).enqueueMany(job, oldEntries(1_100));
        return { shows: [LIMIT] };
      },
    },
  ],
  backlog_old: [
    ...floods,
    {
      of: 'a lane without a free slot',
      run: 'jobs',
      async arrange(scene) {
        const situation = await fullSlots(scene);
        await scene.scheduler.enqueueNamed(JOB_NAME, null, { runAt: new Date(nowMs() - HOUR_MS) });
        return situation;
      },
    },
    {
      of: 'an old job in a lane with free slots',
      run: 'explain',
      async arrange(scene) {
        const { enqueue } = await scene.worker(undefined, { options: { poll: pollOption('1h') } });
        await scene.reaches('succeeded', enqueue());
        // The store sends no wakeup for this job.
        const { jobs } = await scene.apps.testStore.open();
        jobs.travel(-HOUR_MS);
        await jobs.insert([newJob({ name: JOB_NAME })]);
        return { shows: ['has been due for 60 minutes', 'to claim it'] };
      },
    },
  ],
  lane_blocked: [
    {
      of: 'a lane whose only slot has been in use for minutes',
      run: 'jobs',
      async arrange(scene) {
        const { options, leap } = scene.hastyNode();
        const situation = await fullSlots(scene, options);
        leap(6);
        return situation;
      },
    },
  ],
  job_stuck: [
    {
      of: 'a paused job that makes its schedule skip runs',
      run: 'explain',
      async arrange(scene) {
        const { jobs, schedules } = connectionOf(scene.client);
        const recurring = scene.client.get(RecurringScheduler);
        jobs.travel(-HOUR_MS);
        const job = defineJob(JOB_NAME);
        await recurring.create({
          id: SCHEDULE,
          expression: '@every 10m',
          job,
          overlap: 'skip',
        });
        const { id } = (await recurring.trigger(SCHEDULE)).job!;
        await scene.scheduler.pause(id);
        jobs.travel(0);
        const { options, leap } = scene.hastyNode();
        await scene.worker(undefined, { options: { ...options, heartbeat: { grace: '3s' } } });
        const latest = async () => (await schedules.occurrences({ scheduleId: SCHEDULE, limit: 1 }))[0];
        await until(async () => (await latest())?.outcome === 'skipped');
        await recurring.trigger(SCHEDULE);
        await recurring.trigger(SCHEDULE);
        leap(2);
        return { shows: ['The job is paused.', `resume ${id}`] };
      },
    },
  ],
  schedule_broken: [
    {
      of: 'a schedule that a node could not read',
      run: 'resume',
      async arrange(scene) {
        const recurring = scene.client.get(RecurringScheduler);
        await recurring.create({ id: SCHEDULE, expression: '0 0 1 1 *', job: defineJob(JOB_NAME) });
        // A node marks the schedule like this if it lacks the schedule's time zone.
        const store = connectionOf(scene.client).schedules;
        const [row] = (await store.byIds([SCHEDULE])).schedules;
        await store.mark(SCHEDULE, row!.revision, { kind: 'broken', fault: 'The time zone is unknown.' });
        return {
          afterwards: async () => expect((await store.byIds([SCHEDULE])).schedules[0]?.nextAt).toBeDefined(),
        };
      },
    },
  ],
  archive_stalled: [
    {
      of: 'an app that has removed the option retention.archive',
      run: 'stop-archiving',
      asksForYes: true,
      async arrange(scene) {
        const { app } = await scene.worker(undefined, { options: { retention: { archive: () => {} } } });
        await until(() => connectionOf(app).archive.state());
        await app.close();
        await otherWorker(scene);
        return {};
      },
    },
  ],
  check_failed: [
    {
      of: 'a job in a lane that was not checked',
      run: 'explain',
      needsServer: true,
      async arrange(scene) {
        const jobs = Array.from({ length: 501 }, (_, index) => newJob({ lane: `lane-${1_000 + index}` }));
        await connectionOf(scene.client).jobs.insert(jobs);
        return { id: jobs.at(-1)!.id, shows: ['No node is alive', 'lane-1500'] };
      },
    },
  ],
  archive_failing: 'no command',
  autovacuum_lagging: 'no command',
  autovacuum_off: 'no command',
  bucket_stuck: 'no command',
  clock_skew: 'no command',
  connections_low: 'no command',
  coordinator_down: 'no command',
  database_lost_commits: 'no command',
  database_read_only: 'no command',
  database_unreachable: 'no command',
  encryption_partial: 'no command',
  encryption_waiting: 'no command',
  hung_jobs: 'no command',
  index_missing: 'no command',
  key_unavailable: 'no command',
  lane_fallback: 'no command',
  lane_unserved: 'no command',
  long_transaction: 'no command',
  no_node: 'no command',
  node_crashed: 'no command',
  node_failing: 'no command',
  node_silent: 'no command',
  node_stalled: 'no command',
  partitions_missing: 'no command',
  plain_jobs: 'no command',
  pool_too_small: 'no command',
  pooler: 'no command',
  priority_disabled: 'no command',
  replication_stalled: 'no command',
  schedule_disputed: 'no command',
  schema_ahead: 'no command',
  shutdown_unsafe: 'no command',
  spool_active: 'no command',
  spool_refused: 'no command',
  spool_waiting: 'no command',
  transactions_failing: 'no command',
  version_too_new: 'no command',
};
