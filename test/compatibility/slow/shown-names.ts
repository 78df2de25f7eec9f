/** Finds the names that a manual shows. */

/** These pages name what has gone, or are not for users. */
const NOT_THE_MANUAL = /^docs\/(upgrading.*|architecture|chaos|simulation)\.md$/;

/** Returns every word of the code blocks and of the inline code, which includes the code in prose and in tables. */
export function shownNames(pages: readonly string[], readPage: (page: string) => string): Set<string> {
  const code = pages
    .filter((page) => !NOT_THE_MANUAL.test(page))
    .flatMap((page) => readPage(page).match(/^ *```[\s\S]*?^ *```$|`[^`]+`/gm) ?? []);
  return new Set(code.flatMap((text) => text.match(/[A-Za-z_$][\w$]*/g) ?? []));
}
