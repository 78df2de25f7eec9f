/**
 * Chooses the instance for a key, by rendezvous hashing. `RatchetInstances.pick` calls this. The result must never
 * change, not even in a new release: a key that moved would lose its order, its deduplication and its signals.
 */
import { createHash } from 'node:crypto';

/**
 * Returns the member whose SHA-256 of `<name>:<key>`, in UTF-8, is highest. So the order of the members does not matter,
 * and a new member takes keys from the others without moving any key between them.
 *
 * @param members - At least one member. A name cannot contain a colon.
 */
export function pickByKey<Member extends { readonly name: string }>(
  members: readonly Member[],
  key: string,
): Member {
  const scored = members.map((member) => ({
    member,
    score: createHash('sha256').update(`${member.name}:${key}`).digest('hex'),
  }));
  return scored.reduce((best, next) => (next.score > best.score ? next : best)).member;
}
