/**
 * The entry point of `schedules/` for the worker. `WorkerNode` uses it to register, start and stop the recurring
 * schedules of this node.
 */
import { type AnnotatedSchedule, NO_EXPRESSION } from '../jobs/definition/recurrence.js';
import type { ClaimedJob } from '../store/queue/exchange.js';
import type { NodeRef } from '../store/nodes/membership.js';
import { LEASE_MS } from './due-round.js';
import type { NodeRun } from './node-schedule.js';
import { NodeScopeRunner } from './node-scope-runner.js';
import { PostponedSchedules } from './postponed-schedules.js';
import { notifyScheduleDue, RECURRING_LANE } from './recurring-parts.js';
import { RecurringRunner } from './recurring-runner.js';
import { ScheduleAgreement, type ScheduleAgreementParts } from './schedule-agreement.js';
import { requireExpressions } from './schedule-overrides.js';
import { ScheduleRegistration, type ScheduleRegistrationParts } from './schedule-registration.js';
import { DormancyWatch } from './schedule-upkeep.js';
import { RuleCache } from './time/recurrence-rule.js';

export interface NodeRecurringParts extends Omit<ScheduleAgreementParts, 'rules' | 'isPostponed'> {
  /** Runs the handler for one occurrence of a schedule with the scope `node`. */
  readonly run: (job: ClaimedJob) => NodeRun;
  /** Records in the node's registration that the node has saved its schedules. */
  readonly confirmSchedules: () => Promise<void>;
}

/**
 * How long a newly started node waits before it fires schedules, so that older nodes go first. Only the node that holds
 * a lease may fire. The wait is longer than that lease, so an older node can take it over even if its holder has just
 * been killed.
 */
const NEWCOMER_YIELDS_MS = LEASE_MS + 500;
/** Nodes that started within this time of each other count as equally old. */
const SAME_START_MS = 1_000;

/**
 * Manages the recurring schedules of one node. It registers the node's `@Recurring` methods, takes part in firing the
 * cluster's schedules, and runs the schedules with the scope `node`.
 */
export class NodeRecurring {
  readonly #parts: NodeRecurringParts & Pick<ScheduleRegistrationParts, 'rules' | 'yielded'>;
  readonly #agreement: ScheduleAgreement;
  readonly #postponed: PostponedSchedules;
  readonly #dormancy: DormancyWatch;
  #runner: RecurringRunner | undefined;
  #nodeScopeRunner: NodeScopeRunner | undefined;
  #unregister: () => void = () => {};
  #held = false;
  #yieldMs = 0;
  #stopped = false;
  #stopping: Promise<void> | undefined;

