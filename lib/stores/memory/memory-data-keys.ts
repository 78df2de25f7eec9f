/** Implements `DataKeyStore` for the memory store. */
import type { DataKeyStore, StoredDataKey } from '../../store/data-keys/data-key-store.js';
import type { MemorySession } from './memory-session.js';

export class MemoryDataKeys implements DataKeyStore {
  readonly #keys: Map<string, StoredDataKey>;

  constructor(private readonly session: MemorySession) {
    this.#keys = session.data.dataKeys;
  }

  list(): Promise<readonly StoredDataKey[]> {
    return this.session.run(() => [...this.#keys.values()].sort((a, b) => a.generation - b.generation));
  }

  add(key: StoredDataKey): Promise<void> {
    return this.session.run(() => {
      const { data } = this.session;
      if (this.#keys.size === 0) data.lastIdBeforeKeys = data.jobs.all.last?.id ?? '';
      const isTaken = [...this.#keys.values()].some(({ generation }) => generation === key.generation);
      if (!isTaken && !this.#keys.has(key.id)) this.#keys.set(key.id, { ...key });
    });
  }

  rewrap({ id, wrappedBy, wrapped }: Omit<StoredDataKey, 'generation'>): Promise<void> {
    return this.session.run(() => {
      const key = this.#keys.get(id);
      if (key) this.#keys.set(id, { ...key, wrappedBy, wrapped });
    });
  }
}
