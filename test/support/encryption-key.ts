import { createHash } from 'node:crypto';

/** Returns a key that looks random, and is the same in every run. The boot refuses a placeholder such as zeros. */
export function testKey(name = 'first'): string {
  return createHash('sha256').update(name).digest('hex');
}
