/**
 * Decides which statements an enqueue needs, and sends them in order. `JobRecords.insert` calls `JobInserter`,
 * which uses `KeyedGroup` for several jobs with keys. A call inserts either all of its jobs or none.
 */
import { showValue } from '../../../errors/wording.js';
import { tenantInText } from '../../../jobs/job-extras.js';
import { bareKey } from '../../../jobs/job-rules.js';
import { areOtherTenants } from '../../../jobs/tenants.js';
import { allOrNothing, type Inserted, type NewJob, repeatKeyOf } from '../../../store/jobs/new-job.js';
import {
  findOwner,
  idsForStatus,
  type KeyOwner,
  repeatOf,
  twinKeyOf,
  withStatus,
} from '../../../store/rules/keys.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { isKeyLocked, isLockTimeout, KeyLockedError, StoreError } from '../../../store/faults/store-fault.js';
import { splitBySize } from '../../../support/collections/split-by-size.js';
import { realTime } from '../../../support/timing/clock.js';
import { withCommitGuard } from '../callers-transaction.js';
import { selectNodesThatDisable } from '../cluster/lanes.js';
import { statusesOf } from '../query/by-id.js';
import type { PostgresSession } from '../session.js';
import { KEY_LOCK_TIMEOUT, type Row } from '../sql.js';
import { reserveBatchPositions } from '../steps/batches.js';
import { ClockOrigin } from './clock-origin.js';
import { mergeJobs } from './debounce.js';
import {
  insertJobs,
  type InsertKind,
  insertRows,
  insertRuns,
  isLarge,
  isOrdered,
  parentParameters,
  refusableRows,
  type ReplacingJob,
  selectRefused,
  SENT_AT,
} from './insert-jobs.js';
import { created, insertOne, isInsertableAlone } from './insert-one.js';
import {
  alignCreation,
  BRIEF_LOCK_MS,
  claimIdempotencyKeys,
  lockHolders,
  lockTables,
  MAX_KEY_WAIT_MS,
  ownerIn,
  pointKeys,
  selectHolders,
  selectKeyOwners,
  selectParentClaimsHeld,
  setLockTimeout,
  takeTenantKeys,
  undoInsert,
} from './keys.js';
import { withReceiptFence } from './receipt-fence.js';

/**
 * The number of attempts to insert a job whose key is taken. Another attempt is needed when the job that had the key
 * ends between the rejected insert and the lookup of that job.
 */
const KEY_TRIES = 3;

/** A large insert waits 1 ms longer for a lock for each this many jobs, because its rollback would waste more time. */
const JOBS_PER_LOCK_MS = 10;

/** The maximum number of jobs in one insert statement. */
const CHUNK_JOBS = 2_000;
/** The maximum total size of the payloads in one insert statement. */
const CHUNK_BYTES = 8_000_000;

