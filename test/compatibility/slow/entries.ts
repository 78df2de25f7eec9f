/** Lists the entries of the package, of today or of a release. */

/** The entry for authors of stores. It is experimental, so neither the promise to apps nor the rule for exports covers it. */
export const STORE_ENTRY = 'nestjs-ratchet/store';

/** Returns the file with the typings of each entry, by the name that an app imports. */
export function entriesOf(manifest: string): Map<string, string> {
  const { name, exports } = JSON.parse(manifest) as {
    name: string;
    exports: Record<string, { types?: string }>;
  };
  return new Map(
    Object.entries(exports).flatMap(([path, { types }]) => (types ? [[name + path.slice(1), types]] : [])),
  );
}
