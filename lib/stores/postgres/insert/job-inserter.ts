/** Which statements an enqueue takes, and in which order: `JobInserter` decides, `KeyedGroup` inserts several jobs with keys. */
import { performance } from 'node:perf_hooks';
import { showValue } from '../../../errors/wording.js';
import { allOrNothing, type Inserted, type NewJob } from '../../../store/new-job.js';
import type { StoreTransaction } from '../../../store/sql-transaction.js';
import { StoreError } from '../../../store/store-fault.js';
import { splitBySize } from '../../../support/collections/split-by-size.js';
import { asWhole } from '../callers-transaction.js';
import { selectNodesThatDisable } from '../cluster/lanes.js';
import type { PostgresSession } from '../session.js';
import type { Row } from '../sql.js';
import { takePlaces } from '../steps/batches.js';
import { ClockOrigin } from './clock-origin.js';
import {
  insertJobs,
  type InsertKind,
  insertRows,
  insertRuns,
  isLarge,
  isOrdered,
  parentParameters,
  refusableRows,
  selectRefused,
  SENT_AT,
} from './insert-jobs.js';
import {
  alignCreation,
  claimIdempotencyKeys,
  lockHolders,
  pointKeys,
  selectHolders,
  selectKeyOwners,
  selectParentsStand,
  setKeyLockTimeout,
  undoInsert,
} from './keys.js';

/** A holder that ends between a refusal and the look at it leaves the key free: so often it is tried again. */
const KEY_TRIES = 3;

/** One statement carries at most so many jobs and so many bytes of payload. */
const CHUNK_JOBS = 2_000;
const CHUNK_BYTES = 8_000_000;

/**
 * Brings new jobs into the live table. Un-keyed ones in one statement; a job with one key in one statement of its own; a
 * group with keys, and a job with both, in one transaction. A refusal is told by rows that did not come back, never by an
 * error, so it cannot abort the caller's transaction.
 */
export class JobInserter {
  readonly #origin: ClockOrigin;

  constructor(private readonly session: PostgresSession) {
    this.#origin = new ClockOrigin(session);
  }

