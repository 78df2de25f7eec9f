/**
 * Copies the history of a MongoDB store into PostgreSQL, where the checkers of `test/chaos` judge it. The tables have the
 * names and columns that those checkers read. `ClusterReplay` adds what triggers record on PostgreSQL.
 */
import { executionOf } from '../../../lib/store/rules/job-state.js';
import { type Database } from '../../../lib/stores/mongodb/database.js';
import {
  type ClosedExecution,
  type ExecutionDocument,
  type JobDocument,
} from '../../../lib/stores/mongodb/documents.js';
import { readRecords } from '../../../lib/stores/mongodb/steps/step-log.js';
import { createSideTables } from '../../chaos/history-checker.js';
import { type TestDatabase } from '../../support/database.js';
import { ClusterReplay } from './cluster-replay.js';

const TABLES = `
  create schema ratchet;
  create table ratchet.jobs (id uuid primary key, name text, status text, payload jsonb, result jsonb, error text,
                             claim_seq bigint, executions int, failures int, crashes int);
  create table ratchet.executions (job_id uuid, claim_seq bigint, number int, node text, outcome text, error text,
                                   began_at timestamptz, ended_at timestamptz, late_at timestamptz);
  create table ratchet.step (job_id uuid, name text, kind text, state text, value jsonb, began_at timestamptz, ended_at timestamptz);
  create index on ratchet.executions (job_id, claim_seq);
  create index on ratchet.step (job_id);
  create table ratchet.job_payload (job_id uuid, payload jsonb);
  create view ratchet.job_history as select *, status as outcome from ratchet.jobs where status in ('succeeded', 'canceled');
  create view ratchet.dead_letter as
    select *, (select e.outcome from ratchet.executions e where e.job_id = j.id order by e.claim_seq desc limit 1) as outcome
      from ratchet.jobs j where status = 'failed'`;

export class HistoryCopy {
  #updating: Promise<void> = Promise.resolve();

  private constructor(
    private readonly store: Database,
    private readonly checkers: TestDatabase,
    private readonly replay: ClusterReplay,
  ) {}

  static async start(store: Database, checkers: TestDatabase): Promise<HistoryCopy> {
    // The handlers write to the side tables, and must not wait for the disk.
    await checkers.query(`alter database ${checkers.name} set synchronous_commit = off`);
    await checkers.query(TABLES);
    await createSideTables(checkers);
    return new HistoryCopy(store, checkers, await ClusterReplay.start(store, checkers));
  }

  get lateClaims(): number {
    return this.replay.lateClaims.size;
  }

  update(): Promise<void> {
    const copy = (): Promise<void> => this.#copy();
    return (this.#updating = this.#updating.then(copy, copy));
  }

  async #copy(): Promise<void> {
    const { store } = this;
    const jobs = await store.jobs.find().toArray();
    const moved = await store.collection<ExecutionDocument>('execution').find().toArray();
    await this.replay.catchUp();
    const executions = jobs.flatMap((job) =>
      executionsOf(job, moved).map((execution) => this.#rowOf(job._id, execution)),
    );
    const steps = await Promise.all(jobs.map((job) => stepRowsOf(store, job)));
    await this.#replace('ratchet.jobs', jobs.map(jobRowOf));
    await this.#replace('ratchet.executions', executions);
    await this.#replace('ratchet.step', steps.flat());
    const effects = await store.db.collection('app.effect').find().toArray();
    if (effects.length > 0) await this.#replace('side_effect', effects, 'job, step, nonce');
  }

  /**
   * A claim that lands after a takeover may cost its jobs one crash, and the store no longer knows the node of such a
   * claim. The row gets the node from the oplog, so the checker still demands that this node was dead. The row has no
   * start, because `ClusterReplay` demands that the handler was never called.
   */
  #rowOf(jobId: string, execution: ClosedExecution): object {
    const { claimSeq, number, node, outcome, error, beganAt, endedAt, late } = execution;
    const lateClaim = endedAt && this.replay.lateClaims.get(`${jobId} ${claimSeq}`);
    return {
      ...{ job_id: jobId, claim_seq: claimSeq, number, outcome, error },
      ...(lateClaim ? { node: lateClaim.node } : { node, began_at: beganAt }),
      ...{ ended_at: endedAt, late_at: late?.at },
    };
  }

  async #replace(table: string, rows: readonly object[], columns = '*'): Promise<void> {
    await this.checkers.query(`truncate ${table}`);
    await this.checkers.query(
      `insert into ${table} select ${columns} from json_populate_recordset(null::${table}, $1)`,
      [JSON.stringify(rows)],
    );
  }
}

function jobRowOf(job: JobDocument): object {
  const { _id: id, name, status, error, claimSeq, executions, failures, crashes } = job;
  const values = { payload: parse(job.payload), result: parse(job.result) };
  return { id, name, status, error, claim_seq: claimSeq, executions, failures, crashes, ...values };
}

/** The store's own reader would merge two records of one claim, which the checker must see. */
function executionsOf(job: JobDocument, moved: readonly ExecutionDocument[]): ClosedExecution[] {
  const { _id, closed = [], status, begunAt, endedAt } = job;
  // An execution is copied to the collection before it leaves the job.
  const older = moved.filter(
    ({ jobId, claimSeq }) => jobId === _id && !closed.some((one) => one.claimSeq === claimSeq),
  );
  const hasCurrent = status === 'succeeded' || (status === 'running' && begunAt !== undefined);
  return [...older, ...closed, ...(hasCurrent ? [executionOf(job, status, endedAt)] : [])];
}

async function stepRowsOf(store: Database, job: JobDocument): Promise<object[]> {
  return (await readRecords(store, job)).map(({ name, kind, state, value, beganAt, finishedAt }) => ({
    ...{ job_id: job._id, name, kind, state },
    ...{ value: parse(value), began_at: beganAt, ended_at: finishedAt },
  }));
}

function parse(text: string | undefined): unknown {
  return text === undefined ? undefined : JSON.parse(text);
}
