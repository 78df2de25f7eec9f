/**
 * Implements `ReasonStore` for MongoDB, which gathers the facts for `explain` and `diagnose`. Jobs are read only by id, or
 * from the start of an index up to a limit. No read waits for a transaction, and the reads do not share a snapshot.
 */
import type { FindingDraft } from '../../../store/findings/finding.js';
import type { JobView } from '../../../store/jobs/job-control.js';
import {
  type ClusterFacts,
  type Examination,
  type ExpiryTimes,
  type KeptFacts,
  type JobCount,
  type JobFacts,
  type JobsFacts,
  MAX_CHECKED_SIGNALS,
  MAX_COUNTED,
  type NodesFacts,
  ReasonStore,
  type StepFacts,
} from '../../../store/operations/reason-store.js';
import { parsed } from '../../../store/rules/claims.js';
import { aheadUntil, ownFactsOf } from '../../../store/rules/facts.js';
import { isLive } from '../../../store/rules/job-state.js';
import { isUndone, owesUndo } from '../../../store/rules/workflows.js';
import { NOTES } from '../../../store/steps/step-store.js';
import { findCycleOf, findCycles, type WaitGraph } from '../../../store/steps/wait-graph.js';
import { defined } from '../../../support/collections/defined.js';
import { filterOfNode } from '../cluster/node-documents.js';
import type { Database } from '../database.js';
import type { JobDocument } from '../documents.js';
import type { JobFilter } from '../jobs/job-filter.js';
import { viewsOf } from '../jobs/job-views.js';
import { sharesDebounceKey } from '../jobs/superseded-jobs.js';
import type { MongoMigrations } from '../migrations.js';
import { LIVE, progressOfBatches } from '../steps/batches.js';
import { reaching, signalsOf } from '../steps/step-documents.js';
import { applyLog, readDocuments } from '../steps/step-log.js';
import { readHeld } from '../steps/write-steps.js';
import { NO_CLUSTER, readCluster, readNodesFacts } from './cluster-facts.js';
import { checkSchema, checkServer } from './database-findings.js';
import { countPlainJobs, readBlockingParents, readJobsFacts } from './jobs-facts.js';
import { readKept } from '../history/needed.js';
import { readWithoutResults } from './owed-undos.js';

export class MongoReasons extends ReasonStore implements Examination {
  override readonly examination: Examination = this;

  constructor(
    private readonly database: Database,
    private readonly migrations: MongoMigrations,
    private readonly waitGraph: WaitGraph,
  ) {
    super();
  }

  override async job(id: string): Promise<JobFacts | undefined> {
    const facts = await this.database.request('app', () => readJobFacts(this.database, id));
    return facts && { ...facts, cycle: await findCycleOf(this.waitGraph, facts.job) };
  }

  schema(): Promise<FindingDraft[]> {
    return this.database.request('app', () => checkSchema(this.database, this.migrations));
  }

  server(): Promise<FindingDraft[]> {
    return this.database.request('app', () => checkServer(this.database));
  }

  nodes(): Promise<NodesFacts> {
    return this.database.request('app', () => readNodesFacts(this.database));
  }

  plainJobs(needsNoKey: boolean): Promise<JobCount[]> {
    return this.database.request('app', () => countPlainJobs(this.database, needsNoKey));
  }

  kept(before: ExpiryTimes): Promise<KeptFacts> {
    return this.database.request('app', () => readKept(this.database, before));
  }

  async jobs(): Promise<JobsFacts> {
    const { database } = this;
    const facts = await database.request('app', () => readJobsFacts(database));
    const parentIds = await database.request('app', () => readBlockingParents(database));
    return { ...facts, cycles: await findCycles(this.waitGraph, parentIds) };
  }
}