  async insert(jobs: readonly NewJob[], transaction?: StoreTransaction): Promise<readonly Inserted[]> {
    const [first] = jobs;
    if (!first) return [];
    if (first.isBuffered) await this.#origin.refresh();
    if (!jobs.some(isKeyed)) return this.#plain(jobs, transaction);
    if (jobs.length > 1 || (first.businessKey !== undefined && first.idempotencyKey)) {
      return this.#grouped(jobs, transaction);
    }
    return [
      await (first.idempotencyKey
        ? this.#idempotent(first, transaction)
        : this.#business(first, transaction)),
    ];
  }

  /**
   * Sends one insert; the rows that came back are the jobs that entered, or, unless that was `checked` before, those that are refused
   * because their priority is switched off.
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
      guarded: !transaction && kind !== 'plain',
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
      // A transaction has its connection already, and its client may not be `pg`.
      const sentAt = transaction ? performance.now() : SENT_AT;
      parameters.push(sentAt, jobs[0]?.isBuffered ? this.#origin.originFor(jobs) : null);
    }
    return this.session.write(statement, parameters, transaction);
  }

  /**
   * As {@link send}, for any number of jobs without keys to mind, for whom all was checked before; several statements need a
   * transaction around them.
   */
  async sendPlain(jobs: readonly NewJob[], transaction: StoreTransaction | undefined): Promise<void> {
    for (const chunk of chunks(jobs)) await this.send('plain', chunk, transaction, false, true);
  }

  /** The answers when one of the jobs is in a priority that is switched off; undefined when none is. For calls of several statements. */
  async refusal(
    jobs: readonly NewJob[],
    transaction?: StoreTransaction,
  ): Promise<readonly Inserted[] | undefined> {
    // Of jobs without keys one speaks for its stream.
    const asked = new Map(jobs.map((job) => [isKeyed(job) ? job.id : streamOf(job), job]));
    const parameters = [this.session.offsetMs, refusableRows([...asked.values()])];
    return this.#refusalOf(jobs, await this.session.app(selectRefused, parameters, transaction), transaction);
  }

  async parentsStand(jobs: readonly NewJob[], transaction?: StoreTransaction): Promise<boolean> {
    const parents = parentParameters(jobs);
    if (parents[0].length === 0) return true;
    const [row] = await this.session.app(selectParentsStand, parents, transaction);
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
      const entered = rows.length > 0;
      return jobs.map(({ id }) => (entered ? { outcome: 'created', id } : { outcome: 'fenced' }));
    }
    // Several statements: the fence and the priorities are looked at once, before the first.
    return this.#within(transaction, async (inside) => {
      if (!(await this.parentsStand(jobs, inside))) return jobs.map(() => ({ outcome: 'fenced' }) as const);
      const refusal = await this.refusal(jobs, inside);
      if (refusal) return refusal;
      if (batch && !(await takePlaces(this.session, jobs, inside)))
        return jobs.map(() => ({ outcome: 'fenced' }) as const);
      await this.sendPlain(jobs, inside);
      return jobs.map(({ id }) => ({ outcome: 'created', id }) as const);
    });
  }

  async #idempotent(job: NewJob, transaction?: StoreTransaction): Promise<Inserted> {
    const key = job.idempotencyKey?.key ?? '';
    for (let attempt = 0; attempt < KEY_TRIES; attempt += 1) {
      const rows = await this.send('idempotent', [job], transaction, job.parent !== undefined);
      const refusal = await this.#refusalOf([job], rows.filter(isRefused), transaction);
      if (refusal?.[0]) return refusal[0];
      if (rows.length > 0) return { outcome: 'created', id: job.id };
      if (!(await this.parentsStand([job], transaction))) return { outcome: 'fenced' };
      const [owner] = await this.session.app(selectKeyOwners, [[key]], transaction);
      if (owner) return { outcome: 'existing', id: owner['id'] as string };
    }
    throw contended('idempotency', key);
  }

  async #business(job: NewJob, transaction?: StoreTransaction): Promise<Inserted> {
    const kind = job.onConflict === 'replace' ? 'replace' : 'keep';
    for (let attempt = 0; attempt < KEY_TRIES; attempt += 1) {
      const [row] = await this.send(kind, [job], transaction, job.parent !== undefined);
      const refusal = row && isRefused(row) ? await this.#refusalOf([job], [row], transaction) : undefined;
      if (refusal?.[0]) return refusal[0];
      if (row) return created(job.id, row['replaced'] as string | null | undefined);
      if (!(await this.parentsStand([job], transaction))) return { outcome: 'fenced' };
      const [holder] = await this.session.app(selectHolders, [[job.businessKey]], transaction);
      const running = holder?.['running'] === 'true';
      const id = holder?.['id'] as string | undefined;
      if (id !== undefined && job.onConflict === 'return') return { outcome: 'existing', id };
      // A holder that could be replaced came in since: replace that one.
      if (id !== undefined && (kind === 'keep' || running)) return { outcome: 'held', holder: id, running };
    }
    if (isAgreeable(job)) throw contended('business', job.businessKey);
    return { outcome: 'held', running: false };
  }

  #grouped(jobs: readonly NewJob[], transaction?: StoreTransaction): Promise<readonly Inserted[]> {
    return this.#within(transaction, async (inside) => {
      if (!transaction) await this.session.app(setKeyLockTimeout, [], inside);
      return new KeyedGroup(this, this.session, inside, jobs).insert();
    });
  }

  async #refusalOf(
    jobs: readonly NewJob[],
    rows: readonly Row[],
    transaction: StoreTransaction | undefined,
  ): Promise<readonly Inserted[] | undefined> {
    if (rows.length === 0) return undefined;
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
      ? asWhole(this.session, transaction, () => work(transaction))
      : this.session.transaction(work);
  }
}

/** Nobody who holds its business key is a reason to refuse it, unless that one runs. */
function isAgreeable({ onConflict }: NewJob): boolean {
  return onConflict === 'return' || onConflict === 'replace';
}

/** Whoever was found in the way was gone at the next look, each time: nothing is wrong with the call. */
function contended(kind: 'business' | 'idempotency', key: string | undefined): StoreError {
  return new StoreError(
    'rolled_back',
    `STORE_FAULT: the ${kind} key ${showValue(key, 200)} keeps changing hands`,
    undefined,
  );
}

function created(id: string, replaced: string | null | undefined): Inserted {
  return replaced ? { outcome: 'created', id, replaced } : { outcome: 'created', id };
}

function isRefused(row: Row): boolean {
  return row['refused'] === 'true';
}

