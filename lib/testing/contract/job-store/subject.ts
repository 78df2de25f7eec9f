import { uuidv7 } from 'uuidv7';
import type { BucketRef, NodeRef, Notice } from '../../../store/membership.js';
import type { ClaimedJob, ClaimRef, ExchangeRequest, Settlement } from '../../../store/exchange.js';
import type { JobStore } from '../../../store/job-store.js';
import type { NewJob } from '../../../store/new-job.js';
import type { StoreTransaction } from '../../../store/sql-transaction.js';
import type { ContractRunner } from '../contract-runner.js';
import type { JobParts } from './job-parts.js';

/** An implementation of {@link JobStore} to examine, opened, on a database that nothing else uses. */
export interface JobStoreSubject {
  readonly store: JobStore;
  /** Runs `work` in a transaction of the application: commits when it resolves, rolls back when it rejects. */
  transaction<T>(work: (transaction: StoreTransaction) => Promise<T>): Promise<T>;
  /** Deletes a bucket behind the store's back, as a careless hand would; what runs in it stays. */
  deleteBucket(id: string): Promise<void>;
  /** Opens the store a second time, on the same data, as another process does. The suite closes what it gets. */
  peer(): Promise<JobStore>;
  /** Called once at the end; closes the store too. */
  close(): Promise<void>;
}

export const keyOf = ({ id, claimSeq }: ClaimRef): ClaimRef => ({ id, claimSeq });

/** The methods that the cases need of a `JobStore` or of a `Store`. */
interface JobCaseSubject {
  readonly store: JobParts;
  transaction<T>(work: (transaction: unknown) => Promise<T>): Promise<T>;
  deleteBucket(id: string): Promise<void>;
  peer(): Promise<JobParts>;
}

type JobFeature = 'claimAhead' | 'concurrentExchanges' | 'outages';
/** Every subject of `describeJobStoreContract` has these methods, or a default for them. */
type JobMethod = 'insertClaimed' | 'probe' | 'foreign' | 'deleteBucket' | 'transactions';

/** The suite that runs the cases: `describeJobStoreContract` has a `JobStore`, and `describeStoreContract` knows what its store lacks. */
type JobCaseSuite =
  | { readonly released: () => JobStoreSubject }
  | { readonly has: (capability: JobFeature | JobMethod) => boolean };

/** Short words for the suite's tests. Every test works in a lane and on a node of its own. */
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

  /** The store with its methods for SQL transactions and partitions. */
  get sqlStore(): JobStore {
    return this.#released.store;
  }

  get #released(): JobStoreSubject {
    if ('has' in this.suite) throw new Error('Only describeJobStoreContract has a JobStore.');
    return this.suite.released();
  }

  /** An `it` for cases that need `sqlStore` or `transaction`. */
  get itWithSql(): ContractRunner['it'] {
    return this.isReleased ? this.runner.it : () => undefined;
  }

  transaction<T>(work: (transaction: StoreTransaction) => Promise<T>): Promise<T> {
    return this.#released.transaction(work);
  }

  /** As `transaction`, for any store: the case may only pass the transaction on. */
  opaqueTransaction<T>(work: (transaction: unknown) => Promise<T>): Promise<T> {
    return this.current().transaction(work);
  }

  deleteBucket(id: string): Promise<void> {
    return this.current().deleteBucket(id);
  }

  /** For the time of `work`, which may close it itself. */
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
   * An `it` for what only stores that declare a feature must do. Under `describeJobStoreContract` the store does not exist yet, so other
   * stores pass instead of skipping.
   */
  itWith(feature: JobFeature): ContractRunner['it'] {
    if ('has' in this.suite) return this.suite.has(feature) ? this.runner.it : () => undefined;
    return (name, body) =>
      this.runner.it(name, async () => {
        if (this.store.features?.[feature]) await body();
      });
  }

  /** An `it` for a method that a `Store` or its subject may lack. */
  itWithMethod(method: JobMethod): ContractRunner['it'] {
    return 'has' in this.suite && !this.suite.has(method) ? () => undefined : this.runner.it;
  }

  /** A node with one bucket, in a lane that nobody else uses. */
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

  /** Moves the store's clock, and those of peers, for the time of `work`. */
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

export class ContractNode {
  constructor(
    readonly store: JobParts,
    readonly ref: NodeRef,
    readonly bucket: BucketRef,
  ) {}

  /** A job in the node's lane. */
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

  /** The process dies, and a new one under its id takes back what it held. */
  async crash(): ReturnType<JobParts['rescueOwn']> {
    const row = { id: this.ref.id, host: 'contract', pid: 2, version: '1', lanes: [], handlers: [] };
    return this.store.rescueOwn(await this.store.registerNode(row), 3);
  }

  async claimOne(overrides: Partial<NewJob> = {}): Promise<ClaimedJob> {
    await this.inserted(overrides);
    const [job] = await this.claim(1);
    if (!job) throw new Error('The job that was just inserted could not be claimed');
    return job;
  }

  settle(
    job: Pick<ClaimedJob, 'id' | 'claimSeq'>,
    rest: Omit<Settlement, 'id' | 'claimSeq'>,
  ): ReturnType<JobParts['exchange']> {
    return this.exchange({ settle: [{ id: job.id, claimSeq: job.claimSeq, ...rest }], wait: true });
  }
}

/** What a heartbeat of the node brings it. */
export async function noticesOf(store: JobParts, node: NodeRef): Promise<readonly Notice[]> {
  return (await store.beat({ node, graceMs: 3_600_000, running: 0, lagMs: 0 })).notices;
}