async function readJobFacts(database: Database, _id: string): Promise<JobFacts | undefined> {
  const projection = { payload: 0, result: 0, progress: 0, closed: { $slice: -1 } };
  const job = await database.jobs.findOne({ _id }, { projection });
  if (!job) return undefined;
  const orphaned = job.status === 'running' && (await isOrphaned(database, job));
  // A node that has finished the job and left since the first read has no bucket either.
  if (orphaned && (await readHeld(database, [{ id: _id, claimSeq: String(job.claimSeq) }], {})).size === 0)
    return await readJobFacts(database, _id);
  const { now } = database;
  const [view] = (await viewsOf(database, [job], now)) as [JobView];
  const isDue = job.status === 'pending' && job.scheduledAt <= now;
  const cluster = isLive(job) ? await readCluster(database, [job.name], isDue) : NO_CLUSTER;
  const records = isLive(job) ? [] : await readWithoutResults(database, job);
  return defined({
    ...ownFactsOf(view, job, now, isLive(job) && (await sharesDebounceKey(database, job)), job.scheduleHold),
    steps: await readStepFacts(database, job, view),
    isUndone: isUndone(records) || undefined,
    owesUndo: job.status === 'failed' && owesUndo(records),
    lastExecution: view.status === 'pending' ? job.closed?.[0] : undefined,
    orphaned,
    ahead: isDue ? await countAhead(database, job, cluster, now) : undefined,
    cluster,
  });
}

async function isOrphaned({ buckets, nodes }: Database, { bucketId = '' }: JobDocument): Promise<boolean> {
  const bucket = await buckets.findOne({ _id: bucketId });
  if (!bucket || bucket.status === 'lost' || bucket.drainer) return true;
  return !(await nodes.findOne(filterOfNode(bucket.node), { projection: { _id: 1 } }));
}

async function countAhead(database: Database, job: JobDocument, cluster: ClusterFacts, now: Date) {
  const { _id, lane } = job;
  const ranges = ([0, 1, 2, 3, 4] as const).flatMap((priority): JobFilter[] => {
    const until = aheadUntil(priority, job, cluster, now);
    return [
      { priority, scheduledAt: { $lt: until } },
      { priority, scheduledAt: until, _id: { $lt: _id } },
    ];
  });
  const options = { hint: 'queue', limit: MAX_COUNTED };
  let count = 0;
  for (const range of ranges)
    count += await database.jobs.countDocuments({ queue: 'plain', lane, ...range }, options);
  return Math.min(count, MAX_COUNTED);
}

async function readStepFacts(
  database: Database,
  job: JobDocument,
  { waitingFor, undoing }: JobView,
): Promise<StepFacts | undefined> {
  const waits = waitingFor?.reason === 'step' ? waitingFor.waits : [];
  if (waits.length === 0 && !undoing) return undefined;
  const waitNames = [...new Set(waits.map(({ step }) => step))];
  const names = [...waitNames, NOTES.undo];
  const documents = await readDocuments(database, [job], () => names);
  const stored = await applyLog(database, job, documents, { isWanted: (name) => names.includes(name) });
  const records = waitNames
    .flatMap((name) => stored.get(name) ?? [])
    .map(({ name, beganAt, error, failures }) => {
      const sinceMs =
        job.branches?.flatMap(({ step, sinceMs }) => (step === name ? (sinceMs ?? []) : [])) ?? [];
      const countsFromAt =
        sinceMs.length > 0 ? new Date(job.createdAt.getTime() - Math.max(...sinceMs)) : undefined;
      return defined({ name, beganAt, error, failures, countsFromAt });
    });
  const note = stored.get(NOTES.undo);
  const { error } = (parsed(note?.value) ?? {}) as { error?: string };
  const batchId = waits.find((wait) => wait.batchId)?.batchId;
  const batch = batchId === undefined ? undefined : await readBatch(database, batchId);
  const earlySignal = await findEarlySignal(database, job);
  return defined({ records, undo: note && defined({ beganAt: note.beganAt, error }), batch, earlySignal });
}

async function findEarlySignal(
  database: Database,
  { branches = [], createdAt }: JobDocument,
): Promise<StepFacts['earlySignal']> {
  const awaited = branches.filter(({ topic }) => topic).slice(0, MAX_CHECKED_SIGNALS);
  for (const { step, signal = '', key = '', topic = '', sinceMs = 0, ...scope } of awaited) {
    const early = await signalsOf(database).findOne(
      { topic, at: { $lt: new Date(createdAt.getTime() - sinceMs) }, ...reaching(scope) },
      { projection: { at: 1 }, sort: { at: -1 }, hint: 'topic' },
    );
    if (early) return { step, signal, key, sentAt: early.at };
  }
  return undefined;
}

async function readBatch(database: Database, id: string): Promise<StepFacts['batch']> {
  const [batch] = await progressOfBatches(database, [id]);
  const options = { projection: { _id: 1 }, hint: 'batch.id' };
  const example = await database.jobs.findOne({ 'batch.id': id, status: LIVE }, options);
  return batch && defined({ ...batch, exampleId: example?._id });
}
