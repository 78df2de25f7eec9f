/** Limits the commands that the store sends for single jobs of a list, because the store shares its connections with the app. */

export const MAX_PARALLEL_WRITES = 10;

/** Returns the results of `write` in the order of the items. After an error, no further write begins. */
export async function fewAtATime<Item, Result>(
  items: readonly Item[],
  write: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  // The loops share this generator. A loop that throws closes the generator, which ends the other loops.
  const entries = (function* () {
    yield* items.entries();
  })();
  const loop = async (): Promise<void> => {
    for (const [index, item] of entries) results[index] = await write(item);
  };
  await Promise.all(items.slice(0, MAX_PARALLEL_WRITES).map(loop));
  return results;
}
