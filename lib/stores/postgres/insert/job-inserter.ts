/**
 * Decides which statements an enqueue needs, and sends them in order. `JobRecords.insert` calls `JobInserter`. A call
 * inserts either all of its jobs or none. The SQL function `insert_job` decides about the keys.
 */
import { STEPS_MARK } from '../../../jobs/definition/steps.js';
import { jsonText } from '../../../jobs/values/json-writer.js';
import { allOrNothing, type Inserted, type NewJob } from '../../../store/jobs/new-job.js';
import type { CopiedSteps } from '../../../store/steps/step-store.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { isKeyLocked, isLockTimeout, KeyLockedError } from '../../../store/faults/store-fault.js';
import { splitBySize } from '../../../support/collections/split-by-size.js';
import { realTime } from '../../../support/timing/clock.js';
import { withCommitGuard } from '../callers-transaction.js';
import { selectNodesThatDisable } from '../cluster/lanes.js';
import type { PostgresSession } from '../session.js';
import { KEY_LOCK_TIMEOUT, type MakeStatement, type Row } from '../sql/statements.js';
import { copySteps } from '../steps/copied-steps.js';
import { ClockOrigin } from './clock-origin.js';
import { insertKeyed, insertOne, MAX_KEY_WAIT_MS } from './insert-one.js';
import {
  insertJobs,
  insertRows,
  insertRuns,
  isLarge,
  parentParameters,
  selectParentClaimsHeld,
  selectRefused,
  SENT_AT,
} from './insert-jobs.js';
import { withReceiptFence } from '../sql/receipt-fence.js';

/** The maximum number of jobs in one insert statement. */
const CHUNK_JOBS = 2_000;
/** The maximum total size of the payloads in one insert statement. */
const CHUNK_BYTES = 8_000_000;

const setLockTimeout: MakeStatement = () => ({ text: `set local lock_timeout = '${KEY_LOCK_TIMEOUT}'` });
/** Takes the table locks that an insert with keys needs. */
const lockTables: MakeStatement = (schema) => ({
  text: `lock table ${schema}.job, ${schema}.idempotency_key in row exclusive mode`,
});
const insertPayloads: MakeStatement = (schema) => ({
  text: `insert into ${schema}.job_payload (job_id, payload) select (e ->> 0)::uuid, e -> 1 from jsonb_array_elements($1::jsonb) e`,
});

/**
 * Inserts new jobs into the live table. A single job and jobs with keys go to SQL functions (insert-one.ts), and other
 * jobs to a plain insert. A rejected job is reported in the reply, because an SQL error would abort the caller's
 * transaction.
 */
export class JobInserter {
  readonly #origin: ClockOrigin;

  constructor(private readonly session: PostgresSession) {
    this.#origin = new ClockOrigin(session);
  }

  async insert(jobs: readonly NewJob[], transaction?: StoreTransaction): Promise<readonly Inserted[]> {
    const waitedMs = transaction ? undefined : jobs[0]?.keyWaitedMs;
    try {
      return await this.#insert(jobs, transaction);
    } catch (error) {
      if (waitedMs === undefined || !isLockTimeout(error) || isKeyLocked(error)) throw error;
      // A locked table gives the same error, but is an outage for the spool. So the call first waits for the tables.
      if (waitedMs === 0)
        await this.session.transaction(async (inside) => {
          await this.session.app(setLockTimeout, [], inside);
          await this.session.app(lockTables, [], inside);
        });
      throw new KeyLockedError(MAX_KEY_WAIT_MS, error);
    }
  }

