/**
 * Implements `ReasonStore` for PostgreSQL, which gathers the facts for `explain` and `diagnose`. The queries use the
 * app's connections, one connection at a time. Queries about jobs and nodes wait at most two seconds for a lock.
 */
import { isRatchetError } from '../../../errors/catalogue.js';
import { readStoppedLimits } from '../../../store/limits/stopped-limits.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import {
  type ClusterFacts,
  type Examination,
  type ExpiryTimes,
  type KeptFacts,
  type JobCount,
  type JobFacts,
  type JobsFacts,
  NO_SLOT_MS,
  type NodesFacts,
  ReasonStore,
  type StepFacts,
  type WaitingJobs,
} from '../../../store/operations/reason-store.js';
import { findCycleOf, findCycles } from '../../../store/steps/wait-graph.js';
import { type FindingDraft, skewMsOf } from '../../../store/findings/finding.js';
import {
  endSessionAdvice,
  partitionsMissing,
  schemaFindings,
  type ServerFacts,
  serverFindings,
} from './database-findings.js';
import type { Clock } from '../../../support/timing/clock.js';
import { holderOf } from '../control/one-job.js';
import { readArchiveState } from '../history/postgres-archive.js';
import { PostgresWaitGraph } from '../limits/postgres-wait-graph.js';
import { limitKeys, listLimits } from '../limits/read-limits.js';
import { SCHEMA_VERSION } from '../migrations/index.js';
import { Migrator } from '../migrations/migrator.js';
import { findById } from '../query/by-id.js';
import { whatJobsWaitFor, withWaitingFor } from '../query/waiting-jobs.js';
import { ownTransaction, type PostgresSession } from '../session.js';
import { readBacklog } from '../statistics/backlog.js';
import type { StartableJobs } from '../statistics/limited-backlog.js';
import type { MakeStatement } from '../sql/statements.js';
import {
  selectClusterFacts,
  selectJobFacts,
  selectJobsFacts,
  selectKept,
  selectNodesFacts,
  selectPlainJobs,
  selectSample,
  selectServerFacts,
  selectStepFacts,
} from './facts-sql.js';

const NO_CLUSTER: ClusterFacts = { nodes: [], pausedLanes: [], lastHandlers: [] };
/** The maximum number of job names for which `diagnose` looks up the last node that had a handler. */
const MAX_NAMES = 200;
/**
 * `diagnose` sorts the jobs that wait for limits into groups. It looks up why they wait for at most this many groups.
 */
const MAX_GROUPS = 200;

export class PostgresReasonStore extends ReasonStore implements Examination {
  override readonly examination: Examination = this;

  /**
   * @param graceMs - How long a node may miss heartbeats before it counts as dead. Used for nodes that have not stored
   * their own value.
   */
  constructor(
    private readonly session: PostgresSession,
    private readonly clock: Pick<Clock, 'now'>,
    private readonly graceMs: number,
  ) {
    super();
  }

  override async job(id: string): Promise<JobFacts | undefined> {
    const facts = await ownTransaction(
      this.session,
      async (inside) => {
        const found = await findById(
          id,
          this.session.offsetMs,
          (bound) => this.#read<Omit<JobFacts, 'cluster'> | undefined>(selectJobFacts, [id, bound], inside),
          Boolean,
        );
        if (!found) return undefined;
        const { name, endedAt } = found.job;
        const [job = found.job] = await withWaitingFor(this.session, [found.job], this.session.byApp(inside));
        return {
          ...found,
          job,
          steps: await this.#steps(inside, job),
          cycle: await findCycleOf(this.#waitGraph(inside), job),
          cluster: endedAt ? NO_CLUSTER : await this.#cluster(inside, [name], isDue(found)),
        };
      },
      'plan',
    );
    if (!facts || !isDue(facts)) return facts;
    const holder = await holderOf(this.session, id);
    return { ...facts, holder, holderAdvice: holder && endSessionAdvice(holder.pid) };
  }

  async schema(): Promise<FindingDraft[]> {
    const { schemaName: schema } = this.session;
    const found = await new Migrator(this.session, 'check').migrate().then(
      () => SCHEMA_VERSION,
      (error: unknown) => {
        if (isRatchetError(error, 'SCHEMA_OLDER')) return error.found;
        throw error;
      },
    );
    return [...schemaFindings({ schema, found, needed: SCHEMA_VERSION })];
  }

  async server(): Promise<FindingDraft[]> {
    const requestedAt = this.clock.now();
    const { now, ...facts } = await this.#read<Omit<ServerFacts, 'skewMs'> & { now: Date }>(
      selectServerFacts,
      [this.session.schema],
    );
    return [...serverFindings({ ...facts, skewMs: skewMsOf(requestedAt, now, this.clock.now()) })];
  }

