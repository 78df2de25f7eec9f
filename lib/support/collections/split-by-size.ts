/** Splits a list, in order, into parts of at most `maxSize` in sum and at most `maxItems`. An item that is larger gets a part of its own. */
export function splitBySize<Item>(
  items: readonly Item[],
  sizeOf: (item: Item) => number,
  maxSize: number,
  maxItems = Infinity,
): Item[][] {
  const parts: Item[][] = [];
  let size = 0;
  for (const item of items) {
    const part = parts.at(-1);
    const itemSize = sizeOf(item);
    if (part && part.length < maxItems && size + itemSize <= maxSize) {
      part.push(item);
      size += itemSize;
    } else {
      parts.push([item]);
      size = itemSize;
    }
  }
  return parts;
}
