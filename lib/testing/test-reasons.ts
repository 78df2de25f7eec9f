/**
 * Supplies the facts for `explain` in the test kit. The tester is not a real node: it sends no heartbeats and has no
 * slots. So the store's own view of the cluster would blame a missing node, and this process stands in as the only node.
 */
import type { HandlerRegistry } from '../jobs/handler-registry.js';
import { tenantOf } from '../jobs/values/job-extras.js';
import type { Services } from '../nest/services.js';
import type { JobFacts, NodeFacts, ReasonSource } from '../store/operations/reason-store.js';
import { findCycleOf } from '../store/steps/wait-graph.js';
import { defined } from '../support/collections/defined.js';

type TestReasonsParts = Services<['store', 'nodeId', 'handlers']>;

export function testReasons(parts: TestReasonsParts): ReasonSource {
  return { job: (id) => factsOf(id, parts), examination: undefined };
}

async function factsOf(
  id: string,
  { store, nodeId, handlers }: TestReasonsParts,
): Promise<JobFacts | undefined> {
  const job = await store.jobs.get(id);
  if (!job) return undefined;
  const now = await store.jobs.now();
  const lanes = await store.buckets.lanes();
  const pausedLanes = lanes.flatMap(({ name, pausedAt }) => (pausedAt ? [{ lane: name, pausedAt }] : []));
  const lastExecution = (await store.jobs.executions(id)).at(-1);
  // Only the store's own facts know about expiry, early signals and an owed undo.
  const own = await store.reasons.job(id);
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
    cycle: await findCycleOf(store.waitGraph, job),
    cluster: { nodes: [singleNode(nodeId, handlers, job.lane, now)], pausedLanes, lastHandlers: [] },
  };
}

/** Describes this process as a node that is alive, serves the lane and has unlimited slots. */
function singleNode(id: string, handlers: HandlerRegistry, lane: string, now: Date): NodeFacts {
  const definitions = handlers.all().map(({ definition }) => definition);
  return {
    id,
    state: 'running',
    heartbeatAt: now,
    silent: false,
    lanes: [lane],
    buckets: [{ lane, kind: 'standard', status: 'active' }],
    handlers: definitions.map(({ name }) => name),
    profile: {
      versions: definitions.map(({ version }) => version),
      expiresInMs: Object.fromEntries(
        definitions.flatMap(({ name, expiresInMs }) =>
          expiresInMs === undefined ? [] : [[name, expiresInMs]],
        ),
      ),
      priorityBoostMs: 0,
      slots: Infinity,
      lanes: [],
    },
  };
}
