/** The commit of the last release. A spec that needs a node without some feature must use one of the other constants. */
export const LAST_RELEASE: string;

export interface Release {
  readonly version: string;
  readonly commit: string;
}

/** The releases that run beside a new node on both databases, oldest first. */
export const RECENT_RELEASES: readonly Release[];

/** The commit of version 0.3.0. */
export const SCHEMA_20_RELEASE: string;

/** The commit of version 0.2.0, which has no tenants and no `orderKey`. */
export const SCHEMA_19_RELEASE: string;

/** The commit of version 0.1.0, which has no MongoDB store, context, debounce, expiry, encryption, archive or dates of schedules. */
export const SCHEMA_11_RELEASE: string;

/** The commit of the release that has no limits and no steps. */
export const SCHEMA_6_RELEASE: string;

/** False in a tarball, or in a clone without the history. */
export function hasRelease(commit: string): boolean;

/** Compiles the library of a commit, for processes that run outside of jest. */
export function compileRelease(
  commit: string,
  name: string,
): { readonly library: string; readonly worker: string };