function streamOf({ priority, lane }: NewJob): string {
  return `${priority} ${lane}`;
}

function isKeyed(job: NewJob): boolean {
  return job.businessKey !== undefined || job.idempotencyKey !== undefined;
}

function chunks(jobs: readonly NewJob[]): NewJob[][] {
  return splitBySize(jobs, ({ payload }) => payload.length, CHUNK_BYTES, CHUNK_JOBS);
}

interface Holder {
  readonly id: string;
  readonly running: boolean;
}

/**
 * One call's jobs with keys, inside a transaction: all or nothing. The order makes that possible without a savepoint:
 * what can be refused comes first and is undone by id; superseding a holder cannot be undone, so it comes when nothing
 * can be refused any more, on holders that were locked before.
 *
 * Never used twice.
 */
class KeyedGroup {
  readonly #results = new Map<string, Inserted>();
  readonly #claimedKeys: NewJob[] = [];
  readonly #entered: string[] = [];
  readonly #replaceable: NewJob[] = [];
  /** Later jobs of one idempotency key, each with the first of this call. */
  readonly #repeats: (readonly [job: NewJob, first: NewJob])[] = [];

  /** Tried too often: the call is refused, whatever else became of it. */
  #contended: StoreError | undefined;

  constructor(
    private readonly inserter: JobInserter,
    private readonly session: PostgresSession,
    private readonly transaction: StoreTransaction,
    private readonly jobs: readonly NewJob[],
  ) {}

