/**
 * Reads the state of jobs, nodes and limits from the memory store, for `explain` and `diagnose`. This store has no
 * database schema and no server, so the checks for those never report anything.
 */
import { readStoppedLimits } from '../../store/limits/stopped-limits.js';
import { recurrenceOf } from '../../jobs/definition/recurrence.js';
import { ENVELOPE_PREFIX } from '../../store/data-keys/data-key-store.js';
import type { JobView } from '../../store/jobs/job-control.js';
import type { LimitStore } from '../../store/limits/limit-store.js';
import type { NodeVitals } from '../../store/nodes/node-vitals.js';
import {
  type ClusterFacts,
  type Examination,
  type ExpiryTimes,
  type KeptFacts,
  FEATURE_WANTED_MS,
  type JobCount,
  MAX_CHECKED_FOR_PLAIN,
  type JobFacts,
  type JobsFacts,
  MAX_COUNTED,
  type NodeFacts,
  type NodesFacts,
  ReasonStore,
  type SampledJobs,
  type StepFacts,
  type WaitingJobs,
} from '../../store/operations/reason-store.js';
import { compareDue, isSuspect, parsed } from '../../store/rules/claims.js';
import { aheadUntil, asHeld, LOST_FOR_MS, ownFactsOf, RECENTLY_MS, workOf } from '../../store/rules/facts.js';
import { isAtWait } from '../../store/rules/job-state.js';
import { isUndone, owesUndo } from '../../store/rules/workflows.js';
import { NOTES } from '../../store/steps/step-store.js';
import { findCycleOf, findCycles, type WaitGraph } from '../../store/steps/wait-graph.js';
import { defined } from '../../support/collections/defined.js';
import { realTime } from '../../support/timing/clock.js';
import { ageMs, isSameNode, type MemoryNode } from './cluster-table.js';
import { matchingJobs } from './job-queries.js';
import type { MemoryJob } from './memory-job.js';
import { type MemoryData, type MemorySession, viewOf } from './memory-session.js';
import { countBacklog } from './memory-statistics.js';
import { findNeed, findOldestJob, sourceOf } from './retention.js';
import { isInTimeFor } from './steps/step-table.js';
import { ONLY_NO_VERSION } from '../../jobs/values/job-extras.js';

const MAX_EXACT_JOBS = 10_000;

export class MemoryReasons extends ReasonStore implements Examination {
  override readonly examination: Examination = this;
  readonly schema = () => Promise.resolve([]);
  readonly server = () => Promise.resolve([]);
  readonly #data: MemoryData;

  constructor(
    private readonly session: MemorySession,
    private readonly waitGraph: WaitGraph,
    private readonly limits: Pick<LimitStore, 'list' | 'keys'>,
  ) {
    super();
    this.#data = session.data;
  }

