/** Splits a list so that each part fits into one SQL statement or coordinator message. */

/**
 * Splits a list into consecutive parts. Each part has at most `maxItems` items, whose sizes add up to at most
 * `maxSize`. An item that is larger than `maxSize` gets a part of its own.
 */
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
