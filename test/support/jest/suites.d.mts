export interface Needs {
  /** The value of `RATCHET_TEST_STORE` for the file. */
  readonly store: string;
  /** No other spec file uses the file's PostgreSQL server at the same time. */
  readonly hasOwnServer: boolean;
  /** The file's tests run on virtual time, unless they call `useRealTime`. */
  readonly hasVirtualTime: boolean;
  /** No other spec file runs at the same time. */
  readonly runsAlone: boolean;
  /** On PostgreSQL, databases are used again, and nodes only get a heartbeat thread if the file needs one. On any server, long polls slow down. */
  readonly hasCheapSetUp: boolean;
  /** Replaces the usual timeout of a test. */
  readonly timeoutMs: number | undefined;
}

export const TRANSACTIONS_MARK: string;
export const GATE: Readonly<Record<string, { readonly paths: readonly string[] }>>;
export const SUITES: Readonly<Record<string, unknown>>;
export function suitesOf(path: string): string[];
export function needsOf(path: string, env?: NodeJS.ProcessEnv): Needs;
