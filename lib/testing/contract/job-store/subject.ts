/**
 * Defines the store under test for `describeJobStoreContract`, and the helpers with which the job cases create nodes,
 * jobs and claims. `describeStoreContract` uses the same helpers.
 */
import { uuidv7 } from 'uuidv7';
import type { BucketRef, NodeRef, Notice } from '../../../store/nodes/membership.js';
import type { ClaimedJob, ClaimRef, ExchangeRequest, Settlement } from '../../../store/queue/exchange.js';
import type { JobStore } from '../../../store/job-store.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import type { ContractRunner } from '../contract-runner.js';
import type { JobParts } from './job-parts.js';

/** The {@link JobStore} to test. The store must be open, and nothing else may use its database. */
export interface JobStoreSubject {
  readonly store: JobStore;
  /** Runs `work` in an application transaction. Commits when `work` resolves, and rolls back when `work` rejects. */
  transaction<T>(work: (transaction: StoreTransaction) => Promise<T>): Promise<T>;
  /** Deletes a bucket directly in the database, without using the store. The jobs in the bucket must stay `running`. */
  deleteBucket(id: string): Promise<void>;
  /** Opens a second store on the same data, as another process would. The suite closes the returned store. */
  peer(): Promise<JobStore>;
  /** Cleans up after the last case. The suite calls this method once, and the method must also close `store`. */
  close(): Promise<void>;
}

/** Returns only the fields that identify a claim: the job id and `claimSeq`. */
export const keyOf = ({ id, claimSeq }: ClaimRef): ClaimRef => ({ id, claimSeq });

/** The store and the helper methods that the job cases need, whether they test a `JobStore` or a `Store`. */
interface JobCaseSubject {
  readonly store: JobParts;
  transaction<T>(work: (transaction: unknown) => Promise<T>): Promise<T>;
  deleteBucket(id: string): Promise<void>;
  peer(): Promise<JobParts>;
}

type JobFeature = 'claimAhead' | 'concurrentExchanges' | 'outages';
/**
 * The names of the optional methods that a `Store` or its test setup (`StoreSubject`) may lack.
 * `describeJobStoreContract` always tests these methods.
 */
type JobMethod = 'insertClaimed' | 'probe' | 'foreign' | 'deleteBucket' | 'transactions';

/**
 * Says which contract suite is running the test cases. `describeJobStoreContract` passes a full `JobStore` as
 * `released`. `describeStoreContract` passes `has`, a function that tells whether its store supports an optional method
 * or feature.
 */
type JobCaseSuite =
  | { readonly released: () => JobStoreSubject }
  | { readonly has: (capability: JobFeature | JobMethod) => boolean };

/** Provides the helpers for the job cases. Each case uses its own lane and node, so cases can share one store. */
export class ContractBench {
  constructor(
    readonly runner: ContractRunner,
    private readonly current: () => JobCaseSubject,
    private readonly suite: JobCaseSuite,
  ) {}

  get store(): JobParts {
    return this.current().store;
  }

  /** Whether the cases run under `describeJobStoreContract`. */
  get isReleased(): boolean {
    return 'released' in this.suite;
  }

  /**
   * The full `JobStore`, with its methods for SQL transactions and partitions. Throws under `describeStoreContract`.
   */
  get sqlStore(): JobStore {
    return this.#released.store;
  }

