/**
 * Checks a private member of another library before Ratchet relies on that member to protect a transaction. A new
 * version of the library may drop the member, and Ratchet must then fail instead of silently losing a guarantee.
 * docs/architecture.md lists these members.
 */
import { RatchetError } from './ratchet-error.js';

/**
 * Your database client, or Node.js, lacks a private member that Ratchet needs to keep transactions safe. Upgrade
 * Ratchet, or go back to an earlier version of that library.
 */
export class UnsupportedLibraryError extends RatchetError {
  readonly code = 'UNSUPPORTED_LIBRARY';

  constructor(problem: string) {
    super(`UNSUPPORTED_LIBRARY: ${problem}`);
  }
}

/** @throws UnsupportedLibraryError unless the member has the expected shape. */
export function requireMember(library: string, member: string, hasShape: unknown): void {
  if (hasShape) return;
  throw new UnsupportedLibraryError(
    `Ratchet needs ${member} of ${library} to keep transactions safe, but that member is missing or has changed. ` +
      `Upgrade nestjs-ratchet, or go back to an earlier version of ${library}. ` +
      'If you pass a wrapper or a mock, pass the original object instead.',
  );
}
