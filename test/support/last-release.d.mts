/** The commit of the last release, which has schema 11. */
export const LAST_RELEASE: string;

/** The commit of the release that has no limits and no steps. */
export const SCHEMA_6_RELEASE: string;

/** False in a tarball, or in a clone without the history. */
export function hasRelease(commit: string): boolean;

/** Compiles the library of a commit, for processes that run outside of jest. */
export function compileRelease(
  commit: string,
  name: string,
): { readonly library: string; readonly worker: string };
