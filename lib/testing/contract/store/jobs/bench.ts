/** Helpers with which the cases of `describeStoreContract` create nodes, jobs and claims. */
import { uuidv7 } from 'uuidv7';
import type { BucketRef, NodeRef, Notice } from '../../../../store/nodes/membership.js';
import type { ClaimedJob, ClaimRef, ExchangeRequest, Settlement } from '../../../../store/queue/exchange.js';
import type { NewJob } from '../../../../store/jobs/new-job.js';
import type { StoreConnection } from '../../../../store/store.js';
import type { ContractRunner } from '../../contract-runner.js';
import type { StoreCapability } from '../capabilities.js';
import { required, type StoreSuite } from '../subject.js';

/** The parts of a store that a simulated node calls. */
export type JobParts = Pick<StoreConnection, 'jobs' | 'queue' | 'nodes'>;

/** Returns only the fields that identify a claim: the job id and `claimSeq`. */
export const keyOf = ({ id, claimSeq }: ClaimRef): ClaimRef => ({ id, claimSeq });

/** Provides the helpers for the cases in this folder. Unlike a `Scene`, a bench starts without a node. */
export class JobBench {
  constructor(private readonly suite: StoreSuite) {}

  get runner(): ContractRunner {
    return this.suite.runner;
  }

  get store(): StoreConnection {
    return this.suite.current.connection;
  }

  get jobs(): StoreConnection['jobs'] {
    return this.store.jobs;
  }

  get queue(): StoreConnection['queue'] {
    return this.store.queue;
  }

  get nodes(): StoreConnection['nodes'] {
    return this.store.nodes;
  }

  expect(actual: unknown): ReturnType<ContractRunner['expect']> {
    return this.runner.expect(actual);
  }

  /** Returns an `it` that registers nothing if the store lacks one of `needs`. */
  itWith(...needs: StoreCapability[]): ContractRunner['it'] {
    return this.suite.has(...needs) ? this.runner.it : () => undefined;
  }

  /**
   * Runs `work` in a transaction of the app. The transaction's type depends on the store, so a case can only pass it to
   * the store's methods.
   */
  transaction<T>(work: (transaction: unknown) => Promise<T>): Promise<T> {
    return this.suite.current.opened.inJoinedTransaction(this.store, work);
  }

  /** Records a success in a handler's transaction, runs `beforeCommit`, and commits unless `beforeCommit` rejects. */
  async succeedInTransaction(
    { ranMs, ...claim }: ClaimRef & Pick<Settlement, 'ranMs'>,
    beforeCommit?: () => Promise<void>,
  ): Promise<void> {
    const source = required(this.store.transactions?.forHandlers, 'transactions for handlers');
    const request = { claim, owner: 'Contract.handle', isolation: undefined };
    const transaction = required(await source.begin(request), 'a transaction');
    try {
      await transaction.close();
      await transaction.commit(async () => {
        const success = {
          ...claim,
          outcome: 'succeeded',
          ...(ranMs === undefined ? {} : { ranMs }),
        } as const;
        this.expect(await source.settle(transaction, success)).toBe(true);
        await beforeCommit?.();
        return true;
      });
    } finally {
      await transaction.end();
    }
  }

  deleteBucket(id: string): Promise<void> {
    return required(this.suite.current.opened.subject.deleteBucket?.(id), 'deleteBucket');
  }

  /** Opens a second connection for the duration of `work`, and closes it afterwards. `work` may close it earlier. */
  async withPeer(work: (peer: StoreConnection) => Promise<void>): Promise<void> {
    const peer = await this.suite.current.opened.connect();
    try {
      await work(peer);
    } finally {
      await peer.close();
    }
  }

  /** Registers a node with one bucket, in a new lane. */
  async node(id = `node-${uuidv7()}`): Promise<ContractNode> {
    return this.nodeIn(`lane-${uuidv7()}`, id);
  }

  async nodeIn(lane: string, id = `node-${uuidv7()}`): Promise<ContractNode> {
    const ref = await this.store.nodes.registerNode({
      id,
      host: 'contract',
      pid: 1,
      version: '1',
      lanes: [lane],
      handlers: [],
    });
    return new ContractNode(this.store, ref, await this.store.nodes.openBucket(ref, lane));
  }

  /** Moves the clocks of the store and of `peers` forward by `ms` while `work` runs. */
  async later<T>(ms: number, work: () => Promise<T>, peers: readonly JobParts[] = []): Promise<T> {
    const stores = [this.store, ...peers];
    for (const store of stores) store.jobs.travel(ms);
    try {
      return await work();
    } finally {
      for (const store of stores) store.jobs.travel(0);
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
    await this.store.jobs.insert([job]);
    return job;
  }

  exchange(overrides: Partial<ExchangeRequest> = {}): ReturnType<JobParts['queue']['exchange']> {
    return this.store.queue.exchange({
      bucket: this.bucket,
      settle: [],
      progress: [],
      want: 0,
      handlers: [{ name: 'contract.job', version: 1 }],
      cursors: {},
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
  async crash(): ReturnType<JobParts['nodes']['rescueOwn']> {
    const row = { id: this.ref.id, host: 'contract', pid: 2, version: '1', lanes: [], handlers: [] };
    return this.store.nodes.rescueOwn(await this.store.nodes.registerNode(row), 3);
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
  ): ReturnType<JobParts['queue']['exchange']> {
    return this.exchange({ settle: [{ id: job.id, claimSeq: job.claimSeq, ...rest }], wait: true });
  }
}

/** Sends a heartbeat for the node, and returns the notices in the reply, which tell the node about canceled jobs. */
export async function noticesOf(nodes: JobParts['nodes'], node: NodeRef): Promise<readonly Notice[]> {
  return (await nodes.beat({ node, graceMs: 3_600_000, running: 0, lagMs: 0 })).notices;
}
