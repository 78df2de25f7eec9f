/**
 * Remembers where this node's code does not fit the recorded steps of a workflow. Only a wait of `graceMs` tells changed
 * code from a slow parallel branch, and the replay keeps its slot and its permits meanwhile. So one replay waits, and
 * `Replay` and `Undo` hold the later ones at once. A wrong entry may delay a job until its next replay, and no longer.
 */

/** The place at which a replay is stuck. */
export interface Mismatch {
  readonly jobName: string;
  /** What the handler has done instead of calling the step, such as `returned`. */
  readonly how: string;
  /** The recorded step that the handler has not reached. */
  readonly step: string;
  /** The name of the handler's first call without a record. */
  readonly newCall: string | undefined;
}

const MAX_ENTRIES = 1_000;

export class KnownMismatches {
  /**
   * Step names often contain a value of their job, as in `mail ${address}`. So the key has only the first word of each
   * name. The value has the whole names of the one mismatch with that key, `all` once the names have differed, or `none`
   * after a slow branch was taken for a mismatch.
   */
  readonly #entries = new Map<string, { readonly names: string } | 'all' | 'none'>();

  has(mismatch: Mismatch): boolean {
    const entry = this.#entries.size === 0 ? undefined : this.#entries.get(keyOf(mismatch));
    return typeof entry === 'object' ? entry.names === namesOf(mismatch) : entry === 'all';
  }

  add(mismatch: Mismatch): void {
    const [key, names] = [keyOf(mismatch), namesOf(mismatch)];
    const entry = this.#entries.get(key);
    if (entry === undefined) this.#set(key, { names });
    else if (typeof entry === 'object' && entry.names !== names) this.#set(key, 'all');
  }

  /** Notes that a handler has reached the step after all. Replays that are stuck there get their whole time again. */
  refute(mismatch: Mismatch): void {
    this.#set(keyOf(mismatch), 'none');
  }

  #set(key: string, entry: { readonly names: string } | 'all' | 'none'): void {
    if (this.#entries.size >= MAX_ENTRIES) this.#entries.clear();
    this.#entries.set(key, entry);
  }
}

function keyOf({ jobName, how, step, newCall }: Mismatch): string {
  return JSON.stringify([jobName, how, wordsOf(step)[0], newCall && (wordsOf(newCall)[0] ?? '')]);
}

function namesOf({ step, newCall = '' }: Mismatch): string {
  return JSON.stringify([wordsOf(step), wordsOf(newCall)]);
}

/** Returns the words of a name, without the numbers, ids and dates in it. */
function wordsOf(name: string): string[] {
  return name
    .replace(/[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}/gi, '')
    .split(/[^\p{L}\p{N}]+/u)
    .filter((word) => /^\p{L}+$/u.test(word));
}
