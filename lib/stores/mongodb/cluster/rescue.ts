/**
 * Declares silent nodes dead, and rescues the jobs of buckets that have no owner. `mongoNodes` calls this class. Every
 * write compares what it has read, so it is safe to repeat, and to run on several nodes at once.
 *
 * Taking over a bucket cannot wait for a claim that is on its way. Such a claim leaves running jobs in a bucket that no
 * longer exists. Their node does not start them, because it reads its bucket again, and `orphans` finds them.
 */
import type {
  DeadNode,
  DrainedBucket,
  LostReport,
  NodeRef,
  RescueReport,
  RescueRequest,
} from '../../../store/nodes/membership.js';
import { afterCrash, type RescuedJob, summarizeRescue } from '../../../store/rules/crashes.js';
import { ageMs, isStale } from '../../../store/rules/nodes.js';
import { isUnanswered, mayBeOneRow } from '../../../store/faults/store-fault.js';
import { realTime } from '../../../support/timing/clock.js';
import type { Database } from '../database.js';
import type { BucketDocument, JobHead } from '../documents.js';
import { changeJobs, type JobRule } from '../jobs/change-jobs.js';
import { HEAD } from '../jobs/job-document.js';
import { deleteIfEmpty, needsRescue } from './bucket-documents.js';
import { clearNotices, deleteNode } from './node-documents.js';

/** The number of jobs that one request rescues. */
const CHUNK = 200;

/** The result of rescuing one bucket. `stuck` has the ids of the jobs that could not be rescued. */
interface Progress {
  readonly rescued: RescuedJob[];
  readonly stuck: string[];
}

export class Rescue {
  constructor(private readonly database: Database) {}

  async lost(
    { node, maxCrashRedeliveries, graceMs }: RescueRequest,
    signal?: AbortSignal,
  ): Promise<LostReport> {
    signal?.throwIfAborted();
    const dead = graceMs === undefined ? [] : await this.#declareDead(node, graceMs);
    const drained: DrainedBucket[] = [];
    const faults: { what: string; error: unknown }[] = [];
    for (const bucket of await this.#unownedBuckets(node)) {
      signal?.throwIfAborted();
      try {
        const progress = await this.#rescueBucket(bucket, node, maxCrashRedeliveries, signal);
        if (!progress) continue;
        const { _id: id, lane, status: was } = bucket;
        const counts = { ...summarizeRescue(progress.rescued), stuck: progress.stuck };
        drained.push({ id, lane, node: bucket.node, ...(was !== 'lost' && { was }), ...counts });
      } catch (error) {
        signal?.throwIfAborted();
        faults.push({ what: `bucket ${bucket._id}`, error });
        // The other buckets would fail too.
        if (isUnanswered(error)) break;
      }
    }
    return { dead, drained, faults };
  }

