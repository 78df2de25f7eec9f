/**
 * Undoes what a test does to the schedules of a shared store: it removes the `@Recurring` schedules that only tests have
 * declared, and resets due times that the test clock has moved. `SharedStore` owns this class. A schedule that another
 * live node declares is never removed.
 */
import type { Services } from '../nest/services.js';
import { RuleCache } from '../schedules/time/recurrence-rule.js';
import type { NodeRef } from '../store/nodes/membership.js';
import { isProduction } from '../support/input/environment.js';

/** A tester's node lists this text among its schedules if a test has stored the schedule. The last such test removes it. */
const markOf = (id: string): string => `#stored by a test: ${id}`;

export class SharedSchedules {
  /** The ids of the schedules that this application has created, changed or fired. */
  readonly usedIds = new Set<string>();
  #declaredIds: readonly string[] = [];
  #removableIds: readonly string[] = [];
  #holder: NodeRef | undefined;

  constructor(private readonly parts: Services<['options', 'store', 'schedules', 'handlers', 'events']>) {}

  get #isSupported(): boolean {
    return !isProduction();
  }

  /** Runs `register`, which stores the `@Recurring` schedules. Then resets them, in case an earlier test was killed. */
  async begin(node: () => Promise<NodeRef>, register: () => Promise<void>): Promise<void> {
    const { store, schedules, handlers } = this.parts;
    const ids = (this.#declaredIds = handlers.schedules().map(({ spec }) => spec.id));
    if (ids.length === 0 || !this.#isSupported) return await register();
    // A test lists its marks from before it stores a schedule until it has removed that schedule. So the nodes are read
    // both before and after the schedules, in case a parallel test starts or ends meanwhile.
    const before = await store.nodes.nodes();
    const rows = (await schedules.byIds(ids)).schedules;
    const stored = new Set(rows.map(({ id }) => id));
    const listed = new Set([...before, ...(await store.nodes.nodes())].flatMap((other) => other.schedules));
    this.#removableIds = ids.filter((id) => !stored.has(id) || listed.has(markOf(id)));
    if (this.#removableIds.length > 0) await this.#listWithMarks((this.#holder = await node()), []);
    await register();
    await this.#rewind(ids, [], 0);
    // A worker without these decorators would keep the schedules dormant, and their jobs paused.
    const hasWorker = before.some(
      ({ graceMs, schedules: own }) => graceMs && ids.some((id) => !own.includes(id)),
    );
    if (hasWorker || rows.some(({ dormantSince }) => dormantSince)) await this.hold(node);
  }

  /** Prevents other tests from resetting the due times of the schedules while this test uses them. */
  async hold(node: () => Promise<NodeRef>): Promise<void> {
    const ids = [...new Set([...this.#declaredIds, ...this.usedIds])];
    if (ids.length === 0 || !this.#isSupported) return;
    const other = await this.#listWithMarks((this.#holder = await node()), ids);
    await this.parts.schedules.updateDormancy();
    // A test that only lists the same mark does not use the schedule.
    if (other && ids.includes(other.scheduleId))
      this.parts.events.logger.named('RatchetTester').warn('TEST_SCHEDULE_SHARED', other);
  }

  /** @param offsetMs - How far the test has moved the clock. */
  async close(ownJobIds: readonly string[], offsetMs: number): Promise<void> {
    const holder = this.#holder;
    if (holder) {
      await this.#listWithMarks(holder, []);
      await this.#removeUnshared(holder);
      // Two tests that end at the same time have each left the schedules to the other. So each withdraws, and looks again.
      await this.parts.store.testing.holdSchedules(holder, []);
      await this.#removeUnshared(holder);
    }
    const ids = [...(holder ? this.#declaredIds : []), ...this.usedIds];
    if (this.#isSupported) await this.#rewind(ids, ownJobIds, offsetMs);
  }

  /** Deletes those of the removable schedules that no other live node lists, with their jobs that have not run. */
  async #removeUnshared(holder: NodeRef): Promise<void> {
    if (this.#removableIds.length === 0) return;
    const { options, store, schedules } = this.parts;
    const nodes = await store.nodes.nodes();
    // The tester's node has just sent a heartbeat. Unlike the store's clock, that time is not moved by the test.
    const nowMs = Number(nodes.find(({ id }) => id === holder.id)?.heartbeatAt ?? 0);
    const listed = nodes.flatMap(({ id, heartbeatAt, graceMs = 0, schedules: ids }) => {
      const isLive = nowMs - Number(heartbeatAt) <= Math.max(graceMs, options.engine.heartbeat.graceMs);
      return isLive && id !== holder.id ? ids : [];
    });
    const isShared = (id: string): boolean => listed.includes(id) || listed.includes(markOf(id));
    const unshared = this.#removableIds.filter((id) => !isShared(id));
    this.#removableIds = this.#removableIds.filter(isShared);
    if (unshared.length === 0) return;
    const deleted = await schedules.delete(unshared);
    await store.testing.erase({ jobIds: deleted.flatMap(({ canceled }) => canceled) });
  }

  /** Replaces the node's list with these schedules and the marks. Returns another live node that lists one of them. */
  async #listWithMarks(node: NodeRef, ids: readonly string[]) {
    return await this.parts.store.testing.holdSchedules(node, [...ids, ...this.#removableIds.map(markOf)]);
  }

  async #rewind(ids: readonly string[], ownJobIds: readonly string[], offsetMs: number): Promise<void> {
    if (ids.length === 0) return;
    const { now: travelled, schedules } = await this.parts.schedules.byIds([...new Set(ids)]);
    const now = new Date(travelled.getTime() - offsetMs);
    const rules = new RuleCache();
    const plans = schedules.map((row) => {
      const rule = row.enabled && row.scope === 'cluster' && !row.fault ? rules.of(row) : undefined;
      return { id: row.id, nextAt: rule?.next(now, row.anchor) };
    });
    await this.parts.store.testing.rewindSchedules(plans, ownJobIds);
  }
}
