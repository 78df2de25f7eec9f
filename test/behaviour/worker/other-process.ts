/** Lets a spec read the store, and change it as another node or an operator would. It uses nothing but the interface of a store. */
import { type BucketView } from '../../../lib/store/buckets/bucket-store.js';
import { type ClaimedJob, type Settlement } from '../../../lib/store/queue/exchange.js';
import { type JobQuery, type JobView } from '../../../lib/store/jobs/job-control.js';
import {
  type BucketRef,
  type NodeRef,
  type NodeView,
  type Notice,
} from '../../../lib/store/nodes/membership.js';
import { type StoreConnection } from '../../../lib/store/store.js';
import { registerTestNode, turn } from '../../support/store.js';

/** The jobs that have not ended. */
export const LIVE: JobQuery = { statuses: ['pending', 'waiting', 'running', 'paused'] };
export const ENDED: JobQuery = { statuses: ['succeeded', 'canceled', 'failed'] };

export class OtherProcess {
  constructor(readonly connection: StoreConnection) {}

  /** Returns all matching jobs, oldest id first. */
  async jobs(query: JobQuery = {}): Promise<JobView[]> {
    const found: JobView[] = [];
    for (;;) {
      const last = found.at(-1);
      const page = await this.connection.jobs.find(query, { limit: 1_000, ...(last && { before: last.id }) });
      found.push(...page.jobs);
      if (!page.more) return found.reverse();
    }
  }

  count(query: JobQuery): Promise<number> {
    return this.connection.jobs.count(query);
  }

  nodes(): Promise<readonly NodeView[]> {
    return this.connection.nodes.nodes();
  }

  buckets(): Promise<readonly BucketView[]> {
    return this.connection.buckets.buckets();
  }

  /** Returns the notices that wait for a node, and removes them. */
  async takeNotices({ id, epoch }: NodeRef): Promise<readonly Notice[]> {
    const request = { node: { id, epoch }, graceMs: 30_000, running: 0, lagMs: 0 };
    return (await this.connection.nodes.beat(request)).notices;
  }

  /** Claims a job for a bucket of another node, which is not told. The job may be due in up to a day, so that no node competes for it. */
  async claimFor(bucket: BucketRef, id: string): Promise<ClaimedJob> {
    this.connection.jobs.travel(86_400_000);
    try {
      return await this.#claim(bucket, await this.#get(id));
    } finally {
      this.connection.jobs.travel(0);
    }
  }

  /**
   * Gives a running job a new claim, of which its node is not told. With the job's own bucket, nothing but `claimSeq` tells the two
   * claims apart. Without a bucket, a new node holds the job. The job is never due in between, so its own node cannot claim it again.
   */
  async takeOver(id: string, bucket?: BucketRef): Promise<ClaimedJob> {
    const { jobs } = this.connection;
    await this.revokeClaim(id);
    await jobs.control({ kind: 'reschedule', delayMs: 3_600_000 }, { ids: [id] });
    await jobs.control({ kind: 'resume' }, { ids: [id] });
    return this.claimFor(bucket ?? (await this.#openBucket((await this.#get(id)).lane)), id);
  }

  /** Takes a running job from its node, which is not told, and leaves it paused. */
  async revokeClaim(id: string): Promise<void> {
    await this.connection.jobs.control({ kind: 'pause' }, { ids: [id] });
    await this.#release(await this.#get(id));
  }

  /** Gives due jobs of one lane a past execution with this outcome. They keep their due time, to the millisecond. */
  async runOnce(ids: readonly string[], outcome: 'released' | 'retried'): Promise<void> {
    const jobs = await this.jobs({ ids });
    const bucket = await this.#openBucket(jobs[0]!.lane);
    for (const job of jobs) {
      const { id, claimSeq } = await this.#claim(bucket, job);
      await this.#settle([bucket], { id, claimSeq, outcome, error: 'made by a test', delayMs: 0 });
      await this.#restoreDueTime(job);
    }
    await this.connection.nodes.removeNode(bucket.node);
  }

  /** Lets two nodes die while they run a due job. A node runs only one such suspect at a time. */
  async makeSuspect(id: string): Promise<void> {
    const { nodes } = this.connection;
    const job = await this.#get(id);
    for (let crashes = 0; crashes < 2; crashes += 1) {
      const bucket = await this.#openBucket(job.lane);
      await this.#claim(bucket, job);
      const successor = await registerTestNode(nodes, bucket.node.id);
      await nodes.rescueOwn(successor, 3);
      await nodes.removeNode(successor);
    }
    await this.#restoreDueTime(job);
  }

  async #get(id: string): Promise<JobView> {
    const job = await this.connection.jobs.get(id);
    if (!job) throw new Error(`Job ${id} does not exist.`);
    return job;
  }

  async #openBucket(lane: string): Promise<BucketRef> {
    const { nodes } = this.connection;
    return nodes.openBucket(await registerTestNode(nodes), lane);
  }

  async #claim(bucket: BucketRef, { id, name, version }: JobView): Promise<ClaimedJob> {
    const request = turn(bucket, { want: 1, only: [id], handlers: [{ name, version }] });
    const [claimed] = (await this.connection.queue.exchange(request)).claimed;
    if (claimed?.id === id) return claimed;
    throw new Error(`This job could not be claimed: ${JSON.stringify(await this.#get(id))}`);
  }

  /** A store records an outcome also for a bucket whose epoch does not match, so the epoch need not be known. */
  async #release({ id, claimSeq, lane }: JobView): Promise<void> {
    const buckets = (await this.buckets()).filter((bucket) => bucket.lane === lane);
    const refs = buckets.map((bucket) => ({ id: bucket.id, epoch: 0, lane, node: bucket.node }));
    await this.#settle(refs, { id, claimSeq, outcome: 'released' });
  }

  /** Records an outcome through whichever of the buckets holds the job. */
  async #settle(buckets: readonly BucketRef[], settlement: Settlement): Promise<void> {
    for (const bucket of buckets) {
      const request = turn(bucket, { want: 0, settle: [settlement], wait: true });
      if ((await this.connection.queue.exchange(request)).recorded.length > 0) return;
    }
    throw new Error(`The claim of job ${settlement.id} is no longer held.`);
  }

  async #restoreDueTime({ id, scheduledAt }: JobView): Promise<void> {
    const { jobs } = this.connection;
    // A time in the past would mean now.
    jobs.travel(-86_400_000);
    await jobs
      .control({ kind: 'reschedule', delayMs: 0, runAt: scheduledAt }, { ids: [id] })
      .finally(() => jobs.travel(0));
  }
}