  get #released(): JobStoreSubject {
    if ('has' in this.suite) throw new Error('Only describeJobStoreContract has a JobStore.');
    return this.suite.released();
  }

  /** An `it` for cases that need `sqlStore` or `transaction`. It registers nothing under `describeStoreContract`. */
  get itWithSql(): ContractRunner['it'] {
    return this.isReleased ? this.runner.it : () => undefined;
  }

  transaction<T>(work: (transaction: StoreTransaction) => Promise<T>): Promise<T> {
    return this.#released.transaction(work);
  }

  /**
   * Runs `work` in a transaction. The transaction's type depends on the store, so a test must not use it except to pass
   * it to the store's methods.
   */
  opaqueTransaction<T>(work: (transaction: unknown) => Promise<T>): Promise<T> {
    return this.current().transaction(work);
  }

  deleteBucket(id: string): Promise<void> {
    return this.current().deleteBucket(id);
  }

  /** Opens a second store for the duration of `work`, and closes it afterwards. `work` may close that store earlier. */
  async withPeer(work: (peer: JobParts) => Promise<void>): Promise<void> {
    const peer = await this.current().peer();
    try {
      await work(peer);
    } finally {
      await peer.close();
    }
  }

  expect(actual: unknown): ReturnType<ContractRunner['expect']> {
    return this.runner.expect(actual);
  }

  /**
   * Returns an `it` for tests that apply only to stores with the given feature. Under `describeJobStoreContract`, these
   * tests pass instead of being skipped if the feature is missing, because the store does not exist yet when tests are
   * registered.
   */
  itWith(feature: JobFeature): ContractRunner['it'] {
    if ('has' in this.suite) return this.suite.has(feature) ? this.runner.it : () => undefined;
    return (name, body) =>
      this.runner.it(name, async () => {
        if (this.store.features?.[feature]) await body();
      });
  }

  /**
   * Returns an `it` that registers nothing if the `Store` or its test setup (`StoreSubject`) lacks the given method.
   */
  itWithMethod(method: JobMethod): ContractRunner['it'] {
    return 'has' in this.suite && !this.suite.has(method) ? () => undefined : this.runner.it;
  }

  /** Registers a node with one bucket, in a new lane that no other case uses. */
  async node(id = `node-${uuidv7()}`): Promise<ContractNode> {
    return this.nodeIn(`lane-${uuidv7()}`, id);
  }

  async nodeIn(lane: string, id = `node-${uuidv7()}`): Promise<ContractNode> {
    const ref = await this.store.registerNode({
      id,
      host: 'contract',
      pid: 1,
      version: '1',
      lanes: [lane],
      handlers: [],
    });
    return new ContractNode(this.store, ref, await this.store.openBucket(ref, lane));
  }

  /** Moves the clocks of the store and of `peers` forward by `ms` while `work` runs. */
  async later<T>(ms: number, work: () => Promise<T>, peers: readonly JobParts[] = []): Promise<T> {
    const stores = [this.store, ...peers];
    for (const store of stores) store.travel(ms);
    try {
      return await work();
    } finally {
      for (const store of stores) store.travel(0);
    }
  }
}

/** A simulated node with one bucket. It calls the store in the way that a worker does. */
export class ContractNode {
  constructor(
    readonly store: JobParts,
    readonly ref: NodeRef,
    readonly bucket: BucketRef,
  ) {}

  /** Builds a job for the node's lane, without inserting it. */
  job(overrides: Partial<NewJob> = {}): NewJob {
    return {
      id: uuidv7(),
      name: 'contract.job',
      version: 1,
      lane: this.bucket.lane,
      priority: 2,
      payload: '{"contract":true}',
      delayMs: 0,
      tags: [],
      ...overrides,
    };
  }

  async inserted(overrides: Partial<NewJob> = {}): Promise<NewJob> {
    const job = this.job(overrides);
    await this.store.insert([job]);
    return job;
  }

  exchange(overrides: Partial<ExchangeRequest> = {}): ReturnType<JobParts['exchange']> {
    return this.store.exchange({
      bucket: this.bucket,
      settle: [],
      progress: [],
      want: 0,
      handlers: [{ name: 'contract.job', version: 1 }],
      floors: {},
      suspect: true,
      wait: false,
      priorityBoostMs: 0,
      ...overrides,
    });
  }

  async claim(want = 10): Promise<readonly ClaimedJob[]> {
    return (await this.exchange({ want })).claimed;
  }

  /** Simulates a crash and a restart: a new process registers under the same node id and rescues the node's jobs. */
  async crash(): ReturnType<JobParts['rescueOwn']> {
    const row = { id: this.ref.id, host: 'contract', pid: 2, version: '1', lanes: [], handlers: [] };
    return this.store.rescueOwn(await this.store.registerNode(row), 3);
  }

  async claimOne(overrides: Partial<NewJob> = {}): Promise<ClaimedJob> {
    await this.inserted(overrides);
    const [job] = await this.claim(1);
    if (!job) throw new Error('The job that was just inserted could not be claimed.');
    return job;
  }

  settle(
    job: Pick<ClaimedJob, 'id' | 'claimSeq'>,
    rest: Omit<Settlement, 'id' | 'claimSeq'>,
  ): ReturnType<JobParts['exchange']> {
    return this.exchange({ settle: [{ id: job.id, claimSeq: job.claimSeq, ...rest }], wait: true });
  }
}

/** Sends a heartbeat for the node, and returns the notices in the reply, which tell the node about canceled jobs. */
export async function noticesOf(store: JobParts, node: NodeRef): Promise<readonly Notice[]> {
  return (await store.beat({ node, graceMs: 3_600_000, running: 0, lagMs: 0 })).notices;
}
