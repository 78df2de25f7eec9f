/**
 * Keeps the stored schedules in line with the live nodes, and warns if those nodes disagree about the times. `NodeRecurring`
 * owns this class.
 *
 * The expression, the time zone and `enabled` stay while a deciding node (see `decidingVotes`) has them. Otherwise the newest
 * deciding node applies, and without such a node the schedule is suspended. All nodes compute the same result, so no write
 * is undone.
 *
 * The nodes do not publish the job, the payload and the other options, because a payload can be secret. So the deciding node
 * that booted last puts its own declaration back, for example after a canary has left.
 */
import type { AnnotatedSchedule, ScheduleSpec } from '../jobs/definition/recurrence.js';
import type { NodeRef, NodeView } from '../store/nodes/membership.js';
import type { NodeRegistry } from '../store/nodes/node-registry.js';
import type { ScheduleRow } from '../store/schedules/schedule-store.js';
import { within } from '../support/timing/clock.js';
import { notifyScheduleDue, RECURRING_LANE, type RecurringParts } from './recurring-parts.js';
import {
  isComparable,
  isRecent,
  isSameDeclaration,
  resumingWrite,
  type ScheduleRegistrationParts,
} from './schedule-registration.js';
import { beforeSuspension, leavingSuspended, suspending, warnOfRunsLeftOut } from './schedule-suspension.js';
import {
  AGREE_ON_SCHEDULE,
  decidingVotes,
  describeDisagreement,
  describeTiming,
  inBootOrder,
  liveNodes,
  type Vote,
  votesOf,
} from './schedule-votes.js';
import type { RuleCache } from './time/recurrence-rule.js';

const WHERE = 'comparison of schedules';
/** The longest time for which a check delays due schedules or a shutdown. */
const MAX_WAIT_MS = 1_000;
/** After this many writes in one check, the next heartbeat continues. */
const MAX_WRITES = 5;

export interface ScheduleAgreementParts extends RecurringParts {
  readonly annotated: readonly AnnotatedSchedule[];
  readonly nodes: Pick<NodeRegistry, 'nodes' | 'setNodeState'>;
  readonly rules: RuleCache;
  readonly graceMs: number;
  readonly convergenceMs: number;
  /** True while this node cannot save its own declaration, because a data key is unavailable. */
  readonly isPostponed: (id: string) => boolean;
}

/**
 * While all nodes agree, a check only follows a change in the number of nodes or in the schedules. While they disagree about a
 * schedule, a check also follows each heartbeat, and precedes each firing of that schedule and this node's shutdown.
 */
export class ScheduleAgreement {
  /** The ids of the schedules that this node disables without deciding. Its registration must not switch them off. */
  readonly yielded = new Set<string>();
  readonly #own: ReadonlyMap<string, ScheduleSpec>;
  readonly #disputed = new Set<string>();
  readonly #suspended = new Set<string>();
  /** The ids of the schedules that some node has enabled since this node started. */
  readonly #onceEnabled = new Set<string>();
  /** The disagreement that was last logged, by schedule id. */
  readonly #warned = new Map<string, string>();
  #node: NodeRef | undefined;
  #bootedAtMs: number | undefined;
  /** The number of nodes at the last check. Undefined if that check has not completed. */
  #nodeCount: number | undefined;
  /** True if a schedule may have changed since the last check. A node can come and go between two heartbeats. */
  #hasNews = false;
  #checking: Promise<void> | undefined;
  #listeners: (() => void)[] | undefined;
  #stopped = false;

  constructor(private readonly parts: ScheduleAgreementParts) {
    const specs = parts.annotated.map(({ spec }) => spec).filter(({ scope }) => scope === 'cluster');
    this.#own = new Map(specs.map((spec) => [spec.id, spec]));
  }

  /** When this process first registered, by the database's clock. Undefined until the first check. */
  get bootedAtMs(): number | undefined {
    return this.#bootedAtMs;
  }

