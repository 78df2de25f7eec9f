/**
 * The facts for `explain` from the public ports alone: for a job store of the app's own, and for the test kit. Those ports know
 * neither slots nor vitals, so a due job that some node can run is `queued`.
 */
import type { HandlerRegistry } from '../../jobs/handler-registry.js';
import type { BucketStore } from '../../store/bucket-store.js';
import type { JobRecords } from '../../store/job-records.js';
import type { NodeRegistry } from '../../store/node-registry.js';
import { type JobFacts, type NodeFacts, ReasonStore, type Work } from '../../store/reason-store.js';
import { findCycleOf, type WaitGraph } from '../../store/wait-graph.js';

type Nodes = (work: Work, now: Date) => Promise<readonly NodeFacts[]>;

export class PortReasonStore extends ReasonStore {
  override readonly examination = undefined;

  constructor(
    private readonly parts: {
      readonly store: Pick<JobRecords, 'get' | 'executions' | 'now'>;
      readonly nodes: Nodes;
      readonly buckets?: BucketStore | undefined;
      readonly waitGraph?: WaitGraph | undefined;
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
    return {
      now,
      job,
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

/** The nodes that a store lists, each taken to serve its lanes. */
export function listedNodes(store: Pick<NodeRegistry, 'nodes'>, graceMs: number): Nodes {
  return async () =>
    (await store.nodes()).map((node) => ({
      ...node,
      ...serving(node.lanes),
      silent: node.heartbeatAgeMs > graceMs,
    }));
}

/** This process as the only node: always alive, in every lane, with room for everything. */
export function loneNode(id: string, handlers: HandlerRegistry): Nodes {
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
        profile: { versions: definitions.map(({ version }) => version), slots: Infinity, lanes: [] },
      },
    ]);
  };
}
