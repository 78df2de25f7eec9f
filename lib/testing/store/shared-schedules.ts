import { showValue } from '../../errors/show-value.js';
import { type HandlerRegistry } from '../../jobs/handler-registry.js';
import { jsonText } from '../../jobs/json-writer.js';
import { loggerOf } from '../../logging/line-logger.js';
import { Throttle } from '../../logging/throttle.js';
import { RuleCache } from '../../recurring/rule-cache.js';
import { type JobStore, type NodeRef } from '../../store/job-store.js';
import { PostgresJobStore } from '../../store/postgres/postgres-job-store.js';
import { type PostgresSession } from '../../store/postgres/postgres-session.js';
import { eraseJobs } from '../../store/postgres/statements/retention.js';
import { holdSchedules, rewindSchedules } from '../../store/postgres/statements/schedules/rewind.js';
import { type ScheduleStore } from '../../store/schedule-store.js';
import { type WorkerSettings } from '../../worker/settings.js';

interface SharedSchedulesParts {
  readonly store: JobStore;
  readonly schedules: ScheduleStore;
  readonly handlers: HandlerRegistry;
  readonly settings: WorkerSettings;
}

/** The rows of an application's annotated schedules outlive a test: it neither finds nor leaves them in the future. */
export class SharedSchedules {
  readonly #rules = new RuleCache();
  #isHeld = false;
  readonly #once = new Throttle();

  private constructor(
    private readonly parts: SharedSchedulesParts,
    private readonly session: PostgresSession,
    private readonly ids: readonly string[],
  ) {}

  /** Undefined: there are none, or they are not a test's to set back. */
  static of(parts: SharedSchedulesParts): SharedSchedules | undefined {
    const { store, handlers } = parts;
    const ids = handlers.schedules().map(({ spec }) => spec.id);
    if (ids.length === 0 || process.env['NODE_ENV'] === 'production') return undefined;
    return store instanceof PostgresJobStore ? new SharedSchedules(parts, store.session, ids) : undefined;
  }

  /** A test that was killed has not set them back. */
  begin(): Promise<void> {
    return this.#rewind([]);
  }

  async hold(node: NodeRef): Promise<void> {
    this.#isHeld = true;
    const [other] = await this.session.app(holdSchedules, [this.#graceMs, node.id, this.ids]);
    if (!other || !this.#once.allows()) return;
    loggerOf('RatchetTester').warn(
      `node ${showValue(other['node'])} uses schedule ${showValue(other['schedule'])} too, so this test may miss occurrences: ` +
        'close that application, or give the test a schema of its own',
    );
  }

  async end(node: NodeRef, ownJobs: readonly string[]): Promise<void> {
    if (!this.#isHeld) return;
    // First, so that of two tests that end at once one sees no other.
    await this.session.app(holdSchedules, [this.#graceMs, node.id, []]);
    await this.#rewind(ownJobs);
  }

  get #graceMs(): number {
    return this.parts.settings.heartbeat.graceMs;
  }

  async #rewind(ownJobs: readonly string[]): Promise<void> {
    const { now: travelled, schedules } = await this.parts.schedules.byIds(this.ids);
    const now = new Date(travelled.getTime() - this.session.offsetMs);
    const plans = schedules.map((row) => {
      const rule = row.enabled && row.scope === 'cluster' && !row.fault ? this.#rules.of(row) : undefined;
      return { id: row.id, next_at: rule?.next(now, row.anchor) };
    });
    const left = await this.session.app(rewindSchedules, [this.#graceMs, jsonText(plans), ownJobs]);
    if (left.length > 0) await this.session.app(eraseJobs, [left.map((job) => job['id'])]);
  }
}
