/**
 * Reads the data that `explain` needs, using only the public store interfaces. Used for custom stores that have no
 * `ReasonStore`, and by the test kit. Those interfaces provide neither slot usage nor node stats, so a due job that
 * some node can run is always reported as `queued`.
 */
import type { HandlerRegistry } from '../../jobs/handler-registry.js';
import { tenantOf } from '../../jobs/job-extras.js';
import type { BucketStore } from '../../store/buckets/bucket-store.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import type { NodeRegistry } from '../../store/nodes/node-registry.js';
import {
  type JobFacts,
  type NodeFacts,
  ReasonStore,
  type Work,
} from '../../store/operations/reason-store.js';
import { findCycleOf, type WaitGraph } from '../../store/steps/wait-graph.js';
import { defined } from '../../support/collections/defined.js';

type Nodes = (work: Work, now: Date) => Promise<readonly NodeFacts[]>;

export class PortReasonStore extends ReasonStore {
  override readonly examination = undefined;

  constructor(
    private readonly parts: {
      readonly store: Pick<JobRecords, 'get' | 'executions' | 'now'>;
      readonly nodes: Nodes;
      readonly buckets?: BucketStore | undefined;
      readonly waitGraph?: WaitGraph | undefined;
      /** The store's own reasons, if it has them. Only they know about expiry, early signals and an owed undo. */
      readonly reasons?: Pick<ReasonStore, 'job'> | undefined;
    },
  ) {
    super();
  }

  override async job(id: string): Promise<JobFacts | undefined> {
    const { store, nodes, buckets, waitGraph } = this.parts;
    const job = await store.get(id);
    if (!job) return undefined;
    const now = await store.now();
    const lanes = (await buckets?.lanes()) ?? [];
    const pausedLanes = lanes.flatMap(({ name, pausedAt }) => (pausedAt ? [{ lane: name, pausedAt }] : []));
    const lastExecution = (await store.executions(id)).at(-1);
    const own = await this.parts.reasons?.job(id);
    const earlySignal = own?.steps?.earlySignal;
    return {
      now,
      job: { ...job, ...defined({ hasSteps: own?.job.hasSteps }) },
      ...defined({
        firstDueAt: own?.firstDueAt,
        expiresInMs: own?.expiresInMs,
        tenant: tenantOf(job.metadata),
        isUndone: own?.isUndone,
        owesUndo: own?.owesUndo,
        steps: earlySignal && { records: [], earlySignal },
      }),
      lastExecution,
      cycle: waitGraph && (await findCycleOf(waitGraph, job)),
      cluster: { nodes: await nodes(job, now), pausedLanes, lastHandlers: [] },
    };
  }
}

const serving = (lanes: readonly string[]): Pick<NodeFacts, 'lanes' | 'buckets'> => ({
  lanes,
  buckets: lanes.map((lane) => ({ lane, kind: 'standard', status: 'active' })),
});

/** Uses the nodes that the store lists, and assumes that each node has an active bucket for each of its lanes. */
export function listedNodes(store: Pick<NodeRegistry, 'nodes'>, graceMs: number): Nodes {
  return async () =>
    (await store.nodes()).map((node) => ({
      ...node,
      ...serving(node.lanes),
      silent: node.heartbeatAgeMs > graceMs,
    }));
}

/**
 * Treats this process as the only node, for the test kit. The node is always alive, serves every lane and has unlimited
 * slots.
 */
export function singleNode(id: string, handlers: HandlerRegistry): Nodes {
  return ({ lane }, now) => {
    const definitions = handlers.all().map(({ definition }) => definition);
    return Promise.resolve([
      {
        id,
        state: 'running',
        heartbeatAt: now,
        silent: false,
        ...serving([lane]),
        handlers: definitions.map(({ name }) => name),
        profile: {
          steps: true,
          hashedKeys: true,
          versions: definitions.map(({ version }) => version),
          expiresInMs: Object.fromEntries(
            definitions.flatMap(({ name, expiresInMs }) =>
              expiresInMs === undefined ? [] : [[name, expiresInMs]],
            ),
          ),
          slots: Infinity,
          lanes: [],
        },
      },
    ]);
  };
}
