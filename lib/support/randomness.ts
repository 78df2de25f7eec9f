/**
 * The source of every random value that changes what the engine does: jitter, tickets, and ids, whose order breaks ties.
 * Lint forbids `Math.random` and `uuidv7` elsewhere, so that a simulation repeats exactly with its seed. Keys, nonces and
 * tokens never come from this file. They use `node:crypto`, which no test can replace.
 */
import { uuidv7 } from 'uuidv7';

type Chance = Pick<Math, 'random'>;

/** `chance.random()` returns a number from 0 up to, but not including, 1. */
export let chance: Chance = Math;

/** Returns a UUID of version 7. An id sorts after all ids that this process has created before. */
export let newId: () => string = uuidv7;

/** Only Ratchet's own tests call this function. `undefined` restores the system's source. */
export function replaceRandomSource(source: (Chance & { readonly newId: () => string }) | undefined): void {
  chance = source ?? Math;
  newId = source?.newId ?? uuidv7;
}
