/**
 * Checks a private member of another library before Ratchet relies on that member to protect a transaction. A new
 * version of the library may drop the member, and Ratchet must then fail instead of silently losing a guarantee.
 * docs/architecture.md lists these members.
 */
import { ratchetError } from './catalogue.js';

/** @throws `UNSUPPORTED_LIBRARY` unless the member has the expected shape. */
export function requireMember(library: string, member: string, hasShape: unknown): void {
  if (hasShape) return;
  throw ratchetError(
    'UNSUPPORTED_LIBRARY',
    `Ratchet needs ${member} of ${library} to keep transactions safe, but that member is missing or has changed. ` +
      `Upgrade nestjs-ratchet, or go back to an earlier version of ${library}. ` +
      'If you pass a wrapper or a mock, pass the original object instead.',
  );
}
