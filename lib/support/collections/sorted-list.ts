/** A sorted set, which the memory store uses to keep its jobs and its per-key queues of jobs in order. */

/** The list stores its items in short arrays (chunks). A chunk that grows beyond this length is split in two. */
const MAX_CHUNK_LENGTH = 512;

/**
 * A set that keeps its items sorted. The items are stored in short arrays (chunks), so a change is cheap at any size.
 *
 * No two items may compare as equal. The sort key of an item must not change while the item is in the list, and the
 * list must not be changed during an iteration.
 */
export class SortedList<Item> implements Iterable<Item> {
  readonly #chunks: Item[][] = [];
  #size = 0;

  constructor(private readonly compare: (one: Item, other: Item) => number) {}

  get size(): number {
    return this.#size;
  }

  get first(): Item | undefined {
    return this.#chunks[0]?.[0];
  }

  get last(): Item | undefined {
    return this.#chunks.at(-1)?.at(-1);
  }

  add(item: Item): void {
    const [at, index] = this.#find((other) => this.compare(other, item) > 0);
    const chunk = (this.#chunks[at] ??= []);
    chunk.splice(index, 0, item);
    if (chunk.length > MAX_CHUNK_LENGTH) this.#chunks.splice(at + 1, 0, chunk.splice(MAX_CHUNK_LENGTH / 2));
    this.#size += 1;
  }

  delete(item: Item): void {
    const [at, index] = this.#find((other) => this.compare(other, item) >= 0);
    const chunk = this.#chunks[at];
    if (chunk?.[index] !== item) return;
    chunk.splice(index, 1);
    if (chunk.length === 0) this.#chunks.splice(at, 1);
    this.#size -= 1;
  }

  [Symbol.iterator](): Generator<Item, undefined> {
    return this.from(() => true);
  }

  /**
   * Yields the items for which `isReached` is true, in order. If the test is true for an item, it must be true for all
   * later items.
   */
  *from(isReached: (item: Item) => boolean): Generator<Item, undefined> {
    for (let [at, index] = this.#find(isReached); at < this.#chunks.length; at += 1, index = 0) {
      const chunk = this.#chunks[at] ?? [];
      for (; index < chunk.length; index += 1) yield chunk[index] as Item;
    }
  }

  /** Yields the items for which `isReached` is false, in reverse order. These are the items that `from` skips. */
  *before(isReached: (item: Item) => boolean): Generator<Item, undefined> {
    for (let [at, index] = this.#find(isReached); at >= 0; at -= 1, index = Infinity)
      yield* (this.#chunks[at] ?? []).slice(0, index).reverse();
  }

  /** Returns the chunk and the index of the first item that passes the test, or the position after the last item. */
  #find(isReached: (item: Item) => boolean): [number, number] {
    const found = firstIndex(this.#chunks, (chunk) => isReached(chunk.at(-1) as Item));
    const at = Math.max(0, Math.min(found, this.#chunks.length - 1));
    return [at, firstIndex(this.#chunks[at] ?? [], isReached)];
  }
}

function firstIndex<Item>(items: readonly Item[], isReached: (item: Item) => boolean): number {
  let low = 0;
  let high = items.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (isReached(items[middle] as Item)) high = middle;
    else low = middle + 1;
  }
  return low;
}