  async #insert(jobs: readonly NewJob[], transaction?: StoreTransaction): Promise<readonly Inserted[]> {
    const [first] = jobs;
    if (!first) return [];
    if (first.fork) return this.#fork(first, first.fork, transaction);
    if (jobs.length === 1 && !first.batch && !first.isBuffered) {
      const inserted = await insertOne(this.session, first, transaction);
      return this.#asOneCall(jobs, [inserted], transaction);
    }
    if (jobs.some(isKeyed)) return this.#asOneCall(jobs, await this.#keyed(jobs, transaction), transaction);
    if (first.isBuffered) await this.#origin.refresh();
    return this.#plain(jobs, transaction);
  }

  /** The job is inserted first, because a refused job must leave nothing in the caller's transaction. */
  #fork(job: NewJob, steps: CopiedSteps, transaction?: StoreTransaction): Promise<readonly Inserted[]> {
    return this.#within(transaction, async (inside) => {
      const { fork: _, ...plain } = job;
      const marked = [{ ...plain, version: job.version + STEPS_MARK }];
      if (!transaction && isKeyed(job)) await this.session.app(setLockTimeout, [], inside);
      const inserted = await (isKeyed(job) ? this.#insert(marked, inside) : this.#plain(marked, inside));
      if (inserted[0]?.outcome === 'created') await copySteps(this.session, job.id, steps, inside);
      return inserted;
    });
  }

  /** One statement must see all keys of a call. Large payloads that do not fit into that statement follow in chunks. */
  async #keyed(jobs: readonly NewJob[], transaction?: StoreTransaction): Promise<Inserted[]> {
    const { session } = this;
    // A merge needs the payload at once.
    const apart = new Set(jobs.filter((job) => isLarge(job) && !job.debounce));
    if (chunks([...apart]).length <= 1) return insertKeyed(session, jobs, transaction);
    return this.#within(transaction, async (inside) => {
      if (!transaction) await session.app(setLockTimeout, [], inside);
      const results = await insertKeyed(session, jobs, inside, apart);
      if (results.some(({ outcome }) => outcome !== 'created' && outcome !== 'existing')) return results;
      for (const chunk of chunks(
        jobs.filter((job, at) => apart.has(job) && results[at]?.outcome === 'created'),
      ))
        await session.app(
          insertPayloads,
          [`[${chunk.map(({ id, payload }) => `["${id}",${payload}]`).join()}]`],
          inside,
        );
      return results;
    });
  }

  /**
   * Sends one plain insert, and returns the rows of the inserted jobs. Unless `checked` is true, the statement also
   * checks for disabled priorities. If a job has a disabled priority, the rows of the rejected jobs are returned
   * instead.
   *
   * @param positions - The number of positions that the statement reserves in the batch of the jobs, if they have one.
   */
  #send(
    jobs: readonly NewJob[],
    transaction: StoreTransaction | undefined,
    { fenced = false, checked = false, positions = 0 },
  ): Promise<Row[]> {
    const large = jobs.some(isLarge);
    const limited = jobs.some(({ limits, limitKey }) => limits !== undefined || limitKey !== undefined);
    const runs = jobs.length > 1 && !large && !limited && !jobs.some(isKeyed);
    const traces = runs && jobs.some(({ trace }) => trace !== jobs[0]?.trace);
    const isDated = jobs.some(({ calledAtMs }) => calledAtMs !== undefined);
    const batch = positions > 0 ? jobs[0]?.batch : undefined;
    const variant = {
      batch: batch !== undefined,
      runs,
      traces,
      limited,
      fenced,
      large,
      dated: isDated ? (transaction ? 'inside' : 'alone') : undefined,
      checked,
    } as const;
    const statement = {
      plain: insertJobs({ ...variant, marked: false }),
      marked: insertJobs({ ...variant, marked: true }),
    };
    const parameters: unknown[] = [this.session.offsetMs, runs ? insertRuns(jobs, traces) : insertRows(jobs)];
    if (fenced) parameters.push(...parentParameters(jobs));
    if (isDated) {
      // Inside a transaction there is no wait for a connection, so the current time is the send time. `SENT_AT` could
      // not be used anyway: it only works with `pg`, and the transaction may use another client.
      const sentAt = transaction ? realTime.monotonicMs() : SENT_AT;
      parameters.push(sentAt, jobs[0]?.isBuffered ? this.#origin.originFor(jobs) : null);
    }
    if (batch) parameters.push(batch.id, batch.index, positions);
    if (jobs.some(({ mayBeSpooled }) => mayBeSpooled))
      return this.session.app(...withReceiptFence(jobs, statement.plain, parameters), transaction);
    return this.session.write(statement, parameters, transaction);
  }

  /**
   * Inserts any number of jobs in chunks, without checking keys, parents or priorities. The caller must have done those
   * checks, and must pass a transaction if there can be more than one chunk.
   */
  async sendPlain(jobs: readonly NewJob[], transaction: StoreTransaction | undefined): Promise<void> {
    for (const chunk of chunks(jobs)) await this.#send(chunk, transaction, { checked: true });
  }

  async #plain(jobs: readonly NewJob[], transaction?: StoreTransaction): Promise<readonly Inserted[]> {
    const parents = parentParameters(jobs);
    const fenced = parents[0].length > 0;
    const [first = [], ...later] = chunks(jobs);
    const positions = jobs.length;
    const allCreated = jobs.map(({ id }): Inserted => ({ outcome: 'created', id }));
    const allFenced = () => jobs.map((): Inserted => ({ outcome: 'fenced' }));
    if (later.length === 0) {
      const rows = await this.#send(jobs, transaction, { fenced, positions });
      if (rows.some(({ refused }) => refused === 'true')) return this.#refusalOf(jobs, rows, transaction);
      return rows.length > 0 ? allCreated : allFenced();
    }
    // This enqueue takes several statements. The parents' claims and the priorities are checked once, before the
    // first insert.
    return this.#within(transaction, async (inside) => {
      if (
        fenced &&
        (await this.session.app(selectParentClaimsHeld, parents, inside))[0]?.['stand'] !== 'true'
      )
        return allFenced();
      const asked = new Map(jobs.map((job) => [streamOf(job), job]));
      const streams = [...asked.values()].map(({ id, lane, priority }) => ({ id, lane, priority }));
      const refused = await this.session.app(selectRefused, [jsonText(streams)], inside);
      if (refused.length > 0) return this.#refusalOf(jobs, refused, inside);
      if ((await this.#send(first, inside, { checked: true, positions })).length === 0) return allFenced();
      await this.sendPlain(later.flat(), inside);
      return allCreated;
    });
  }

  /** @param rows - Name at least one job for each disabled lane and priority. */
  #refusalOf(
    jobs: readonly NewJob[],
    rows: readonly Row[],
    transaction: StoreTransaction | undefined,
  ): Promise<readonly Inserted[]> {
    const refused = new Set(rows.map(({ id }) => id));
    const switchedOff = new Set(jobs.filter(({ id }) => refused.has(id)).map(streamOf));
    const results = jobs.map((job): Inserted =>
      switchedOff.has(streamOf(job)) ? { outcome: 'disabled', nodes: [] } : { outcome: 'left_out' },
    );
    return this.#asOneCall(jobs, results, transaction);
  }

  /** Takes the result that each job has by itself, applies the all-or-nothing rule, and names the nodes of a disabled priority. */
  async #asOneCall(
    jobs: readonly NewJob[],
    results: readonly Inserted[],
    transaction: StoreTransaction | undefined,
  ): Promise<readonly Inserted[]> {
    if (results.some(({ outcome }) => outcome === 'fenced')) return jobs.map(() => ({ outcome: 'fenced' }));
    if (!results.some(({ outcome }) => outcome === 'disabled')) return allOrNothing(results);
    const nodes = new Map<string, readonly string[]>();
    const answers: Inserted[] = [];
    for (const [index, job] of jobs.entries()) {
      if (results[index]?.outcome !== 'disabled') {
        answers.push({ outcome: 'left_out' });
        continue;
      }
      const known = nodes.get(streamOf(job)) ?? (await this.#nodesThatDisable(job, transaction));
      nodes.set(streamOf(job), known);
      answers.push({ outcome: 'disabled', nodes: known });
    }
    return answers;
  }

  async #nodesThatDisable(
    { lane, priority }: NewJob,
    transaction: StoreTransaction | undefined,
  ): Promise<readonly string[]> {
    const [row] = await this.session.app(selectNodesThatDisable, [lane, priority], transaction);
    return JSON.parse(row?.['nodes'] as string) as string[];
  }

  #within<T>(
    transaction: StoreTransaction | undefined,
    work: (inside: StoreTransaction) => Promise<T>,
  ): Promise<T> {
    return transaction
      ? withCommitGuard(this.session, transaction, () => work(transaction))
      : this.session.transaction(work);
  }
}

function streamOf({ priority, lane }: NewJob): string {
  return `${priority} ${lane}`;
}

function isKeyed(job: NewJob): boolean {
  return (job.businessKey ?? job.idempotencyKey ?? job.debounce ?? job.followsTenant) !== undefined;
}

function chunks(jobs: readonly NewJob[]): NewJob[][] {
  return splitBySize(jobs, ({ payload }) => payload.length, CHUNK_BYTES, CHUNK_JOBS);
}
