/** Returns the path of each source file, by the name of the function, view or type that the file defines. */
export function sourceFiles(): Map<string, string>;

/** Returns the text of the files that `npm run schema` writes, by their paths. */
export function generateFiles(): Map<string, string>;
