/**
 * Registers the `@Recurring` schedules that a node could not compare or write at its start, because a data key was
 * unavailable. `NodeRecurring` owns this class. Until the key is back, the stored schedules stay as they are.
 */
import type { AnnotatedSchedule } from '../jobs/definition/recurrence.js';
import type { NodeRef } from '../store/nodes/membership.js';
import type { NodeRegistry } from '../store/nodes/node-registry.js';
import { Alarm, inOwnContext, realTime } from '../support/timing/clock.js';
import { ScheduleRegistration, type ScheduleRegistrationParts, shownIds } from './schedule-registration.js';

const RETRY_MS = 1_000;

export interface PostponedSchedulesParts extends Omit<ScheduleRegistrationParts, 'until'> {
  readonly annotated: readonly AnnotatedSchedule[];
  readonly nodes: Pick<NodeRegistry, 'nodes'>;
  readonly graceMs: number;
}

export class PostponedSchedules {
  readonly #ids = new Set<string>();
  // The key comes from a real KMS, so the retries use real time instead of the replaceable clock.
  readonly #alarm = new Alarm(realTime, { background: true });
  #node: NodeRef | undefined;

  /** @param onRegistered - Called after a schedule may have been written. */
  constructor(
    private readonly parts: PostponedSchedulesParts,
    private readonly onRegistered: () => void,
  ) {}

  add(ids: ReadonlySet<string>): void {
    if (ids.size === 0) return;
    for (const id of ids) this.#ids.add(id);
    this.parts.logger.warn('SCHEDULES_POSTPONED', { ids: shownIds([...ids]) });
    this.#planRetry();
  }

  has(id: string): boolean {
    return this.#ids.has(id);
  }

  startAs(node: NodeRef): void {
    this.#node = node;
    this.#planRetry();
  }

  stop(): void {
    this.#node = undefined;
    this.#alarm.clear();
  }

  #planRetry(): void {
    if (this.#node && this.#ids.size > 0)
      inOwnContext(() => this.#alarm.set(RETRY_MS, () => void this.#retry()));
  }

  /** Never rejects. */
  async #retry(): Promise<void> {
    try {
      await this.#register();
    } catch (error) {
      if (this.#node)
        this.parts.logger.warn('SCHEDULES_NOT_REGISTERED', { ids: shownIds([...this.#ids]), error });
    }
    this.#planRetry();
  }

  async #register(): Promise<void> {
    const ofNewerNodes = await this.#declaredByNewerNodes();
    if (ofNewerNodes.length > 0) {
      // A readable row means that the key is back, so the newer node is about to register the schedule.
      const { schedules } = await this.parts.store.byIds(ofNewerNodes);
      for (const { id, template } of schedules) if (!template.unreadable) this.#ids.delete(id);
    }
    if (!this.#node) return;
    const own = this.parts.annotated.filter(
      ({ spec }) => this.#ids.has(spec.id) && !ofNewerNodes.includes(spec.id),
    );
    const registration = new ScheduleRegistration({ ...this.parts, until: (_, step) => step() });
    await registration.register(own);
    const done = own.filter(({ spec }) => !registration.postponed.has(spec.id));
    for (const { spec } of done) this.#ids.delete(spec.id);
    if (done.length > 0) this.onRegistered();
  }

  /**
   * Normally the node that starts last decides what a schedule looks like. So this node must not undo a deploy that has
   * begun since its own start.
   */
  async #declaredByNewerNodes(): Promise<string[]> {
    const nodes = await this.parts.nodes.nodes();
    const own = nodes.find(({ id }) => id === this.#node?.id);
    const newer = nodes.filter(
      ({ startedAt, heartbeatAgeMs }) =>
        !own || (startedAt > own.startedAt && heartbeatAgeMs < this.parts.graceMs),
    );
    return [...this.#ids].filter((id) => newer.some(({ schedules }) => schedules.includes(id)));
  }
}
