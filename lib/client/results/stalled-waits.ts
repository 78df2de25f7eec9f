/**
 * Warns when `result()` waits for a job that cannot start until somebody acts. `ResultWaiter` calls this file during
 * long waits. An obstacle counts only if two checks in a row find it, so that a restart of the workers causes no warning.
 */
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import type { Explanation } from '../../diagnosis/explanation.js';

export const STALL_CHECK_MS = 30_000;
/** Each checked job costs a query, so only the longest waits are checked. */
const MAX_CHECKED_JOBS = 3;
const OBSTACLES = new Set([
  'no_node',
  'no_handler',
  'version_too_new',
  'node_drained',
  'paused',
  'schedule_dormant',
  'lane_paused',
]);

export class StalledWaits {
  #stalledIds = new Set<string>();

  constructor(
    private readonly explain: (id: string) => Promise<Explanation>,
    private readonly logger: EngineLogger,
  ) {}

  /** Takes the awaited jobs, with the longest wait first. Never rejects, because the poll for results reports outages. */
  async check(ids: readonly string[]): Promise<void> {
    const before = this.#stalledIds;
    this.#stalledIds = new Set();
    for (const id of ids.slice(0, MAX_CHECKED_JOBS)) {
      const why = await this.explain(id).catch(() => undefined);
      const isBlocked = why?.reason === 'limit' && (why.cause === 'paused' || why.cause === 'blocked');
      if (!why || !(isBlocked || OBSTACLES.has(why.reason))) continue;
      this.#stalledIds.add(id);
      if (before.has(id))
        this.logger.warn('RESULT_STALLED', { id, cause: why.reason, sentence: why.sentence, fix: why.fix });
    }
  }
}