/**
 * Inserts new jobs into the live table. A single job usually needs one statement (insert-one.ts), and so do several
 * jobs without an idempotency key or business key. Several jobs with keys need a transaction. A rejected job is
 * reported in the returned rows, because an SQL error would abort the caller's transaction.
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
          await this.session.app(setLockTimeout, [KEY_LOCK_TIMEOUT], inside);
          await this.session.app(lockTables, [], inside);
        });
      throw new KeyLockedError(MAX_KEY_WAIT_MS, error);
    }
  }

  async #insert(jobs: readonly NewJob[], transaction?: StoreTransaction): Promise<readonly Inserted[]> {
    const [first] = jobs;
    if (!first) return [];
    if (jobs.length === 1 && isInsertableAlone(first)) {
      const inserted = await insertOne(this.session, first, transaction);
      if (inserted) return [inserted];
    }
    if (first.isBuffered) await this.#origin.refresh();
    return jobs.some(isKeyed) ? this.#grouped(jobs, transaction) : this.#plain(jobs, transaction);
  }

  /**
   * Sends one insert statement, and returns the rows of the inserted jobs. Unless `checked` is true, the statement also
   * checks for disabled priorities. If a job has a disabled priority, the rows of the rejected jobs are returned
   * instead.
   */
  send(
    kind: InsertKind,
    jobs: readonly NewJob[],
    transaction: StoreTransaction | undefined,
    fenced: boolean,
    checked = false,
  ): Promise<Row[]> {
    const large = jobs.some(isLarge);
    const limited = jobs.some(({ limits, limitKey }) => limits !== undefined || limitKey !== undefined);
    const runs = kind === 'plain' && jobs.length > 1 && !large && !limited && !jobs.some(isKeyed);
    const traces = runs && jobs.some(({ trace }) => trace !== jobs[0]?.trace);
    const isDated = jobs.some(({ calledAtMs }) => calledAtMs !== undefined);
    const variant = {
      runs,
      traces,
      limited,
      kind,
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
    if (jobs.some(({ mayBeSpooled }) => mayBeSpooled))
      return this.session.app(...withReceiptFence(jobs, statement.plain, parameters), transaction);
    return this.session.write(statement, parameters, transaction);
  }

  /**
   * Inserts any number of jobs in chunks, without checking keys, parents or priorities. The caller must have done those
   * checks, and must pass a transaction if there can be more than one chunk.
   */
  async sendPlain(jobs: readonly NewJob[], transaction: StoreTransaction | undefined): Promise<void> {
    for (const chunk of chunks(jobs)) await this.send('plain', chunk, transaction, false, true);
  }

  /**
   * Checks for disabled priorities before an enqueue that takes several statements. Returns the result for every job if
   * a job is rejected, and `undefined` otherwise.
   */
  async refusal(
    jobs: readonly NewJob[],
    transaction?: StoreTransaction,
  ): Promise<readonly Inserted[] | undefined> {
    // Among jobs without keys, checking one job for each lane and priority is enough.
    const asked = new Map(jobs.map((job) => [isKeyed(job) ? job.id : streamOf(job), job]));
    const parameters = [this.session.offsetMs, refusableRows([...asked.values()])];
    return this.#refusalOf(jobs, await this.session.app(selectRefused, parameters, transaction), transaction);
  }

  async areParentClaimsHeld(jobs: readonly NewJob[], transaction?: StoreTransaction): Promise<boolean> {
    const parents = parentParameters(jobs);
    if (parents[0].length === 0) return true;
    const [row] = await this.session.app(selectParentClaimsHeld, parents, transaction);
    return row?.['stand'] === 'true';
  }

  async #plain(jobs: readonly NewJob[], transaction?: StoreTransaction): Promise<readonly Inserted[]> {
    const fenced = jobs.some((job) => job.parent);
    const batch = jobs[0]?.batch;
    const single = !batch && chunks(jobs).length === 1;
    if (single) {
      const rows = await this.send('plain', jobs, transaction, fenced);
      const refusal = await this.#refusalOf(jobs, rows.filter(isRefused), transaction);
      if (refusal) return refusal;
      const isInserted = rows.length > 0;
      return jobs.map(({ id }) => (isInserted ? { outcome: 'created', id } : { outcome: 'fenced' }));
    }
    // This enqueue takes several statements. The parents' claims and the priorities are checked once, before the
    // first insert.
    return this.#within(transaction, async (inside) => {
      if (!(await this.areParentClaimsHeld(jobs, inside)))
        return jobs.map(() => ({ outcome: 'fenced' }) as const);
      const refusal = await this.refusal(jobs, inside);
      if (refusal) return refusal;
      if (batch && !(await reserveBatchPositions(this.session, jobs, inside)))
        return jobs.map(() => ({ outcome: 'fenced' }) as const);
      await this.sendPlain(jobs, inside);
      return jobs.map(({ id }) => ({ outcome: 'created', id }) as const);
    });
  }

  #grouped(jobs: readonly NewJob[], transaction?: StoreTransaction): Promise<readonly Inserted[]> {
    return this.#within(transaction, async (inside) => {
      const briefMs = Math.min(BRIEF_LOCK_MS + Math.floor(jobs.length / JOBS_PER_LOCK_MS), MAX_KEY_WAIT_MS);
      const timeout = jobs[0]?.keyWaitedMs === undefined ? KEY_LOCK_TIMEOUT : `${briefMs}ms`;
      if (!transaction) await this.session.app(setLockTimeout, [timeout], inside);
      return new KeyedGroup(this, this.session, inside, jobs).insert();
    });
  }

  async #refusalOf(
    jobs: readonly NewJob[],
    rows: readonly Row[],
    transaction: StoreTransaction | undefined,
  ): Promise<readonly Inserted[] | undefined> {
    if (rows.length === 0) return undefined;
    const lacking = new Set(rows.filter((row) => row['lacks_tenant']).map(({ id }) => id));
    if (lacking.size > 0)
      return jobs.map(({ id }) =>
        lacking.has(id)
          ? { outcome: 'held', running: false, tenantFault: 'missing' }
          : { outcome: 'left_out' },
      );
    const refused = new Set(rows.map(({ id }) => id as string));
    const switchedOff = new Set(jobs.filter(({ id }) => refused.has(id)).map(streamOf));
    const nodes = new Map<string, readonly string[]>();
    const answers: Inserted[] = [];
    for (const job of jobs) {
      const { id, lane, priority } = job;
      const stream = streamOf(job);
      if (!(isKeyed(job) ? refused.has(id) : switchedOff.has(stream))) {
        answers.push({ outcome: 'left_out' });
        continue;
      }

      const known = nodes.get(stream) ?? (await this.#nodesThatDisable(lane, priority, transaction));
      nodes.set(stream, known);
      answers.push({ outcome: 'disabled', nodes: known });
    }
    return answers;
  }

  async #nodesThatDisable(
    lane: string,
    priority: number,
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

/**
 * Returns true if the job's `onConflict` option resolves a conflict over its business key, by returning or replacing
 * the live job that has the key. With `replace`, the new job is still rejected if that live job is running.
 */
function acceptsConflict({ onConflict }: NewJob): boolean {
  return onConflict === 'return' || onConflict === 'replace';
}

/**
 * Creates the error for a key that was taken at every insert attempt, but free again at every lookup. Nothing is wrong
 * with the call itself, so the caller can retry.
 */
function contended(kind: 'business' | 'idempotency', key: string | undefined): StoreError {
  return new StoreError(
    'rolled_back',
    `STORE_FAULT: The job was not enqueued, because other jobs kept taking and freeing the ${kind} key ` +
      `${showValue(key && bareKey(key), 200)}. Try again.`,
    undefined,
  );
}

function isRefused(row: Row): boolean {
  return row['refused'] === 'true';
}

function streamOf({ priority, lane }: NewJob): string {
  return `${priority} ${lane}`;
}

function isKeyed(job: NewJob): boolean {
  return job.businessKey !== undefined || job.idempotencyKey !== undefined || job.debounce !== undefined;
}

function chunks(jobs: readonly NewJob[]): NewJob[][] {
  return splitBySize(jobs, ({ payload }) => payload.length, CHUNK_BYTES, CHUNK_JOBS);
}

interface Holder extends KeyOwner {
  readonly running: boolean;
  readonly key: string;
}

function asOwner({ id, name, metadata }: NewJob): KeyOwner {
  return { id, name, tenant: tenantInText(metadata) };
}

/**
 * Inserts the jobs of one enqueue call when they have idempotency, business or `debounce` keys. It runs inside a transaction,
 * and inserts either all jobs or none. Each instance is used for one call only.
 *
 * No savepoint is needed, because of the order of the statements. Inserts that can be rejected come first, and their
 * rows are deleted again if any job is rejected. Replacing a live job (`onConflict: 'replace'`) cannot be reversed. So
 * such jobs are locked early, and are replaced only when no new job can be rejected any more.
 */
class KeyedGroup {
  readonly #results = new Map<string, Inserted>();
  /** The stored owners of the idempotency keys that were taken, by the id of the new job. */
  readonly #owners = new Map<string, KeyOwner>();
  /** The jobs whose business key a new job did not get, by the id of the new job. */
  readonly #conflicts = new Map<string, KeyOwner>();
  readonly #claimedKeys: NewJob[] = [];
  readonly #insertedIds: string[] = [];
  readonly #replaceable: ReplacingJob[] = [];
  /** The jobs that repeat an idempotency key within this call, each paired with the first job that has the key. */
  readonly #repeats: (readonly [job: NewJob, first: NewJob])[] = [];

  /**
   * Set if a job's key was taken at every insert attempt, but the job that had the key was never found. The whole
   * enqueue call then fails with this error.
   */
  #contended: StoreError | undefined;

  constructor(
    private readonly inserter: JobInserter,
    private readonly session: PostgresSession,
    private readonly transaction: StoreTransaction,
    private readonly jobs: readonly NewJob[],
  ) {}

  async insert(): Promise<readonly Inserted[]> {
    if (!(await this.inserter.areParentClaimsHeld(this.jobs, this.transaction))) {
      return this.jobs.map(() => ({ outcome: 'fenced' }));
    }
    const refusal = await this.inserter.refusal(this.jobs, this.transaction);
    if (refusal) return refusal;
    await this.#claimKeys();
    await this.#takeBusinessKeys();
    this.#resolveRepeats();
    if (this.#refused()) await this.#undo();
    else await this.#finish();
    if (this.#contended) throw this.#contended;
    const results = allOrNothing(
      this.jobs.map(({ id }) => this.#results.get(id) ?? { outcome: 'created', id }),
    );
    const statuses = await statusesOf(this.session, idsForStatus(this.jobs, results), this.transaction);
    return results.map((result) => withStatus(result, statuses));
  }

  /**
   * Reserves the idempotency keys and receipts. If several jobs of the call have the same key, the first job gets the key, and the
   * others get that job's id.
   */
  async #claimKeys(): Promise<void> {
    if (this.jobs.some((job) => job.idempotencyKey && tenantInText(job.metadata)))
      return this.#claimTenantKeys();
    const first = new Map<string, NewJob>();
    for (const job of this.jobs) {
      const idempotencyKey = repeatKeyOf(job);
      if (!idempotencyKey) continue;
      const winner = first.get(idempotencyKey.key);
      if (winner) this.#repeats.push([job, winner]);
      else first.set(idempotencyKey.key, { ...job, idempotencyKey });
    }
    let open = [...first.values()];
    for (let attempt = 0; attempt < KEY_TRIES && open.length > 0; attempt += 1) {
      open = await this.#tryKeys(open);
    }
    for (const job of open) this.#contended ??= contended('idempotency', job.idempotencyKey?.key);
    this.#resolveRepeats();
  }

  /** The database also finds the repeats within this call, because a repeat may use the twin of the first job's key. */
  async #claimTenantKeys(): Promise<void> {
    const jobs = new Map<unknown, NewJob>();
    for (const job of this.jobs) {
      const idempotencyKey = repeatKeyOf(job);
      if (idempotencyKey) jobs.set(job.id, { ...job, idempotencyKey, payload: 'null' });
    }
    const parameters = [this.session.offsetMs, insertRows([...jobs.values()])];
    for (const row of await this.session.write(takeTenantKeys, parameters, this.transaction)) {
      const job = jobs.get(row['job']) as NewJob;
      const first = jobs.get(row['id']);
      if (row['is_new'] === 'true') this.#claimedKeys.push(job);
      else this.#results.set(job.id, repeatOf(job, ownerIn(row)));
      if (first && !this.#results.has(first.id) && first !== job) this.#repeats.push([job, first]);
    }
  }

  /**
   * Gives each job that repeats an idempotency key the id of the first job with that key. This runs again at the end,
   * because the first job may itself resolve to an existing job through its business key.
   */
  #resolveRepeats(): void {
    for (const [job, winner] of this.#repeats) {
      const { id, name, tenant = this.#conflicts.get(id)?.tenant } = asOwner(winner);
      const first = this.#results.get(id);
      const owner = this.#owners.get(id) ?? {
        id: first?.outcome === 'existing' ? first.id : id,
        name,
        tenant,
      };
      this.#results.set(job.id, repeatOf(job, owner));
    }
  }

  /**
   * Tries to reserve the idempotency keys, and returns the jobs that need another try. That happens if a key was taken,
   * but had disappeared when its owner was looked up.
   */
  async #tryKeys(jobs: readonly NewJob[]): Promise<NewJob[]> {
    const rows = await this.session.write(
      claimIdempotencyKeys,
      [this.session.offsetMs, insertRows(jobs)],
      this.transaction,
    );
    const ours = new Set(rows.map((row) => row['id']));
    this.#claimedKeys.push(...jobs.filter(({ id }) => ours.has(id)));
    const others = jobs.filter(({ id }) => !ours.has(id));
    if (others.length === 0) return [];
    const keys = others.map((job) => job.idempotencyKey?.key);
    const owners = new Map(
      (await this.session.app(selectKeyOwners, [keys], this.transaction)).map((row) => [
        row['key'],
        ownerIn(row),
      ]),
    );
    return others.filter((job) => {
      const owner = owners.get(job.idempotencyKey?.key);
      if (!owner) return true;
      this.#owners.set(job.id, owner);
      this.#results.set(job.id, repeatOf(job, owner));
      return false;
    });
  }

  /**
   * Inserts the first job for each business key. A later job with the same key conflicts with the first job, or with the
   * job that the first job has resolved to.
   */
  async #takeBusinessKeys(): Promise<void> {
    const first = new Map<string, NewJob & KeyOwner>();
    const duplicates = new Map<NewJob, KeyOwner>();
    for (const job of this.jobs) {
      if (job.businessKey === undefined || this.#results.has(job.id)) continue;
      const owner = asOwner(job);
      const winner = findOwner(owner, job.businessKey, (key) => first.get(key));
      if (winner) duplicates.set(job, winner);
      else first.set(job.businessKey, { ...owner, ...job });
    }
    await this.#insertByBusinessKey([...first.values()]);
    for (const [job, winner] of duplicates)
      this.#recordConflict(job, this.#conflicts.get(winner.id) ?? winner);
  }

  #recordConflict(job: NewJob, holder: KeyOwner & Partial<Holder>): void {
    const { id, running = false } = holder;
    this.#conflicts.set(job.id, holder);
    if (holder.tenant && areOtherTenants(holder.tenant, asOwner(job).tenant))
      this.#results.set(job.id, { outcome: 'held', running: false, tenantFault: 'businessKey' });
    else if (job.onConflict === 'return') this.#results.set(job.id, { outcome: 'existing', id });
    else this.#results.set(job.id, { outcome: 'held', holder: id, running });
  }

  async #insertByBusinessKey(jobs: readonly NewJob[]): Promise<void> {
    let open = [...jobs];
    for (let attempt = 0; attempt < KEY_TRIES && open.length > 0 && !this.#refused(); attempt += 1) {
      open = await this.#tryBusinessKeys(await this.#setReplaceableAside(open));
    }
    if (this.#refused()) return;
    for (const job of open) {
      if (acceptsConflict(job)) this.#contended ??= contended('business', job.businessKey);
      else this.#results.set(job.id, { outcome: 'held', running: false });
    }
  }

  /**
   * For each new job with `onConflict: 'replace'`, locks the live job that has the same business key. The replacement
   * happens later, in `#finish`, or is rejected if the live job is running. Returns the other jobs, which can be
   * inserted now.
   */
  async #setReplaceableAside(jobs: readonly NewJob[]): Promise<NewJob[]> {
    // No index rejects a twin without a tenant, and another tenant's job must not be locked. So a tenant looks first.
    const found = await this.#holders(jobs.filter(({ metadata }) => tenantInText(metadata)));
    for (const [job, holder] of found) {
      if (
        job.onConflict !== 'replace' ||
        holder.running ||
        (holder.tenant && areOtherTenants(holder.tenant, asOwner(job).tenant))
      )
        this.#recordConflict(job, holder);
    }
    const open = jobs.filter(({ id }) => !this.#results.has(id));
    const replacing = open.filter((job) => job.onConflict === 'replace');
    const holders = await this.#holders(
      replacing,
      replacing.map((job) => found.get(job)?.key ?? job.businessKey),
    );
    return open.filter((job) => {
      const holder = holders.get(job);
      if (!holder) return true;
      if (holder.running || (holder.tenant && areOtherTenants(holder.tenant, asOwner(job).tenant)))
        this.#recordConflict(job, holder);
      else this.#replaceable.push({ ...job, heldKey: holder.key });
      return false;
    });
  }

  /**
   * Inserts the jobs whose business key is free, and records the conflicts of the others. Returns the jobs to try
   * again.
   */
  async #tryBusinessKeys(jobs: readonly NewJob[]): Promise<NewJob[]> {
    if (jobs.length === 0) return [];
    const rows = await this.inserter.send('keep', jobs, this.transaction, false, true);
    const ours = new Set(rows.map((row) => row['id'] as string));
    this.#insertedIds.push(...ours);
    const others = jobs.filter(({ id }) => !ours.has(id));
    const holders = await this.#holders(others);
    return others.filter((job) => {
      const holder = holders.get(job);
      if (!holder || job.onConflict === 'replace') return true;
      this.#recordConflict(job, holder);
      return false;
    });
  }

  /** Returns the holder of each job's business key or its twin. With `keysToLock`, only those keys are looked up. */
  async #holders(jobs: readonly NewJob[], keysToLock?: readonly unknown[]): Promise<Map<NewJob, Holder>> {
    const holders = new Map<NewJob, Holder>();
    if (jobs.length === 0) return holders;
    const twinOf = (job: NewJob) => twinKeyOf(job.businessKey, tenantInText(job.metadata));
    const keys = keysToLock ?? jobs.flatMap((job) => [job.businessKey, twinOf(job) ?? []].flat());
    const byKey = new Map<string | undefined, Holder>();
    for (const row of await this.session.app(
      keysToLock ? lockHolders : selectHolders,
      [keys, jobs.find((job) => job.tenantField)?.tenantField ?? null],
      this.transaction,
    )) {
      const key = row['business_key'] as string;
      byKey.set(key, { ...ownerIn(row), key, running: row['running'] === 'true' });
    }
    for (const job of jobs) {
      const owner = asOwner(job);
      const holder = findOwner(owner, job.businessKey, (key) => byKey.get(key));
      const twin = byKey.get(twinOf(job));
      // If both forms of the key are held, replacing one job would not free the key.
      const isHeldTwice = twin !== holder && twin?.name === job.name && twin.tenant === owner.tenant;
      if (holder) holders.set(job, { ...holder, running: holder.running || isHeldTwice });
    }
    return holders;
  }

  /**
   * Replaces the live jobs that were locked for their business keys, and inserts the jobs without a business key. Call
   * this only when no job can be rejected any more.
   */
  async #finish(): Promise<void> {
    if (this.#replaceable.length > 0) {
      const rows = await this.inserter.send('replace', this.#replaceable, this.transaction, false, true);
      for (const row of rows) {
        const id = row['id'] as string;
        this.#results.set(id, created(id, row['replaced'] as string | null, row['limited'] === 'true'));
      }
      // The lock on a twin does not keep another transaction from taking the key itself.
      const lost = this.#replaceable.find(({ id }) => !this.#results.has(id));
      if (lost) throw contended('business', lost.businessKey);
    }
    const rest = this.jobs.filter((job) => job.businessKey === undefined && !this.#results.has(job.id));
    const unmerged = rest.some(({ debounce }) => debounce) ? await this.#merge(rest) : rest;
    if (unmerged.length > 0) await this.inserter.sendPlain(unmerged, this.transaction);
    await this.#pointKeys();
    await this.#restoreOrder();
    this.#resolveRepeats();
  }

  /** Merges the debounced jobs into the jobs that wait for their keys, and returns the jobs that are left to insert. */
  async #merge(jobs: readonly NewJob[]): Promise<readonly NewJob[]> {
    const debounced = jobs.filter(({ debounce }) => debounce);
    const { results, toInsert } = await mergeJobs(this.session, debounced, this.transaction);
    for (const [id, result] of results) this.#results.set(id, result);
    return [...jobs.filter(({ debounce }) => !debounce), ...toInsert];
  }

  /**
   * Gives the ordered jobs of this call the same creation time. Ordered jobs start by creation time and then by id, so
   * inserting them in several statements could otherwise change their order.
   */
  async #restoreOrder(): Promise<void> {
    const ids = this.jobs.filter((job) => isOrdered(job) && !job.debounce).map(({ id }) => id);
    if (ids.length > 1) await this.session.app(alignCreation, [ids], this.transaction);
  }

  /**
   * If a job was not inserted because an existing job has its business or `debounce` key, links its idempotency key to that existing
   * job. A later enqueue with the same idempotency key then gets the existing job's id.
   */
  async #pointKeys(): Promise<void> {
    const moved = this.#claimedKeys.flatMap((job) => {
      const result = this.#results.get(job.id);
      const tenant = this.#conflicts.get(job.id)?.tenant ?? '';
      return result?.outcome === 'existing' ? [{ key: job.idempotencyKey?.key, id: result.id, tenant }] : [];
    });
    if (moved.length === 0) return;
    await this.session.write(
      pointKeys,
      [moved.map(({ key }) => key), moved.map(({ id }) => id), moved.map(({ tenant }) => tenant)],
      this.transaction,
    );
  }

  async #undo(): Promise<void> {
    const owners = this.#claimedKeys.map(({ id }) => id);
    const keys = this.#claimedKeys.map((job) => job.idempotencyKey?.key);
    if (this.#insertedIds.length + keys.length === 0) return;
    await this.session.app(undoInsert, [this.#insertedIds, keys, owners], this.transaction);
  }

  #refused(): boolean {
    return (
      this.#contended !== undefined || [...this.#results.values()].some(({ outcome }) => outcome === 'held')
    );
  }
}