  constructor(parts: NodeRecurringParts) {
    // This is checked here, because the registration cannot fail the boot once it has had to wait for the database.
    requireExpressions(parts.annotated);
    const rules = new RuleCache();
    this.#agreement = new ScheduleAgreement({
      ...parts,
      rules,
      isPostponed: (id) => this.#postponed.has(id),
    });
    this.#parts = { ...parts, rules, yielded: this.#agreement.yielded };
    this.#postponed = new PostponedSchedules(this.#parts, () => this.dueIn(0));
    this.#dormancy = new DormancyWatch(parts);
  }

  /** The number of handlers of schedules with the scope `node` that are still running. */
  get running(): number {
    return this.#nodeScopeRunner?.running ?? 0;
  }

  /** When this process first registered. Its later registrations pass that time on, to keep its rank among the nodes. */
  get bootedAtMs(): number | undefined {
    return this.#agreement.bootedAtMs;
  }

  /**
   * Saves this node's `@Recurring` schedules in the database, and only then wakes the dormant ones. Call this before the
   * node starts to run jobs.
   *
   * @throws The errors of {@link ScheduleRegistration.register}.
   */
  async register(until: ScheduleRegistrationParts['until'], node: NodeRef): Promise<void> {
    const { annotated, messages } = this.#parts;
    const registration = new ScheduleRegistration({ ...this.#parts, until });
    await this.#agreement.join(node, until, () => registration.register(annotated));
    const { postponed } = registration;
    this.#postponed.add(postponed);
    const saved = annotated.filter(
      ({ spec }) => spec.expression !== NO_EXPRESSION && !postponed.has(spec.id),
    );
    await this.#wake(until, saved);
    // If a schedule was due just before this node started, this node would count that run as missed. An older node can
    // still fire the run normally, so let the older nodes go first.
    const hasOlderNodes = await this.#olderNodesRun(node).catch(() => false);
    if (hasOlderNodes) this.#yieldMs = NEWCOMER_YIELDS_MS;
    // The older nodes have no timer for a schedule that has just woken. They must also learn of a change, so that they
    // can undo it if this node leaves before their next heartbeat.
    if (registration.hasChangedAny || (hasOlderNodes && annotated.length > 0)) notifyScheduleDue(messages);
  }

  /**
   * Wakes this node's schedules, and restores those that were removed or deleted. Call this after the node has registered
   * again, or after its heartbeats have resumed.
   *
   * @throws The errors of {@link ScheduleRegistration.restore}.
   */
  async restore(until: ScheduleRegistrationParts['until']): Promise<void> {
    this.#agreement.expectNews();
    await this.#wake(until, this.#parts.annotated);
    this.dueIn(0);
  }

  /** Wakes this node's schedules, and then restores those of `expected` that were removed or deleted while they were dormant. */
  async #wake(
    until: ScheduleRegistrationParts['until'],
    expected: readonly AnnotatedSchedule[],
  ): Promise<void> {
    const { annotated, store, confirmSchedules } = this.#parts;
    if (annotated.length === 0) return;
    await until('registration of schedules', confirmSchedules);
    await until('registration of schedules', () => store.updateDormancy());
    const registration = new ScheduleRegistration({ ...this.#parts, until });
    await registration.restore(expected);
    this.#postponed.add(registration.postponed);
  }

  /** Starts running the schedules. If they are already running, switches them to the node's new id or epoch. */
  startAs(node: NodeRef): void {
    if (this.#stopped) return;
    this.#postponed.startAs(node);
    this.#agreement.startAs(node);
    this.#dormancy.start();
    this.#dormancy.nodesChanged();
    if (this.#runner) {
      this.#runner.rename(node);
      return;
    }
    const parts = this.#parts;
    this.#runner = new RecurringRunner(node, {
      ...parts,
      beforeFiring: async (due) => {
        await this.#dormancy.beforeFiring(due);
        await this.#agreement.beforeFiring(due);
      },
    });
    this.#runner.hold(this.#held);
    this.#runner.start(this.#yieldMs);
    const nodeScopeRunner = new NodeScopeRunner(parts.annotated, { ...parts, nodeId: node.id });
    this.#nodeScopeRunner = nodeScopeRunner;
    nodeScopeRunner.start();
    this.#unregister = parts.messages.onWakeupOf(RECURRING_LANE, () => nodeScopeRunner.changed());
  }

  /**
   * Makes the node check the schedules in `ms` milliseconds, because the database has reported that a schedule is due
   * then.
   */
  dueIn(ms: number): void {
    this.#runner?.dueIn(ms);
  }

  /**
   * Suspends the firing of cluster schedules while `held` is true, which means that the database is not acknowledging
   * this node's heartbeats. Schedules with the scope `node` keep running.
   */
  hold(held: boolean): void {
    this.#held = held;
    this.#runner?.hold(held);
  }

  /**
   * Stops firing schedules and starting new runs. Resolves when no request to fire schedules is in flight, and the
   * lease for firing them is released.
   */
  stop(): Promise<void> {
    return (this.#stopping ??= this.#stop());
  }

  async #stop(): Promise<void> {
    this.#stopped = true;
    this.#unregister();
    this.#postponed.stop();
    this.#nodeScopeRunner?.stop();
    await Promise.all([this.#runner?.stop(), this.#agreement.stop(), this.#dormancy.stop()]);
  }

  /** Resolves when no handler of a schedule with the scope `node` is running. */
  async whenIdle(): Promise<void> {
    await this.#nodeScopeRunner?.whenIdle();
  }

  /** Aborts the running handlers of schedules with the scope `node`, because the node is shutting down. */
  abort(): void {
    this.#nodeScopeRunner?.abort();
  }

  /** True if another live node started before this node. All times come from the database's clock. */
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
