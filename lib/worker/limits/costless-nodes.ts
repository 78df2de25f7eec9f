/**
 * Warns if a live node of 0.4.0 has a handler for a job that has a cost on this node. `NodeLimits` calls this at each of its checks.
 *
 * Such a node never gets a job that already has its cost, because that job is reserved. But it can be the first to claim a job from a
 * schedule, from SQL or from an old process, and then runs that job under its own limits.
 */
import { RATE_COST } from '../../jobs/rules/costs.js';
import type { DeclaredLimit } from '../../store/limits/limit-store.js';
import type { NodeRegistry } from '../../store/nodes/node-registry.js';
import type { Examination } from '../../store/operations/reason-store.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';

export interface CostlessNodesParts {
  readonly nodes: Pick<NodeRegistry, 'nodes'>;
  readonly examination: Pick<Examination, 'nodes'>;
  readonly logger: EngineLogger;
}

export class CostlessNodes {
  /** The registrations that are known to have the feature. The larger read of the features is only needed for other nodes. */
  #known = new Set<string>();

  constructor(private readonly parts: CostlessNodesParts) {}

  async check(declared: readonly DeclaredLimit[]): Promise<void> {
    const { nodes, examination, logger } = this.parts;
    const uses = declared.flatMap(({ name: limit, hasCost, jobs }) =>
      hasCost ? jobs.map(({ name: jobName }) => ({ limit, jobName })) : [],
    );
    if (uses.length === 0) return;
    const useOf = (handlers: readonly string[]) => uses.find(({ jobName }) => handlers.includes(jobName));
    const sharing = (await nodes.nodes()).filter(({ handlers }) => useOf(handlers));
    if (sharing.length < 2 || sharing.every(({ id, epoch }) => this.#known.has(`${epoch} ${id}`))) return;

    const { cluster } = await examination.nodes();
    const costless = cluster.nodes.filter(({ features }) => !features?.includes(RATE_COST));
    const others = sharing.filter(({ id }) => !costless.some((node) => node.id === id));
    this.#known = new Set(others.map(({ id, epoch }) => `${epoch} ${id}`));
    for (const { id: node, handlers, silent } of costless) {
      const use = useOf(handlers);
      if (use && !silent) logger.warn('COST_IGNORED', { node, ...use });
    }
  }
}
