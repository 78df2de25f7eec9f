// @heartbeat-thread: The nodes report their state with their heartbeats.
import { execFileSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { beforeEach, describe, expect, it } from '@jest/globals';
import { defineJob, RatchetMonitor, RatchetRuntime } from 'nestjs-ratchet';
import { degradations } from '../../../lib/health/health-rules.js';
import { chunkHandler, type Row, rows } from '../../behaviour/handlers/chunk-handler.js';
import { until } from '../../support/until.js';
import { saying, Scene } from './scene.js';

describe('explain and diagnose', () => {
  const scene = new Scene();
  const { hang } = scene;
  const work = (): void => {};
  beforeEach(() => scene.observe());

  it('explain gives the reason for each job state in a healthy cluster, and diagnose finds nothing', async () => {
    const { scheduler } = scene;
    await scene.worker({ work, hang, nap: (_, context) => context.snooze('1h') });
    const runAt = new Date(Date.now() + 3 * 3_600_000);
    const id = await scene.enqueue('work', { runAt });
    expect(await scheduler.explain(` ${id.toUpperCase()}\n`)).toStrictEqual({
      id,
      status: 'pending',
      reason: 'not_due',
      sentence: `The job is due in 3 hours, at ${runAt.toISOString()}.`,
      dueAt: runAt,
      dueInMs: expect.any(Number),
    });
    await scheduler.pause(id);
    const resume = `To resume the job, run \`npx nestjs-ratchet resume ${id}\`.`;
    await scene.explained(id, 'paused', { fix: resume });
    await scheduler.cancel(id);
    await scene.explained(id, 'canceled');
    await scene.explained(await scene.enqueue('work'), 'succeeded', { node: 'w1', executions: 1 });
    await scene.explained(await scene.enqueue('nap'), 'snoozed');
    const running = await scene.enqueue('hang');
    await scene.explained(running, 'running', { node: 'w1', execution: 1, runningMs: expect.any(Number) });
    await scheduler.pause(running);
    await scene.explained(running, 'running', saying(/will be paused/));
    for (const unknown of [randomUUID(), "'; --", '']) await scene.explained(unknown, 'not_found');
    await expect(scheduler.explain(7 as never)).rejects.toMatchObject({ code: 'INVALID_JOB_ID' });

    await (await scene.worker({ work }, { nodeId: 'deployed-away' })).app.close();
    await until(
      async () => (await scene.sql('select from ratchet.node where vitals is not null')).length > 0,
    );
    expect(await scene.findings()).toEqual([]);
  });

  it('show the error of a retrying or failed job on one line and without its password', async () => {
    await scene.worker({
      boom: () => Promise.reject(new Error('\u001b[2Jno postgres://a:hunter2@db\nmore')),
    });
    const id = await scene.enqueue('boom', { maxRetries: 1, backoff: { type: 'fixed', delay: '1h' } });
    const { sentence } = await scene.explained(id, 'backoff', {
      failures: 1,
      ...saying(/\\u001b\[2Jno postgres/),
    });
    expect(sentence).not.toMatch(/hunter2|more/);
    await scene.scheduler.reschedule(id, { delay: 0 });
    await scene.explained(id, 'failed', { executions: 2, fix: expect.stringContaining(`redrive ${id}`) });
    await scene.found('jobs_failed', { data: { count: 1, names: ['boom'] } });
  });

  it('name the last node that had a missing handler, even after other nodes have started and stopped', async () => {
    await scene.found('no_node', { severity: 'warning' });
    await (await scene.worker({ invoice: work }, { nodeId: 'old' })).app.close();
    const id = await scene.enqueue('invoice');
    await scene.explained(id, 'no_node', { lastNode: 'old', lastSeenAt: expect.any(Date) });
    await scene.found('no_node', { severity: 'critical' });

    await scene.sql(`update ratchet.departure set seen_at = now() - interval '9 days'`);
    await (await scene.worker({ work }, { nodeId: 'between' })).app.close();
    await scene.sql(`update ratchet.departure set seen_at = seen_at - interval '1 day'`);
    const { app } = await scene.worker({ work });
    await scene.explained(
      id,
      'no_handler',
      saying(/"invoice"\. The last node with this handler was "old", last seen 10 days ago/),
    );
    await scene.found('no_handler', {
      fix: expect.stringMatching(/^Check that .* "providers"/),
      severity: 'critical',
      data: { lastNode: 'old', count: 1, exampleId: id },
    });
    await scene.explained(await scene.enqueue('wrok'), 'no_handler', saying(/Did you mean "work"/));
    await scene.explained(await scene.enqueue('invoice', { delay: '1h' }), 'not_due', {
      obstacle: 'no_handler',
    });
    await app.close();
    expect(await scene.sql('select node_id from ratchet.departure order by 1')).toEqual([
      { node_id: 'old' },
      { node_id: 'w1' },
    ]);
  });

  it('report a disabled priority, a newer version, an unserved lane and a paused lane', async () => {
    const low = await scene.enqueue('work', { lane: 'picky', priority: 'low' });
    await scene.worker({ work }, { lanes: { picky: { buckets: { low: 0 } }, mail: {} } });
    await scene.explained(low, 'priority_disabled', { priority: 'low', nodes: ['w1'] });
    await scene.explained(await scene.enqueue('work', { version: 2 }), 'version_too_new', {
      newestVersion: 1,
    });
    const lost = await scene.enqueue('work', { lane: 'mial' });
    await scene.explained(lost, 'lane_unserved', saying(/Did you mean "mail"/));
    await scene.buckets.pauseLane('mail');
    await scene.explained(await scene.enqueue('work', { lane: 'mail' }), 'lane_paused', {
      fix: 'To resume the lane, run `npx nestjs-ratchet resume lane mail`.',
    });
    expect((await scene.findings()).map(({ severity, code }) => `${severity} ${code}`)).toEqual([
      'critical version_too_new',
      'critical lane_unserved',
      'critical priority_disabled',
      'info lane_paused',
    ]);
    await scene.worker({ other: work }, { nodeId: 'w2', lanes: { mial: {} } });
    await scene.explained(lost, 'lane_unserved', saying(/only by node "w2", which cannot run job "work"/));
  });

  it('report drained and stopping nodes, and suggest a command that is safe to paste into a shell', async () => {
    const nodeId = `it's $(echo x) Ł`;
    const { app } = await scene.worker({ work }, { nodeId });
    await scene.buckets.drainNode(nodeId);
    await scene.found('node_drained', { severity: 'info' });
    const id = await scene.enqueue('work');
    const { fix } = await scene.explained(id, 'node_drained', { nodes: [nodeId] });
    const word = /resume node (.*)`/.exec(fix!)![1]!;
    expect(execFileSync('sh', ['-c', `printf %s ${word}`], { encoding: 'utf8' })).toBe(nodeId);
    await scene.found('node_drained', { severity: 'critical' });
    app.get(RatchetRuntime).beginDrain();
    await scene.explained(id, 'node_drained', saying(/shutting down/));
  });

  it.each([
    ['the node', { concurrency: 2 }],
    ['a lane', { lanes: { default: { concurrency: 2 } } }],
    ['the node that are not reserved', { concurrency: 3, lanes: { mail: { reserved: 1 } } }],
  ])('report that the slots of %s are full', async (_, options) => {
    const { clock } = await scene.worker({ hang, work }, options);
    for (const name of ['hang', 'hang', 'work']) await scene.enqueue(name);
    await scene.hanging(2);
    const id = await scene.enqueue('work');
    await scene.enqueue('work', { priority: 'high' });
    await scene.enqueue('work');
    await scene.explained(id, 'slots_full', { nodes: ['w1'], hung: 0, ahead: 2 });
    await scene.sql(`update ratchet.job set scheduled_at = scheduled_at - interval '10s' where id = '${id}'`);
    expect(await scene.findings()).toMatchObject([
      { code: 'backlog_old', severity: 'info', ...saying(/all slots/) },
    ]);
    clock.leapMs = 300_000;
    await scene.found('lane_blocked', { severity: 'critical', data: { node: 'w1', handlers: ['hang'] } });
    scene.store.travel(1_000_000);
    await scene.found('backlog_old', { severity: 'warning', data: { lane: 'default' } });
  });

  it('count a running chunk as one slot, and a gathering chunk as none', async () => {
    const Save = defineJob<Row>('save');
    const { provider } = chunkHandler(Save, { size: 3, wait: '1h', key: ({ tenant }) => tenant }, hang);
    const poll = { burst: 20, min: '1h', max: '1h', deepIdle: '1h' } as const;
    await scene.worker({ work }, { concurrency: 2, poll }, { providers: [provider] });
    const save = (count: number, tenant: string) =>
      scene.scheduler.enqueueMany(
        Save,
        rows(count, () => tenant),
      );
    await save(3, 'a');
    await save(2, 'b');
    await until(async () => (await scene.scheduler.count({ status: 'running' })) === 5);
    // The node is not told that this job has become due. If the node claims the job anyway, that job uses the last slot,
    // so the test tries again after the job has ended.
    await until(async () => {
      const id = await scene.enqueue('work', { delay: '1h' });
      await scene.sql('update ratchet.job set scheduled_at = now() where id = $1', [id]);
      const { reason } = await scene.scheduler.explain(id);
      const isUnclaimed = (await scene.scheduler.get(id))?.status === 'pending';
      if (isUnclaimed) expect(reason).toBe('queued');
      else await scene.explained(id, 'succeeded');
      return isUnclaimed;
    });
    await save(1, 'b');
    await scene.hanging(2);
    await scene.explained(await scene.enqueue('work'), 'slots_full');
  });

  it('report slots held by handlers that ignore a timeout or cancel, as the health check does', async () => {
    const { app, clock } = await scene.worker({ hang, work }, { concurrency: 2 });
    const degraded = (): string[] => degradations(app.get(RatchetMonitor).snapshot());
    await scene.enqueue('hang', { timeout: 20, maxRetries: 0 });
    const canceled = await scene.enqueue('hang');
    await scene.hanging(2);
    await scene.scheduler.cancel(canceled);
    const id = await scene.enqueue('work');
    await scene.explained(id, 'slots_full', { hung: 2 });
    await until(async () => (await scene.scheduler.count({ status: 'running' })) === 0);
    clock.leapMs = 5_000;
    await scene.found('hung_jobs', {
      severity: 'critical',
      data: { node: 'w1', count: 2, handlers: ['hang'] },
    });
    expect(degraded()).toEqual([expect.stringMatching(/^Hung handlers hold 2 of 2 slots in lane "default"/)]);
    scene.release();
    await scene.explained(id, 'succeeded');
    expect(degraded()).toEqual([]);
  });

  it('explain reports the running time of a prefetched job, whose row has no start time', async () => {
    let id: string | undefined;
    let buffered = 0;
    const { app, clock, scheduler } = await scene.worker(
      {
        work: (_, context) => {
          const waited = buffered;
          buffered = app.get(RatchetMonitor).snapshot().buckets[0]!.buffered;
          // The first one that comes out of the buffer hangs.
          if (id !== undefined || buffered === 0 || buffered !== waited - 1) return undefined;
          id = context.jobId;
          return hang();
        },
      },
      { concurrency: 1 },
    );
    await until(async () => {
      await Promise.all(Array.from({ length: 100 }, () => scheduler.enqueueNamed('work', {})));
      return id !== undefined;
    });
    expect(await scheduler.get(id!)).toMatchObject({ status: 'running', begunAt: undefined });
    clock.leapMs = 600_000;
    await scene.explained(id!, 'running', { execution: 1, ...saying(/running on node "w1" for 10 minutes/) });
  });

  it('explain distinguishes a job that waits for a claim from a job whose row is locked', async () => {
    await scene.worker({ work });
    const id = await scene.enqueue('work', { delay: '10m' });
    scene.store.travel(660_000);
    await scene.explained(id, 'queued', { nodes: ['w1'], ahead: 0 });
    const client = await scene.apps.database.connect();
    await client.query('begin');
    const { rows } = await client.query('select pg_backend_pid() as pid from ratchet.job for update');
    await scene.explained(id, 'row_locked', { holder: rows[0] });
  });

  it('explain ignores handler versions that an earlier process with the same node id reported', async () => {
    await scene.worker({ work });
    const id = await scene.enqueue('work', { version: 2 });
    await scene.explained(id, 'version_too_new');
    const successor = { id: 'w1', host: 'test', pid: 1, version: '0', process: 'another' };
    const node = await scene.store.registerNode({ ...successor, lanes: ['default'], handlers: ['work'] });
    await scene.store.openBucket(node, 'default');
    await scene.explained(id, 'queued');
  });
});
