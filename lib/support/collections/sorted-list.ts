/** A chunk with more items is split in two. */
const MAX_CHUNK_LENGTH = 512;

/**
 * A set that keeps its items in order. It stores them in short arrays, so a change is cheap at any size.
 * No two items may compare as equal. An item must keep its place in the order while it is in the list, and the list must not be changed
 * while it is iterated.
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

  /** Yields the items that pass the test, in order. Every item after one that passes must pass too. */
  *from(isReached: (item: Item) => boolean): Generator<Item, undefined> {
    for (let [at, index] = this.#find(isReached); at < this.#chunks.length; at += 1, index = 0) {
      const chunk = this.#chunks[at] ?? [];
      for (; index < chunk.length; index += 1) yield chunk[index] as Item;
    }
  }

  /** Yields the items that {@link SortedList.from} leaves out, the last one first. */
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