  override async job(id: string): Promise<JobFacts | undefined> {
    const facts = await this.session.run((now): JobFacts | undefined => {
      const { jobs, cluster } = this.#data;
      const job = jobs.get(id);
      if (!job) return undefined;
      const view = viewOf(this.#data, job, now);
      const { status, bucketId } = job.state;
      const owner = cluster.buckets.get(bucketId ?? '')?.ref.node;
      const nodes = this.#clusterFacts([job.job.name], now);
      return defined({
        ...ownFactsOf(view, job.state, now, jobs.sharesDebounceKey(job), job.scheduleHold),
        isUndone: job.steps && isUndone(job.steps.records),
        owesUndo: status === 'failed' && owesUndo(job.steps?.records ?? []),
        steps: this.#stepFacts(job, view),
        lastExecution: view.status === 'pending' ? job.executions.at(-1) : undefined,
        orphaned: status === 'running' && !(owner && cluster.node(owner)),
        ahead: status === 'pending' && job.scheduledAt <= now ? this.#countAhead(job, nodes, now) : undefined,
        cluster: nodes,
      });
    });
    return facts && { ...facts, cycle: await findCycleOf(this.waitGraph, facts.job) };
  }

  nodes(): Promise<NodesFacts> {
    return this.session.run((now) => ({
      now,
      cluster: this.#clusterFacts([], now),
      crashed: this.#data.cluster.departures
        .filter(({ crashed, seenAt }) => crashed && ageMs(seenAt, now) < RECENTLY_MS)
        .map(({ node, seenAt, draining }) => ({ node, seenAt, draining })),
      wantedFeatures: [...this.#data.cluster.features]
        .flatMap(([name, { isActive, wantedAt }]) =>
          !isActive && ageMs(wantedAt, now) < FEATURE_WANTED_MS ? name : [],
        )
        .sort(),
      archive: this.session.data.archive?.state,
      lostBuckets: this.#data.cluster
        .bucketsWhere((_, { status, statusAt }) => status === 'lost' && ageMs(statusAt, now) > LOST_FOR_MS)
        .map(({ ref: { id, lane, node } }) => ({ id, lane, node: node.id })),
    }));
  }

  plainJobs(needsNoKey: boolean): Promise<JobCount[]> {
    return this.session.run((now) => {
      const { jobs, dataKeys, lastIdBeforeKeys } = this.#data;
      if (dataKeys.size === 0 && !needsNoKey) return [];
      const counts = new Map<string, number>();
      let left = MAX_CHECKED_FOR_PLAIN;
      for (const { id, createdAt, job } of matchingJobs(jobs, {}, now)) {
        if (id <= lastIdBeforeKeys || left-- === 0) break;
        const { name, payload, metadata } = job;
        const isPlain =
          payload === 'null'
            ? metadata !== undefined &&
              metadata !== ONLY_NO_VERSION &&
              !metadata.includes(ENVELOPE_PREFIX) &&
              !recurrenceOf(JSON.parse(metadata))
            : !payload.startsWith(`"${ENVELOPE_PREFIX}`);
        if (isPlain && ageMs(createdAt, now) <= RECENTLY_MS) counts.set(name, (counts.get(name) ?? 0) + 1);
      }
      return [...counts].map(([name, count]) => ({ name, count }));
    });
  }

  kept(before: ExpiryTimes): Promise<KeptFacts> {
    const data = this.#data;
    return this.session.run((now) => {
      const oldest = findOldestJob(data);
      return {
        jobs: [...data.jobs.all].flatMap((job) => {
          const need = (job.state.endedAt ?? now) < before[sourceOf(job)] && findNeed(data, job);
          return need ? { id: job.id, need } : [];
        }),
        signals: [...data.steps.signals.values()].flat().filter(({ at }) => at < before.signals.getTime())
          .length,
        oldestJob: oldest && { id: oldest.id, createdAt: oldest.createdAt },
      };
    });
  }

  async jobs(): Promise<JobsFacts> {
    const { jobs, limits, schedules, batches } = this.#data;
    const { parentIds, ...facts } = await this.session.run((now) => {
      const waiting = this.#groupWaitingJobs(now);
      const failed = new Map<string, number>();
      const recently = { from: new Date(now.getTime() - RECENTLY_MS) };
      for (const { job } of [...matchingJobs(jobs, { statuses: ['failed'], ended: recently }, now)].slice(
        0,
        MAX_COUNTED,
      ))
        failed.set(job.name, (failed.get(job.name) ?? 0) + 1);
      const queues = [...limits.queues.byId.values()];
      return {
        now,
        waiting,
        sample: this.#sample(now),
        cluster: this.#clusterFacts([...new Set(waiting.map(({ name }) => name))], now),
        backlog: waiting.some(({ limited, dueAt }) => limited && dueAt <= now)
          ? countBacklog(this.#data, now)
          : undefined,
        blockedQueues: queues.flatMap(({ failed: [job], jobs: { size } }) => {
          const [permit] = job?.state.limits?.turns ?? [];
          if (!job || !permit || size === 0) return [];
          return {
            limit: permit.limit,
            key: permit.key || undefined,
            jobId: job.id,
            failedAt: job.state.endedAt ?? now,
          };
        }),
        failed: [...failed]
          .map(([name, count]) => ({ name, count }))
          .sort((one, other) => other.count - one.count),
        owedUndos: [...matchingJobs(jobs, { statuses: ['failed'] }, now)]
          .filter(({ steps }) => steps && owesUndo(steps.records))
          .sort((one, other) => Number(other.state.endedAt) - Number(one.state.endedAt))
          .map(({ id, job }) => ({ id, name: job.name })),
        heldJobs: [...jobs.live].flatMap(({ job, state }) => asHeld(job, state)),
        brokenSchedules: [...schedules.byId].flatMap(([id, { fault, removedAt }]) =>
          fault && !removedAt ? { id, fault } : [],
        ),
        // Every deadlock includes a parent that waits for its children while other jobs are queued behind that parent.
        // So the search for cycles starts from these parents, with the oldest batch first.
        parentIds: [...batches.openIds].flatMap((id) => {
          const parent = jobs.get(batches.byId.get(id)?.state.parentId ?? '');
          return parent && (limits.queues.of(parent)?.jobs.size ?? 0) > 1 ? parent.id : [];
        }),
      };
    });
    const stopped = await readStoppedLimits(this.limits);
    return { ...facts, ...stopped, cycles: await findCycles(this.waitGraph, parentIds) };
  }

  /**
   * Groups the pending jobs by lane, name, version and priority, and returns one entry for each group, based on its
   * oldest job. If a limit blocks that job, the group gets an extra entry with the count 0. The extra entry is based on
   * the oldest job that only needs a free slot.
   */
  #groupWaitingJobs(now: Date): WaitingJobs[] {
    const { jobs, limits } = this.#data;
    const startable = new Set(limits.startable(now));
    const groups = jobs.lanes().flatMap((lane) =>
      jobs.streams(lane).flatMap((stream): WaitingJobs[] => {
        const pending = [...stream.jobs].filter(
          ({ state }) => state.status === 'pending' && !isAtWait(state, now),
        );
        const groupOf = (job: MemoryJob, count: number): WaitingJobs => ({
          ...workOf(job.job, job.state),
          count,
          exampleId: job.id,
          dueAt: job.scheduledAt,
          limited: stream.kind === 'limited',
          cause: job.scheduledAt <= now ? limits.waitingFor(job)?.cause : undefined,
        });
        const oldest = pending[0] && groupOf(pending[0], pending.length);
        const firstStartable = pending.find((job) => startable.has(job));
        if (!oldest) return [];
        return firstStartable && oldest.cause !== 'claim' ? [oldest, groupOf(firstStartable, 0)] : [oldest];
      }),
    );
    return groups.sort((one, other) => one.dueAt.getTime() - other.dueAt.getTime());
  }

  #sample(now: Date): SampledJobs[] {
    const all = [...this.#data.jobs.live].filter(
      ({ state: { status }, scheduledAt, scheduleHold }) =>
        (status === 'paused' && !scheduleHold) || (status === 'pending' && scheduledAt <= now),
    );
    // A prime number does not fall into step with tenants that take turns.
    const weight = all.length > MAX_EXACT_JOBS ? 101 : 1;
    return all.flatMap(({ job, tenant, state: { lane, status, limits } }, index) => {
      const state = status === 'paused' ? status : limits ? 'limited' : 'due';
      return index % weight === 0 ? { lane, name: job.name, tenant, state, count: 1, weight } : [];
    });
  }

  #countAhead(job: MemoryJob, cluster: ClusterFacts, now: Date): number {
    let count = 0;
    for (const { kind, priority, jobs } of this.#data.jobs.streams(job.state.lane)) {
      const last = { id: job.id, priority, scheduledAt: aheadUntil(priority, job.state, cluster, now) };
      for (const other of kind === 'plain' ? jobs : []) {
        if (count === MAX_COUNTED || compareDue(other, last) >= 0) break;
        count += 1;
      }
    }
    return count;
  }