  async insert(): Promise<readonly Inserted[]> {
    if (!(await this.inserter.parentsStand(this.jobs, this.transaction))) {
      return this.jobs.map(() => ({ outcome: 'fenced' }));
    }
    const refusal = await this.inserter.refusal(this.jobs, this.transaction);
    if (refusal) return refusal;
    await this.#claimKeys();
    await this.#insertByBusinessKey(this.#dropDoubles());
    if (this.#refused()) await this.#undo();
    else await this.#finish();
    if (this.#contended) throw this.#contended;
    return allOrNothing(this.jobs.map(({ id }) => this.#results.get(id) ?? { outcome: 'created', id }));
  }

  /** First in call order wins an idempotency key; repeats get its job's id. */
  async #claimKeys(): Promise<void> {
    const first = new Map<string, NewJob>();
    for (const job of this.jobs) {
      if (!job.idempotencyKey) continue;
      const winner = first.get(job.idempotencyKey.key);
      if (winner) this.#repeats.push([job, winner]);
      else first.set(job.idempotencyKey.key, job);
    }
    let open = [...first.values()];
    for (let attempt = 0; attempt < KEY_TRIES && open.length > 0; attempt += 1) {
      open = await this.#tryKeys(open);
    }
    for (const job of open) this.#contended ??= contended('idempotency', job.idempotencyKey?.key);
    this.#answerRepeats();
  }

  /** Asked again at the end: the first may turn out to exist under its business key. */
  #answerRepeats(): void {
    for (const [job, { id }] of this.#repeats) {
      const first = this.#results.get(id);
      this.#results.set(job.id, { outcome: 'existing', id: first?.outcome === 'existing' ? first.id : id });
    }
  }

  /** Returns the jobs whose key was taken when they tried and gone when they looked. */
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
        row['id'] as string,
      ]),
    );
    return others.filter((job) => {
      const owner = owners.get(job.idempotencyKey?.key);
      if (owner !== undefined) this.#results.set(job.id, { outcome: 'existing', id: owner });
      return owner === undefined;
    });
  }

  /** The jobs with a business key that go on: the first of each key. The rest get its id, or are held by it. */
  #dropDoubles(): NewJob[] {
    const first = new Map<string, NewJob>();
    for (const job of this.jobs) {
      if (job.businessKey === undefined || this.#results.has(job.id)) continue;
      const winner = first.get(job.businessKey);
      if (!winner) first.set(job.businessKey, job);
      else if (job.onConflict === 'return') this.#results.set(job.id, { outcome: 'existing', id: winner.id });
      else this.#results.set(job.id, { outcome: 'held', holder: winner.id, running: false });
    }
    return [...first.values()];
  }

  async #insertByBusinessKey(jobs: readonly NewJob[]): Promise<void> {
    let open = [...jobs];
    for (let attempt = 0; attempt < KEY_TRIES && open.length > 0 && !this.#refused(); attempt += 1) {
      open = await this.#tryBusinessKeys(await this.#setReplaceableAside(open));
    }
    if (this.#refused()) return;
    for (const job of open) {
      if (isAgreeable(job)) this.#contended ??= contended('business', job.businessKey);
      else this.#results.set(job.id, { outcome: 'held', running: false });
    }
  }

  /** Locks the holders that are to be replaced; returns the jobs that are still to be inserted now. */
  async #setReplaceableAside(jobs: readonly NewJob[]): Promise<NewJob[]> {
    const replacing = jobs.filter((job) => job.onConflict === 'replace');
    if (replacing.length === 0) return [...jobs];
    const holders = await this.#holders(replacing, true);
    return jobs.filter((job) => {
      const holder = job.onConflict === 'replace' ? holders.get(job.businessKey) : undefined;
      if (!holder) return true;
      if (holder.running) this.#results.set(job.id, { outcome: 'held', holder: holder.id, running: true });
      else this.#replaceable.push(job);
      return false;
    });
  }

  /** Returns the jobs to try again. */
  async #tryBusinessKeys(jobs: readonly NewJob[]): Promise<NewJob[]> {
    if (jobs.length === 0) return [];
    const rows = await this.inserter.send('keep', jobs, this.transaction, false, true);
    const ours = new Set(rows.map((row) => row['id'] as string));
    this.#entered.push(...ours);
    const others = jobs.filter(({ id }) => !ours.has(id));
    if (others.length === 0) return [];
    const holders = await this.#holders(others, false);
    return others.filter((job) => {
      const holder = holders.get(job.businessKey);
      if (!holder || job.onConflict === 'replace') return true;
      this.#results.set(
        job.id,
        job.onConflict === 'return'
          ? { outcome: 'existing', id: holder.id }
          : { outcome: 'held', holder: holder.id, running: holder.running },
      );
      return false;
    });
  }

  async #holders(jobs: readonly NewJob[], lock: boolean): Promise<Map<string | undefined, Holder>> {
    const keys = jobs.map((job) => job.businessKey);
    const rows = await this.session.app(lock ? lockHolders : selectHolders, [keys], this.transaction);
    return new Map(
      rows.map((row) => [
        row['business_key'] as string,
        { id: row['id'] as string, running: row['running'] === 'true' },
      ]),
    );
  }

  /** Nothing can be refused any more: supersede, and bring in what has no business key. */
  async #finish(): Promise<void> {
    if (this.#replaceable.length > 0) {
      const rows = await this.inserter.send('replace', this.#replaceable, this.transaction, false, true);
      for (const row of rows) {
        const id = row['id'] as string;
        this.#results.set(id, created(id, row['replaced'] as string | null));
      }
    }
    const rest = this.jobs.filter((job) => job.businessKey === undefined && !this.#results.has(job.id));
    if (rest.length > 0) await this.inserter.sendPlain(rest, this.transaction);
    await this.#pointKeys();
    await this.#restoreOrder();
    this.#answerRepeats();
  }

  /** Jobs stand in line by the time of their insert, then by id; those of this call took several statements. */
  async #restoreOrder(): Promise<void> {
    const ids = this.jobs.filter(isOrdered).map(({ id }) => id);
    if (ids.length > 1) await this.session.app(alignCreation, [ids], this.transaction);
  }

  /** A key whose job turned out to exist under its business key: a repeat must get that one's id. */
  async #pointKeys(): Promise<void> {
    const moved = this.#claimedKeys.flatMap((job) => {
      const result = this.#results.get(job.id);
      return result?.outcome === 'existing' ? [{ key: job.idempotencyKey?.key, id: result.id }] : [];
    });
    if (moved.length === 0) return;
    await this.session.write(
      pointKeys,
      [moved.map(({ key }) => key), moved.map(({ id }) => id)],
      this.transaction,
    );
  }

  async #undo(): Promise<void> {
    const owners = this.#claimedKeys.map(({ id }) => id);
    const keys = this.#claimedKeys.map((job) => job.idempotencyKey?.key);
    if (this.#entered.length + keys.length === 0) return;
    await this.session.app(undoInsert, [this.#entered, keys, owners], this.transaction);
  }

  #refused(): boolean {
    return (
      this.#contended !== undefined || [...this.#results.values()].some(({ outcome }) => outcome === 'held')
    );
  }
}
