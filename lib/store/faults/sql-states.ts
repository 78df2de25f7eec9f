/**
 * Translates a SQLSTATE code into the `reason` of a `StoreError`, for `store-fault.ts` and `fault-log.ts`. A SQL store
 * only puts a SQLSTATE into `sourceCode`. Any other store sets `reason` itself.
 */
const MEANINGS = [
  { code: /^55P03$/, reason: 'locked', hint: ' (see pg_locks)' },
  { code: /^55...$/, reason: 'in_use' },
  { code: /^57014$/, reason: 'timed_out' },
  { code: /^25006$/, reason: 'read_only' },
  { code: /^53...$/, reason: 'out_of_resources' },
  { code: /^(58...|57P02)$/, reason: 'server_failure' },
  { code: /^25P02$/, reason: 'aborted' },
] as const;

export function meaningOfSqlState(
  error: unknown,
): { readonly reason: (typeof MEANINGS)[number]['reason']; readonly hint?: string } | undefined {
  const { sourceCode } = (error ?? {}) as { sourceCode?: unknown };
  return typeof sourceCode === 'string' ? MEANINGS.find(({ code }) => code.test(sourceCode)) : undefined;
}