  nodes(): Promise<NodesFacts> {
    return ownTransaction(
      this.session,
      async (inside) => {
        const cluster = await this.#cluster(inside, []);
        const coordinatorAdvice =
          'LISTEN needs a direct connection to PostgreSQL, or a connection pooler in session mode.';
        return {
          cluster: { ...cluster, nodes: cluster.nodes.map((node) => ({ ...node, coordinatorAdvice })) },
          ...(await this.#read<Omit<NodesFacts, 'cluster'>>(selectNodesFacts, [], inside)),
          archive: await readArchiveState(this.session, this.session.byApp(inside)),
        };
      },
      'plan',
    );
  }

  async jobs(): Promise<JobsFacts> {
    const { hasStoppedLimit, hasPartitions, ...found } = await ownTransaction(
      this.session,
      async (inside) => {
        const facts = await this.#read<
          Omit<JobsFacts, 'cluster'> & Record<'hasStoppedLimit' | 'hasPartitions', boolean>
        >(selectJobsFacts, [this.session.schema], inside);
        const names = [...new Set(facts.waiting.map(({ name }) => name))].slice(0, MAX_NAMES);
        const someAreDue = facts.waiting.some(({ dueAt }) => dueAt <= facts.now);
        const limited = facts.waiting.filter((jobs) => jobs.limited && jobs.dueAt <= facts.now);
        const ids = limited.slice(0, MAX_GROUPS).map(({ exampleId }) => exampleId);
        const waits = await whatJobsWaitFor(this.session.byApp(inside), this.session, ids);
        const waiting = facts.waiting.map((jobs) => ({ ...jobs, cause: waits.get(jobs.exampleId)?.cause }));
        const isBehind = waiting.some(({ dueAt }) => facts.now.getTime() - dueAt.getTime() >= NO_SLOT_MS);
        const needsBacklog = isBehind && limited.length > 0;
        const backlog = needsBacklog
          ? await readBacklog(this.session.byApp(inside), this.session)
          : undefined;
        const graph = this.#waitGraph(inside);
        const cluster = await this.#cluster(inside, names, someAreDue);
        const needsSample = isBehind && cluster.nodes.some(({ silent }) => !silent);
        return {
          ...facts,
          ...(await this.#read<Pick<JobsFacts, 'sample'>>(selectSample, [needsSample], inside)),
          backlog: backlog?.streams,
          cycles: await findCycles(graph, await graph.blockingParents()),
          waiting: withStartable(waiting, backlog?.startable ?? [], facts.now),
          cluster,
        };
      },
    );
    const stopped = await readStoppedLimits({
      list: async () => (hasStoppedLimit || found.blockedQueues?.length ? listLimits(this.session) : []),
      keys: (limit, which) => limitKeys(this.session, limit, which),
    });
    return {
      ...found,
      ...stopped,
      findings: hasPartitions ? [] : [partitionsMissing(this.session.schema)],
    };
  }

  plainJobs(needsNoKey: boolean): Promise<JobCount[]> {
    return ownTransaction(this.session, (inside) => this.#read(selectPlainJobs, [needsNoKey], inside));
  }

  kept({ history, deadLetter, signals }: ExpiryTimes): Promise<KeptFacts> {
    const times = [history, deadLetter, signals].map((time) => time.toISOString());
    return ownTransaction(this.session, (inside) => this.#read(selectKept, times, inside));
  }

  async #steps(
    inside: StoreTransaction,
    { id, waitingFor, undoing }: JobFacts['job'],
  ): Promise<StepFacts | undefined> {
    const waits = waitingFor?.reason === 'step' ? waitingFor.waits : [];
    if (waits.length === 0 && !undoing) return undefined;
    const batchId = waits.find((wait) => wait.batchId)?.batchId ?? null;
    return this.#read(selectStepFacts, [id, waits.map(({ step }) => step), batchId], inside);
  }

  #waitGraph(inside: StoreTransaction): PostgresWaitGraph {
    return new PostgresWaitGraph(this.session, this.session.byApp(inside));
  }

  #cluster(inside: StoreTransaction, names: readonly string[], countJobs = false): Promise<ClusterFacts> {
    return this.#read(selectClusterFacts, [this.graceMs, names, countJobs], inside);
  }

  async #read<Facts>(
    statement: MakeStatement,
    parameters: readonly unknown[],
    inside?: StoreTransaction,
  ): Promise<Facts> {
    const [row] = await this.session.app(statement, [this.session.offsetMs, ...parameters], inside);
    return (row && JSON.parse(row['facts'] as string, revive)) as Facts;
  }
}

function isDue({ job, now }: Pick<JobFacts, 'job' | 'now'>): boolean {
  return (job.status === 'waiting' || job.status === 'pending') && job.scheduledAt <= now;
}

/**
 * A `JSON.parse` reviver that turns timestamps into dates, and parses the node stats (`vitals`), which are stored as
 * plain text. A key that users choose may also end in `At`, but such keys never have string values.
 */
function revive(key: string, value: unknown): unknown {
  if (typeof value !== 'string') return value;
  if (key === 'vitals') return JSON.parse(value);
  return key === 'now' || key.endsWith('At') ? new Date(value) : value;
}

/**
 * Adds entries for jobs that their limits would allow to start, but that have no free slot. `diagnose` looks only at
 * the oldest job in each group of waiting jobs. If a limit blocks that job, `diagnose` would otherwise not notice that
 * other jobs of the group lack a slot.
 */
function withStartable(
  groups: readonly WaitingJobs[],
  startable: readonly StartableJobs[],
  now: Date,
): WaitingJobs[] {
  const kindOf = ({ name, lane, priority }: WaitingJobs | StartableJobs): string =>
    [name, lane, priority].join('\0');
  const oldest = new Map(startable.toReversed().map((jobs) => [kindOf(jobs), jobs]));
  const hidden = groups.flatMap((group): WaitingJobs[] => {
    const jobs = group.limited && group.cause !== 'claim' ? oldest.get(kindOf(group)) : undefined;
    if (!jobs) return [];
    // The extra entry has a count of 0, because its jobs are already counted in the group that it was derived from.
    return [
      {
        ...group,
        count: 0,
        cause: 'claim',
        exampleId: jobs.exampleId,
        dueAt: new Date(now.getTime() - jobs.dueMs),
      },
    ];
  });
  return [...groups, ...hidden].sort((a, b) => a.dueAt.getTime() - b.dueAt.getTime());
}
