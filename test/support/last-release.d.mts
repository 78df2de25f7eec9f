/** The commit of the last release, whose nodes run beside today's. */
export const LAST_RELEASE: string;

export interface Release {
  readonly version: string;
  readonly commit: string;
}

/** The releases that have both stores, oldest first. */
export const RELEASES: readonly Release[];

/** The commit of version 0.4.0. */
export const SCHEMA_21_RELEASE: string;

/** The commit of version 0.3.0. */
export const SCHEMA_20_RELEASE: string;

/** The commit of version 0.2.0, which has no tenants and no `orderKey`. */
export const SCHEMA_19_RELEASE: string;

/** The commit of version 0.1.0, which has no MongoDB store, context, debounce, expiry, encryption, archive or dates of schedules. */
export const SCHEMA_11_RELEASE: string;

/** False in a tarball, or in a clone without the history. */
export function hasRelease(commit: string): boolean;

/** Compiles the library of a commit, for processes that run outside of jest. */
export function compileRelease(
  commit: string,
  name: string,
): { readonly library: string; readonly worker: string };