  #stepFacts(job: MemoryJob, { waitingFor, undoing }: JobView): StepFacts | undefined {
    const { steps, createdAt } = job;
    const waits = waitingFor?.reason === 'step' ? waitingFor.waits : [];
    if (!steps || (waits.length === 0 && !undoing)) return undefined;
    const undo = steps.stored.get(NOTES.undo);
    const batch = this.#data.batches.progress(waits.find(({ batchId }) => batchId)?.batchId ?? '');
    const [example] = batch ? this.#data.batches.jobsOf(batch.id, 'live') : [];
    return defined({
      records: [...new Set(waits.flatMap(({ step }) => steps.stored.get(step) ?? []))].map(
        ({ record, beganAt }) => {
          const { name, error, failures } = record;
          const sinceMs = (steps.waits.get(name) ?? []).flatMap((branch) => branch.sinceMs ?? []);
          const countsFromAt =
            sinceMs.length > 0 ? new Date(createdAt.getTime() - Math.max(...sinceMs)) : undefined;
          return defined({ name, beganAt, error, failures, countsFromAt });
        },
      ),
      earlySignal: this.#findEarlySignal(job),
      undo:
        undo &&
        defined({ beganAt: undo.beganAt, error: (parsed(undo.record.value) as { error?: string }).error }),
      batch: batch && defined({ ...batch, exampleId: example?.id }),
    });
  }

  #findEarlySignal(job: MemoryJob): StepFacts['earlySignal'] {
    for (const wait of job.steps?.branches ?? []) {
      const { step, signal = '', key = '', sinceMs = 0 } = wait;
      const sent = this.#data.steps.signalsFor(wait);
      const early = sent.findLast((moment) => !isInTimeFor(job, sinceMs, moment));
      if (early) return { step, signal, key, sentAt: new Date(early.at) };
    }
    return undefined;
  }

  #clusterFacts(names: readonly string[], now: Date): ClusterFacts {
    const { nodes, pausedLanes, departures } = this.#data.cluster;
    return {
      nodes: [...nodes.values()]
        .map((node) => this.#nodeFacts(node, now))
        .sort((one, other) => (one.id < other.id ? -1 : 1)),
      pausedLanes: [...pausedLanes].map(([lane, pausedAt]) => ({ lane, pausedAt })),
      lastHandlers: names.flatMap((name) => {
        const last = departures.find(({ handlers }) => handlers.includes(name));
        return last ? { name, node: last.node, seenAt: last.seenAt } : [];
      }),
    };
  }

  #nodeFacts(node: MemoryNode, now: Date): NodeFacts {
    const { id, state, drainedAt, heartbeatAt, registration } = node;
    const { lanes, handlers, schedules, disabled, features, profile, graceMs } = registration;
    const { vitals } = node.lastHeartbeat ?? {};
    const buckets = this.#data.cluster.bucketsWhere((ref) => isSameNode(ref.node, node));
    return defined({
      id,
      state,
      drainedAt,
      heartbeatAt,
      lanes,
      handlers,
      schedules,
      disabled,
      features,
      profile,
      startedAt: node.startedAt,
      graceMs: graceMs || this.session.context.graceMs,
      silent: ageMs(heartbeatAt, now) > (graceMs || this.session.context.graceMs),
      vitals: parsed(vitals?.text) as NodeVitals | undefined,
      vitalsAt: vitals && new Date(now.getTime() - (realTime.monotonicMs() - vitals.takenMs)),
      buckets: buckets.map(({ ref: { id: bucketId, lane, priority, kind = 'standard' }, status }) => {
        const running = this.#data.jobs.runningIn(bucketId);
        const count = (which: (job: MemoryJob) => boolean): number =>
          Math.min(running.filter(which).length, profile?.slots ?? 0);
        const claimed = count(({ job }) => !profile?.chunked?.includes(job.name));
        return defined({
          lane,
          priority,
          kind,
          status,
          claimed,
          suspects: count((job) => isSuspect(job.state)),
        });
      }),
    });
  }
}
