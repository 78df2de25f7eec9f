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

  constructor(private readonly parts: Services<['store', 'schedules', 'handlers', 'events']>) {}

  get #isSupported(): boolean {
    return this.parts.store.testing?.rewindSchedules !== undefined && !isProduction();
  }

  /** Runs `register`, which stores the `@Recurring` schedules. Then resets them, in case an earlier test was killed. */
  async begin(node: () => Promise<NodeRef>, register: () => Promise<void>): Promise<void> {
    const { store, schedules, handlers } = this.parts;
    const ids = (this.#declaredIds = handlers.schedules().map(({ spec }) => spec.id));
    if (ids.length === 0 || !this.#isSupported) return await register();
    // The marks are set before the schedules are stored, so a parallel test that finds a schedule also finds its mark.
    const stored = new Set((await schedules.byIds(ids)).schedules.map(({ id }) => id));
    const marks = new Set((await store.nodes.nodes()).flatMap((other) => other.schedules));
    this.#removableIds = ids.filter((id) => !stored.has(id) || marks.has(markOf(id)));
    if (this.#removableIds.length > 0) await this.#list((this.#holder = await node()), []);
    await register();
    await this.#rewind(ids, [], 0);
  }

  /** Prevents other tests from resetting the due times of the schedules while this test uses them. */
  async hold(node: () => Promise<NodeRef>): Promise<void> {
    const ids = [...new Set([...this.#declaredIds, ...this.usedIds])];
    if (ids.length === 0 || !this.#isSupported) return;
    const holder = (this.#holder = await node());
    // A shared mark does no harm, so the marks are left out of this question.
    const other = await this.parts.store.testing?.holdSchedules?.(holder, ids);
    if (other) this.parts.events.logger.named('RatchetTester').warn('TEST_SCHEDULE_SHARED', other);
    if (this.#removableIds.length > 0) await this.#list(holder, ids);
  }

  /** @param offsetMs - How far the test has moved the clock. */
  async close(ownJobIds: readonly string[], offsetMs: number): Promise<void> {
    const holder = this.#holder;
    if (!holder) return;
    const { store, schedules } = this.parts;
    const removedIds = await this.#unshared(holder);
    // The marks stay until the schedules are deleted, so that a test that starts meanwhile stores and removes them again.
    const deleted = removedIds.length > 0 ? await schedules.delete(removedIds) : [];
    await store.testing?.erase?.({ jobIds: deleted.flatMap(({ canceled }) => canceled) });
    // If two tests end at the same time, the later test is then free to reset the schedules.
    await store.testing?.holdSchedules?.(holder, []);
    await this.#rewind([...this.#declaredIds, ...(offsetMs > 0 ? this.usedIds : [])], ownJobIds, offsetMs);
  }

  /** Returns those of the removable schedules that no other live node declares. */
  async #unshared(holder: NodeRef): Promise<readonly string[]> {
    while (this.#removableIds.length > 0) {
      const shared = (await this.#list(holder, this.#removableIds))?.scheduleId;
      if (shared === undefined) break;
      this.#removableIds = this.#removableIds.filter((id) => id !== shared && markOf(id) !== shared);
    }
    return this.#removableIds;
  }

  /** Lists these schedules and the marks for the node, and returns another live node that lists one of them. */
  async #list(node: NodeRef, ids: readonly string[]) {
    return await this.parts.store.testing?.holdSchedules?.(node, [...ids, ...this.#removableIds.map(markOf)]);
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
    await this.parts.store.testing?.rewindSchedules?.(plans, ownJobIds);
  }
}