  /** Runs `register`, which saves this node's schedules, and then compares them with those of the other nodes. */
  async join(
    node: NodeRef,
    until: ScheduleRegistrationParts['until'],
    register: () => Promise<void>,
  ): Promise<void> {
    this.#node = node;
    if ([...this.#own.values()].some(({ enabled }) => !enabled)) {
      const nodes = await until(WHERE, () => this.parts.nodes.nodes());
      for (const [id, votes] of votesOf(this.#live(nodes)))
        if (
          this.#own.get(id)?.enabled === false &&
          decidingVotes(votes).every((vote) => vote.node !== node.id)
        )
          this.yielded.add(id);
    }
    await register();
    if (this.#own.size > 0) await until(WHERE, () => this.#settle());
  }

  startAs(node: NodeRef): void {
    this.#node = node;
    if (this.#own.size === 0) return;
    this.#listeners ??= [
      this.parts.messages.onWakeupOf(RECURRING_LANE, () => this.expectNews()),
      this.parts.events.on('beat', ({ nodes }) => {
        if (nodes !== this.#nodeCount || this.#hasNews || this.#disputed.size > 0) void this.#check();
      }),
    ];
  }

  /** Makes a check follow the next heartbeat, because a schedule may have changed. */
  expectNews(): void {
    this.#hasNews = true;
  }

  /** If the check changes a due schedule, the store then refuses to fire that schedule under its old revision. */
  async beforeFiring(due: readonly ScheduleSpec[]): Promise<void> {
    if (due.some((spec) => this.#disputed.has(spec.id) || this.#differs(spec)))
      await within(this.parts.clock, MAX_WAIT_MS, this.#checkAfresh());
  }

  /** Hands the disputed schedules over to the remaining nodes. Never rejects. */
  async stop(): Promise<void> {
    for (const unregister of this.#listeners ?? []) unregister();
    if (this.#disputed.size + this.#suspended.size > 0)
      await within(this.parts.clock, MAX_WAIT_MS, this.#handOver());
    this.#stopped = true;
  }

  /** The other nodes must see that this node is leaving before it writes. Otherwise they would undo the write. */
  async #handOver(): Promise<void> {
    if (this.#node) await this.parts.nodes.setNodeState(this.#node, 'draining');
    await this.#checkAfresh();
    if (this.#suspended.size > 0) await this.#leaveSuspended();
  }

  async #leaveSuspended(): Promise<void> {
    const { store, nodes, rules, graceMs, convergenceMs } = this.parts;
    const { now, schedules } = await store.byIds([...this.#suspended]);
    const votes = votesOf(liveNodes(await nodes.nodes(), graceMs));
    const writes = schedules
      .filter((row) => !votes.has(row.id) && !row.template.unreadable && isRecent(row, now, convergenceMs))
      .flatMap(
        (row) => leavingSuspended(this.#asPlainAsOwn(row), now, rules, this.#onceEnabled.has(row.id)) ?? [],
      );
    if (writes.length > 0 && !this.#isStopped()) await store.write(writes);
  }

  /** A stored template does not say whether its job has `encrypted: false`. */
  #asPlainAsOwn(row: ScheduleRow): ScheduleRow {
    const { name, isPlain } = this.#own.get(row.id)?.template ?? {};
    return {
      ...row,
      template: { ...row.template, ...(isPlain && name === row.template.name && { isPlain }) },
    };
  }

  /** A check that is already running may have read the nodes too early, so another check follows it. */
  async #checkAfresh(): Promise<void> {
    await this.#checking;
    await this.#check();
  }

  #check(): Promise<void> {
    const { faults } = this.parts;
    return (this.#checking ??= this.#settle()
      .then(() => faults.worked(WHERE))
      .catch((error: unknown) => {
        if (!this.#isStopped()) faults.failed(WHERE, error);
      })
      .finally(() => (this.#checking = undefined)));
  }

  /**
   * The schedules are read before the nodes, so every node that has written a schedule is listed. Both are read again
   * after a write, because a node may have started meanwhile and found nothing to change.
   */
  async #settle(): Promise<void> {
    const { store, messages } = this.parts;
    this.#nodeCount = undefined;
    this.#hasNews = false;
    for (let round = 0; round < MAX_WRITES && !this.#isStopped(); round += 1) {
      const { now, schedules } = await store.byIds([...this.#own.keys()]);
      if (this.#isStopped()) return;
      const nodes = await this.parts.nodes.nodes();
      if (this.#isStopped()) return;
      this.#bootedAtMs ??= nodes.find(({ id }) => id === this.#node?.id)?.startedAt.getTime();
      const votes = votesOf(this.#live(nodes));
      const rows = schedules.filter((row) => isComparable(row) && this.#hasValidRule(row));
      const writes = rows.flatMap((row) => {
        const spec = row.template.unreadable ? undefined : this.#wanted(row, votes.get(row.id) ?? []);
        const write = spec && resumingWrite(spec, row, now, this.parts);
        return write ? { row, write: spec.enabled ? write : suspending(write, row, now) } : [];
      });
      if (writes.length === 0) {
        this.#noteDisputes(rows, nodes);
        for (const row of rows) this.#warn(row, votes.get(row.id) ?? []);
        return;
      }
      const outcomes = await store.write(writes.map(({ write }) => write));
      for (const { row, write } of writes.filter((_, index) => outcomes[index] === 'written')) {
        if (write.spec.enabled) await warnOfRunsLeftOut(this.parts, row, write, now);
      }
      notifyScheduleDue(messages);
    }
  }

  /** Returns what the schedule has to become, or undefined if this node leaves the schedule as it is. */
  #wanted(row: ScheduleRow, votes: readonly Vote[]): ScheduleSpec | undefined {
    const own = this.#own.get(row.id);
    // Until the node has started, its registration writes the declarations.
    const isRegistered = this.#listeners !== undefined && !this.parts.isPostponed(row.id);
    if (own?.enabled && isRegistered && decidingVotes(votes).at(-1)?.node === this.#node?.id) return own;
    const change = this.#changeOf(row, votes);
    return change && { ...this.#asPlainAsOwn(row), ...change };
  }

  #changeOf(row: ScheduleRow, votes: readonly Vote[]): Partial<ScheduleSpec> | undefined {
    const deciding = decidingVotes(votes);
    const stored = describeTiming(row);
    if (votes.length === 0 || deciding.some(({ settings }) => describeTiming(settings) === stored))
      return undefined;
    const newest = deciding.at(-1);
    if (!newest?.settings.enabled) return { enabled: false };
    const { expression, timeZone, fromMs, untilMs } = newest.settings;
    const [from, until] = [fromMs, untilMs].map((ms) => (ms === undefined ? undefined : new Date(ms)));
    return { enabled: true, expression, timeZone, from, until };
  }

  /** Returns the nodes that count, oldest first, or no nodes while the list lacks this node and its settings. */
  #live(nodes: readonly NodeView[]): NodeView[] {
    const own = nodes.find(({ id }) => id === this.#node?.id);
    return own?.scheduleSettings ? inBootOrder(liveNodes(nodes, this.parts.graceMs)) : [];
  }

  /** A drained node keeps a dispute open, because it can come back without changing the number of nodes. */
  #noteDisputes(rows: readonly ScheduleRow[], nodes: readonly NodeView[]): void {
    const votes = votesOf(nodes);
    this.#nodeCount = nodes.length;
    this.#disputed.clear();
    this.#suspended.clear();
    for (const row of rows) {
      if (row.enabled) this.#onceEnabled.add(row.id);
      else if (beforeSuspension(row, this.parts.rules)) this.#suspended.add(row.id);
      const differs = ({ settings }: Vote): boolean => this.#differs(settings);
      const own = this.#own.get(row.id);
      const isForeign = own?.enabled && !row.template.unreadable && !isSameDeclaration(own, row);
      if (isForeign || this.#differs(row) || votes.get(row.id)?.some(differs)) this.#disputed.add(row.id);
    }
  }

  #warn(row: ScheduleRow, votes: readonly Vote[]): void {
    const sentence = describeDisagreement(row.id, votes, row);
    const timings = new Set(votes.map(({ settings }) => describeTiming(settings)));
    const key = [describeTiming(row), ...[...timings].sort()].join();
    if (sentence && this.#warned.get(row.id) !== key)
      this.parts.logger.warn('SCHEDULE_DISPUTED', { sentence, fix: AGREE_ON_SCHEDULE });
    this.#warned.set(row.id, key);
  }

  #differs(other: Vote['settings']): boolean {
    const own = this.#own.get(other.id);
    return own !== undefined && describeTiming(own) !== describeTiming(other);
  }

  /** A schedule with an invalid rule is left alone, so that its next firing reports the schedule as broken. */
  #hasValidRule(row: ScheduleRow): boolean {
    try {
      this.parts.rules.of(row);
      return true;
    } catch {
      return false;
    }
  }

  #isStopped(): boolean {
    return this.#stopped;
  }
}