  async own(node: NodeRef, maxCrashRedeliveries: number): Promise<RescueReport> {
    const done: (Progress | undefined)[] = [];
    for (const bucket of await this.#unownedBuckets(node))
      if (bucket.node.id === node.id) done.push(await this.#rescueBucket(bucket, node, maxCrashRedeliveries));
    return reportOf(done.filter((progress) => progress !== undefined));
  }

  async orphans(maxCrashRedeliveries: number, signal?: AbortSignal): Promise<RescueReport> {
    const { jobs, buckets } = this.database;
    const missing = await this.#request(async () => {
      // The jobs are read first. In the other order, a bucket that is opened in between would seem to be missing.
      const named = (await jobs.distinct('bucketId', { bucketId: { $gt: '' } })) as string[];
      const existing = new Set(named.length > 0 ? await buckets.distinct('_id') : []);
      return named.filter((id) => !existing.has(id));
    });
    const done: Progress[] = [];
    for (const id of missing) done.push(await this.#rescueJobs(id, undefined, maxCrashRedeliveries, signal));
    return reportOf(done);
  }

  /**
   * The age of a heartbeat is measured at the time of the call. The driver holds a request back during an election or
   * an outage, and afterwards the heartbeat of every node is old.
   */
  #declareDead(caller: NodeRef, graceMs: number): Promise<DeadNode[]> {
    const { database } = this;
    const calledAtMs = realTime.monotonicMs();
    return this.#request(async () => {
      const projection = { epoch: 1, heartbeatAt: 1, graceMs: 1 };
      const others = await database.nodes
        .find({ _id: { $ne: caller.id } }, { projection, sort: { _id: 1 } })
        .toArray();
      const calledAt = database.clock.at(calledAtMs);
      const dead: DeadNode[] = [];
      for (const { _id, epoch, heartbeatAt } of others.filter((node) => isStale(node, graceMs, calledAt))) {
        const node = await deleteNode(database, { _id, epoch, heartbeatAt });
        const heartbeatAgeMs = ageMs(heartbeatAt, calledAt);
        if (node) dead.push({ id: _id, epoch, host: node.host, pid: node.pid, heartbeatAgeMs });
      }
      return dead;
    });
  }

  /** Returns no buckets to a node that is not registered, because they would at once be without an owner again. */
  #unownedBuckets(rescuer: NodeRef): Promise<BucketDocument[]> {
    const { database } = this;
    return this.#request(async () => {
      const buckets = await database.buckets.find({}, { sort: { _id: 1 } }).toArray();
      const epochs = new Set(await database.nodes.distinct('epoch'));
      if (!epochs.has(rescuer.epoch)) return [];
      return buckets.filter((bucket) => needsRescue(bucket, epochs, rescuer, database.now));
    });
  }

  /** Adopts a bucket, rescues its jobs and deletes it. Returns `undefined` if another node has adopted the bucket first. */
  async #rescueBucket(
    { _id, epoch: ownersEpoch, node: owner }: BucketDocument,
    { id, epoch: nodeEpoch }: NodeRef,
    maxCrashRedeliveries: number,
    signal?: AbortSignal,
  ): Promise<Progress | undefined> {
    const { database } = this;
    const adopted = { _id, epoch: ownersEpoch + 1, status: 'draining' } as const;
    const { matchedCount } = await this.#request(() =>
      database.buckets.updateOne(
        { _id, epoch: ownersEpoch },
        { $set: { ...adopted, statusAt: database.now, drainer: { id, epoch: nodeEpoch } } },
      ),
    );
    if (matchedCount === 0) return undefined;
    // A bucket with stuck jobs keeps its `drainer`, which makes all nodes skip the bucket for a few seconds.
    const giveUp = (isStuck: boolean): Promise<unknown> =>
      database.buckets.updateOne(adopted, {
        $set: { status: 'lost', statusAt: database.now, epoch: adopted.epoch + 1 },
        ...(!isStuck && { $unset: { drainer: true } }),
      });
    try {
      const progress = await this.#rescueJobs(_id, owner.id, maxCrashRedeliveries, signal);
      await this.#request(async () => {
        await clearNotices(database, { 'notice.nodeId': owner.id, 'notice.bucketId': _id });
        if (!(await deleteIfEmpty(database, adopted))) await giveUp(progress.stuck.length > 0);
      });
      return progress;
    } catch (error) {
      await this.#request(() => giveUp(false)).catch(() => undefined);
      throw error;
    }
  }

  /** @param node - The id of the bucket's owner, or `undefined` if the bucket no longer exists. */
  async #rescueJobs(
    bucketId: string,
    node: string | undefined,
    maxCrashRedeliveries: number,
    signal?: AbortSignal,
  ): Promise<Progress> {
    const progress: Progress = { rescued: [], stuck: [] };
    const rule: JobRule = (job, now) =>
      job.bucketId === bucketId ? afterCrash({ ...job, node }, maxCrashRedeliveries, now) : undefined;
    const change = async (jobs: readonly JobHead[]): Promise<void> => {
      try {
        const { changed, locked, refused } = await this.#request(() => changeJobs(this.database, jobs, rule));
        for (const { before, change } of changed) {
          const { _id: id, name, tenant } = before;
          progress.rescued.push({ id, name, tenant, before: { ...before, node }, change });
        }
        progress.stuck.push(...[...locked, ...refused].map(({ _id }) => _id));
      } catch (error) {
        if (!mayBeOneRow(error)) throw error;
        if (jobs.length === 1) progress.stuck.push(...jobs.map(({ _id }) => _id));
        else for (const job of jobs) await change([job]);
      }
    };
    for (;;) {
      signal?.throwIfAborted();
      const filter = { bucketId, _id: { $nin: progress.stuck } };
      const options = { projection: HEAD, limit: CHUNK, batchSize: CHUNK, hint: 'bucketId' };
      const jobs = await this.#request(() => this.database.jobs.find(filter, options).toArray());
      if (jobs.length === 0) return progress;
      // The open transaction of a dead handler would keep the job, or the app's documents, locked for a minute.
      const claims = jobs.map(({ _id: id, claimSeq }) => ({ id, claimSeq: String(claimSeq) }));
      await this.#request(() => this.database.abandoned.abortOfClaims(claims));
      await change(jobs);
    }
  }

  #request<T>(work: () => Promise<T>): Promise<T> {
    return this.database.request('service', work);
  }
}

function reportOf(buckets: readonly Progress[]): RescueReport {
  return { buckets: buckets.length, ...summarizeRescue(buckets.flatMap(({ rescued }) => rescued)) };
}
