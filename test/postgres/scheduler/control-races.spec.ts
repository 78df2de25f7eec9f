import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { uuidv7 } from 'uuidv7';
import { defineJob } from '../../../lib/jobs/definition/define-job.js';
import { type JobScheduler } from '../../../lib/client/job-scheduler.js';
import { createRatchetDatabase, type RatchetDatabase } from '../intake/ratchet-database.js';

const Note = defineJob('note');

/** What a node's own statement does to the row, held open before its commit. */
const CLAIM = `update ratchet.job set status = 1, claim_seq = claim_seq + 1, bucket = '${uuidv7()}' where id = $1`;
const RETRY = `update ratchet.job set status = case when pause_requested then 2 else 0 end, bucket = null where id = $1`;
const END = `with gone as (delete from ratchet.job where id = $1 returning *)
  insert into ratchet.job_history (id, name, version, lane, priority, outcome, scheduled_at, created_at, payload, claim_seq,
         ended_at, executions, failures, crashes, tags)
  select id, name, version, lane, priority, 'succeeded', scheduled_at, created_at, payload, claim_seq,
         now(), executions, failures, crashes, tags from gone`;

const BURY = `with gone as (delete from ratchet.job where id = $1 returning *)
  insert into ratchet.dead_letter (id, name, version, lane, priority, outcome, scheduled_at, created_at, payload, claim_seq,
         ended_at, executions, failures, crashes, tags)
  select id, name, version, lane, priority, 'failed', scheduled_at, created_at, payload, claim_seq,
         now(), executions, failures, crashes, tags from gone`;

describe('an action that races with another transaction', () => {
  let app: RatchetDatabase;
  beforeAll(async () => {
    app = await createRatchetDatabase();
    await app.store.ensurePartitions(1);
  });
  afterAll(() => app.close());

  /** The other one has the row first, and commits while the action waits for it. */
  async function after<T>(
    id: string,
    change: string,
    act: (scheduler: JobScheduler) => Promise<T>,
  ): Promise<T> {
    const other = await app.database.connect();
    await other.query('begin');
    await other.query(change, [id]);
    const acting = act(app.scheduler);
    await app.database.somebodyWaits();
    await other.query('commit');
    return acting;
  }

  it('pause after a claim sets pauseRequested on the running job', async () => {
    const { id } = await app.scheduler.enqueue(Note);
    await expect(after(id, CLAIM, (scheduler) => scheduler.pause(id))).resolves.toBe(true);
    expect(await app.scheduler.get(id)).toMatchObject({ status: 'running', pauseRequested: true });
  });

  it('pause after a retry pauses the job', async () => {
    const { id } = await app.scheduler.enqueue(Note);
    await app.database.query(CLAIM, [id]);
    await expect(after(id, RETRY, (scheduler) => scheduler.pause(id))).resolves.toBe(true);
    expect(await app.scheduler.get(id)).toMatchObject({ status: 'paused' });
  });

  it.each(['pause', 'resume', 'cancel'] as const)(
    '%s returns false when the job has just ended',
    async (action) => {
      const { id } = await app.scheduler.enqueue(Note);
      await app.scheduler.pause(action === 'resume' ? id : uuidv7());
      await expect(after(id, END, (scheduler) => scheduler[action](id))).resolves.toBe(false);
      expect(await app.scheduler.get(id)).toMatchObject({ status: 'succeeded' });
    },
  );

  it.each(['cancel', 'redrive'] as const)(
    '%s of a locked row throws a retryable JOB_ROW_HELD that names the locking session',
    async (action) => {
      const { id } = await app.scheduler.enqueue(Note);
      if (action === 'redrive') await app.database.query(BURY, [id]);
      const table = action === 'redrive' ? 'dead_letter' : 'job';
      const other = await app.database.connect();
      const { rows } = await other.query<{ pid: number }>('select pg_backend_pid() as pid');
      await other.query(`begin; select 1 from ratchet.${table} where id = '${id}' for update`);
      const pid = rows[0]!.pid;
      const locked = action === 'redrive' ? 'the row or the business key' : 'the row';
      await expect(app.scheduler[action](id)).rejects.toMatchObject({
        code: 'JOB_ROW_HELD',
        retryable: true,
        action,
        id,
        holder: {
          pid,
          application: 'ratchet-test',
          state: 'idle in transaction',
          openForMs: expect.any(Number),
        },
        message: expect.stringMatching(
          `Another transaction has locked ${locked} of job ${id} \\(session ${String(pid)} of "ratchet-test", idle in transaction, open for \\d+ s\\)\\. ` +
            'Nothing was changed\\. Try again when that transaction has ended',
        ),
        cause: expect.objectContaining({ code: 'STORE_FAULT', sourceCode: '55P03' }),
      });
      await other.query('rollback');
      await app.scheduler[action](id);
      expect(await app.scheduler.get(id)).toMatchObject({
        status: action === 'redrive' ? 'pending' : 'canceled',
      });
    },
  );

  it('reschedule returns false when the job has just been claimed', async () => {
    const { id } = await app.scheduler.enqueue(Note);
    const acting = after(id, CLAIM, (scheduler) => scheduler.reschedule(id, { delay: '1h' }));
    await expect(acting).resolves.toBe(false);
    expect(await app.scheduler.get(id)).toMatchObject({ status: 'running' });
  });

  it('resume resumes a job whose pause request has just taken effect', async () => {
    const { id } = await app.scheduler.enqueue(Note);
    await app.database.query(CLAIM, [id]);
    await app.scheduler.pause(id);
    const retry = RETRY.replace('bucket = null', 'bucket = null, pause_requested = false');
    await expect(after(id, retry, (scheduler) => scheduler.resume(id))).resolves.toBe(true);
    expect(await app.scheduler.get(id)).toMatchObject({ status: 'pending', pauseRequested: false });
  });

  it('a bulk cancel waits for a job that is being claimed, and signals its node', async () => {
    const { id } = await app.scheduler.enqueue(Note, undefined, { tags: ['raced'] });
    await app.scheduler.enqueue(Note, undefined, { tags: ['raced'] });
    const signals: unknown[] = [];
    const off = app.messages.onSignal((signal) => signals.push(signal));
    const acting = after(id, CLAIM, (scheduler) => scheduler.cancel({ tag: 'raced' }));
    await expect(acting).resolves.toEqual({ matched: 2, changed: 2, aborted: false });
    off();
    expect(signals).toContainEqual({ kind: 'cancel', jobId: id, claimSeq: '1', source: 'test' });
  });

  it('only one of two concurrent redrives changes the job', async () => {
    const { id } = await app.scheduler.enqueue(Note);
    await app.database.query(
      `with gone as (delete from ratchet.job where id = $1 returning *)
       insert into ratchet.dead_letter (id, name, version, lane, priority, scheduled_at, created_at, payload, claim_seq,
              ended_at, executions, failures, crashes, tags, outcome, error)
       select id, name, version, lane, priority, scheduled_at, created_at, payload, claim_seq, now(), 1, 1, 0, tags,
              'failed', 'down' from gone`,
      [id],
    );
    const both = await Promise.all([
      app.scheduler.redrive({ id }),
      app.scheduler.redrive({ id, status: 'failed' }),
    ]);
    expect(both.map(({ changed }) => changed).sort()).toEqual([0, 1]);
    await expect(app.scheduler.redrive(id)).rejects.toMatchObject({ code: 'JOB_NOT_FAILED' });
  });
});
