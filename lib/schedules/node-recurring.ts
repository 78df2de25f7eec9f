import type { AnnotatedSchedule } from '../jobs/recurrence.js';
import type { ClaimedJob } from '../store/exchange.js';
import type { NodeRef } from '../store/membership.js';
import type { NodeRegistry } from '../store/node-registry.js';
import { LEASE_MS } from './due-round.js';
import type { NodeRun } from './node-schedule.js';
import { NodeScopeRunner } from './node-scope-runner.js';
import { RECURRING_LANE, type RecurringParts } from './recurring-parts.js';
import { RecurringRunner } from './recurring-runner.js';
import { ScheduleRegistration, type ScheduleRegistrationParts } from './schedule-registration.js';
import { RuleCache } from './time/recurrence-rule.js';

export interface NodeRecurringParts extends RecurringParts {
  readonly annotated: readonly AnnotatedSchedule[];
  /** Runs an occurrence of scope `node`. */
  readonly run: (job: ClaimedJob) => NodeRun;
  readonly nodes: Pick<NodeRegistry, 'nodes'>;
  readonly graceMs: number;
}

/** Longer than the lease of a node that was just killed. */
const NEWCOMER_YIELDS_MS = LEASE_MS + 500;
/** Nodes that began within this time of each other know the same. */
const SAME_START_MS = 1_000;

/**
 * The recurring schedules of one node, for the engine: registers those of its methods, fires what is due in the cluster, and
 * runs what each node runs for itself.
 */
export class NodeRecurring {
  readonly #parts: NodeRecurringParts & { readonly rules: RuleCache };
  #runner: RecurringRunner | undefined;
  #ofNode: NodeScopeRunner | undefined;
  #unregister: () => void = () => {};
  #held = false;
  #yieldMs = 0;
  #stopped = false;

  constructor(parts: NodeRecurringParts) {
    this.#parts = { ...parts, rules: new RuleCache() };
  }

  /** Bodies of scope `node` that have not ended. */
  get running(): number {
    return this.#ofNode?.running ?? 0;
  }

  /** Before the node serves. @throws as {@link ScheduleRegistration.register} */
  async register(until: ScheduleRegistrationParts['until'], node: NodeRef): Promise<void> {
    await new ScheduleRegistration({ ...this.#parts, until }).register(this.#parts.annotated);
    // To a newcomer what was due before it came is missed; those who were there know better, and go first.
    if (await this.#olderNodesRun(node).catch(() => false)) this.#yieldMs = NEWCOMER_YIELDS_MS;
  }

  /** When the node has registered again. @throws as {@link ScheduleRegistration.restore} */
  async restore(until: ScheduleRegistrationParts['until']): Promise<void> {
    await new ScheduleRegistration({ ...this.#parts, until }).restore(this.#parts.annotated);
    this.dueIn(0);
  }

  /** Begins, or goes on in the name of another node. */
  attend(node: NodeRef): void {
    if (this.#stopped) return;
    if (this.#runner) {
      this.#runner.rename(node);
      return;
    }
    const parts = this.#parts;
    this.#runner = new RecurringRunner(node, parts);
    this.#runner.hold(this.#held);
    this.#runner.start(this.#yieldMs);
    const ofNode = new NodeScopeRunner(parts.annotated, { ...parts, nodeId: node.id });
    this.#ofNode = ofNode;
    ofNode.start();
    this.#unregister = parts.messages.onWakeupOf(RECURRING_LANE, () => ofNode.changed());
  }

  /** The database says that something is due in so many milliseconds. */
  dueIn(ms: number): void {
    this.#runner?.dueIn(ms);
  }

  /** True: this node's heartbeats are not acknowledged. What it runs for itself goes on. */
  hold(held: boolean): void {
    this.#held = held;
    this.#runner?.hold(held);
  }

  /** No further firing and no further run. Resolves when no request is under way. */
  async stop(): Promise<void> {
    this.#stopped = true;
    this.#unregister();
    this.#ofNode?.stop();
    await this.#runner?.stop();
  }

  /** No body of scope `node` runs. */
  async whenIdle(): Promise<void> {
    await this.#ofNode?.whenIdle();
  }

  /** The node stops: bodies of scope `node` are told. */
  abort(): void {
    this.#ofNode?.abort();
  }

  /** Whether nodes live that began before this one, all by the database's clock. */
  async #olderNodesRun(ref: NodeRef): Promise<boolean> {
    const nodes = await this.#parts.nodes.nodes();
    const own = nodes.find(({ id }) => id === ref.id);
    return nodes.some(({ id, state, startedAt, heartbeatAgeMs }) => {
      const earlierMs = own ? own.startedAt.getTime() - startedAt.getTime() : 0;
      const alive = state === 'running' && heartbeatAgeMs < this.#parts.graceMs;
      return id !== ref.id && alive && earlierMs > SAME_START_MS;
    });
  }
}
