/**
 * Delivers wakeups and signals between the apps that use the same memory store and schema. This coordinator calls the
 * listener of each app directly.
 */
import { BroadcastCoordinator } from '../../cluster/coordinators/broadcast-coordinator.js';
import type { CoordinatorHealth } from '../../store/nodes/cluster-coordinator.js';

export class MemoryCoordinator extends BroadcastCoordinator {
  readonly #listener = (text: string): void => this.receive(text);

  constructor(private readonly listeners: Set<(text: string) => void>) {
    super();
  }

  override health(): CoordinatorHealth {
    return { state: this.listeners.has(this.#listener) ? 'connected' : 'none' };
  }

  protected override connect(): void {
    this.listeners.add(this.#listener);
  }

  protected override broadcast(texts: readonly string[]): Promise<void> {
    for (const listener of this.listeners) for (const text of texts) listener(text);
    return Promise.resolve();
  }

  protected override disconnect(): Promise<void> {
    this.listeners.delete(this.#listener);
    return Promise.resolve();
  }
}
