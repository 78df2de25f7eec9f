/**
 * Decides which recorded call, if any, a call of a replayed handler repeats. `RecordedCalls` owns the instance. This
 * file does no I/O. A wrong match would lose a job, so in doubt a call has no match.
 *
 * A call matches exactly if its hash and tenant are recorded. A payload with a time or a random id never does, so such
 * a call is matched by its order in its segment: the calls of one group, which have the same words, after the same step. That match is a
 * guess until the replay has made as many calls as the segment has. If the counts differ, the segment is refuted, and
 * its recorded calls only match exactly from then on.
 */
import type { CallersTenant } from '../../jobs/replayable-call.js';
import type { Position } from './call-position.js';
import type { NoteOrRefusal } from './started-call.js';

/** The stored form of one call. */
export interface Entry extends NoteOrRefusal {
  /** Nodes of 0.4.0 match `ctx.enqueue` by this field. An entry that they must not match has `ownHash` instead. */
  hash?: string | undefined;
  ownHash?: string | undefined;
  /** Older releases did not record the tenant. */
  readonly tenant?: CallersTenant;
  /** Orders the call among the other calls and the job's records. */
  readonly no: number;
  /** See `StartedCall.group`. Release 0.4.0 did not record the group. */
  readonly group?: string;
  /** Absent if the entry only matches exactly. */
  position?: Position | undefined;
  /** True if the handler threw or snoozed after the call. Only the replay of an undo then matches the entry. */
  isSpent?: true;
}

export interface WantedCall {
  readonly hash: string | undefined;
  readonly tenant: CallersTenant;
  readonly group: string;
  readonly after: string;
}

interface Segment {
  /** The recorded calls, earliest first. */
  readonly entries: Entry[];
  /** The index of the entry that the segment's next call is expected to repeat. */
  next: number;
  /** The latest entry that a call of this segment, or a call of a parallel branch, has taken by a guess. */
  guess?: Entry;
  isRefuted?: true;
}

export const hashOf = (entry: Entry): string | undefined => entry.hash ?? entry.ownHash;

export class CallMatcher {
  /** True once a guess has proved wrong. The handler then holds the answer of another call. */
  hasWrongGuess = false;
  /** The entries that no call has matched exactly, by hash and tenant. The earliest call is last. */
  readonly #byHash = new Map<string | undefined, Map<CallersTenant, Entry[]>>();
  readonly #segments = new Map<string, Segment>();
  readonly #segmentOf = new Map<Entry, Segment>();
  /** The entries of parallel branches that no call has taken, by group. */
  readonly #parallel = new Map<string | undefined, Set<Entry>>();
  /** The segments that have lent an entry to another segment, or borrowed one, by group. */
  readonly #mixed = new Map<string, Set<Segment>>();
  readonly #taken = new Map<Entry, 'exact' | 'guess'>();

  /** @param onChange - Called with each entry that must be saved again. */
  constructor(
    entries: readonly Entry[],
    private readonly onChange: (entry: Entry) => void,
  ) {
    const sorted = entries.toSorted((a, b) => a.no - b.no);
    for (const entry of sorted) {
      const { group, position } = entry;
      if (group === undefined || !position) continue;
      const segment = this.#segment(group, position.after);
      segment.entries.push(entry);
      this.#segmentOf.set(entry, segment);
      if (position.isParallel) valueIn(this.#parallel, group, () => new Set()).add(entry);
    }
    for (const entry of sorted.reverse()) {
      const queues = valueIn(this.#byHash, hashOf(entry), () => new Map<CallersTenant, Entry[]>());
      valueIn(queues, entry.tenant, () => []).push(entry);
    }
  }

  /** True if a parallel branch has yet to repeat a recorded call. */
  get expectsBranch(): boolean {
    return this.#parallel.size > 0;
  }

  isTaken(entry: Entry): boolean {
    return this.#taken.has(entry);
  }

  /** Keeps all calls from matching this entry. */
  exclude(entry: Entry): void {
    this.#take(entry, 'exact');
  }

  /** Takes the earliest entry with the call's hash and tenant. */
  matchExactly(call: WantedCall): Entry | undefined {
    const entry = this.#findExact(call);
    return entry && this.#take(entry, 'exact');
  }

  /**
   * Takes the entry that the call repeats. In a refuted segment, the result is any entry of the call's group, which
   * lets the replay go on and find its other wrong guesses.
   *
   * @param mayRefute - False if the handler cannot be replayed once more, so that the earlier guesses must stand.
   */
  match(call: WantedCall, mayRefute: boolean): Entry | undefined {
    const segment = this.#segment(call.group, call.after);
    if (segment.isRefuted) return segment.guess;
    const expected = this.#expectedIn(segment);
    const free = expected && !this.isTaken(expected) ? expected : undefined;
    const exact = free && call.hash && hashOf(free) === call.hash ? free : this.#findExact(call);
    if (exact && !(free && this.#isOfOtherRound(exact, free))) {
      const home = this.#segmentOf.get(exact);
      if (home && mayRefute && this.#taken.get(exact) === 'guess') this.#refuteWithMixed(home, call.group);
      if (home === segment && !exact.position?.isParallel) segment.next += 1;
      return this.#take(exact, 'exact');
    }
    segment.next += 1;
    const guess = expected ? free : this.#borrow(call.group, segment);
    if (guess) return this.#guess(guess, segment);
    return mayRefute ? this.#refuteWithMixed(segment, call.group) : undefined;
  }

  /** Called when the replay has made all its calls. Refutes the segments in which it has made too few. */
  checkCounts(): void {
    for (const segment of this.#segments.values())
      if (segment.guess && !segment.entries.every((entry) => this.isTaken(entry))) this.#refute(segment);
    // No later replay should wait for a branch that has not come.
    for (const entry of [...this.#parallel.values()].flatMap((entries) => [...entries])) {
      entry.position &&= { after: entry.position.after };
      this.onChange(entry);
    }
    this.#parallel.clear();
  }

  #segment(group: string, after: string): Segment {
    return valueIn(this.#segments, group + after, () => ({ entries: [], next: 0 }));
  }

  /** Skips the entries of parallel branches that were taken out of order. */
  #expectedIn(segment: Segment): Entry | undefined {
    for (; ; segment.next += 1) {
      const entry = segment.entries[segment.next];
      if (!entry?.position?.isParallel || !this.isTaken(entry)) return entry;
    }
  }

  /** The hash alone decides if the app has no tenants, or if an older release has recorded the call without its tenant. */
  #findExact({ hash, tenant }: WantedCall): Entry | undefined {
    const queues = hash === undefined ? undefined : this.#byHash.get(hash);
    if (!queues) return undefined;
    const fitting = tenant === undefined ? [...queues.values()] : [queues.get(tenant), queues.get(undefined)];
    let earliest: Entry | undefined;
    for (const queue of fitting) {
      while (queue?.length && this.#taken.get(queue.at(-1) as Entry) === 'exact') queue.pop();
      const first = queue?.at(-1);
      if (first && first.no < (earliest?.no ?? Infinity)) earliest = first;
    }
    return earliest;
  }

  /**
   * In a loop whose payload has today's date, the replay of the first round equals the latest round. The entry at the
   * call's own position is then the right one.
   */
  #isOfOtherRound(exact: Entry, { position }: Entry): boolean {
    if (!exact.position || exact.position.isParallel || position?.isParallel) return false;
    return exact.position.after !== position?.after;
  }

  /** Returns the earliest free entry of a parallel branch, for a call whose own segment has no entry left. */
  #borrow(group: string, borrower: Segment): Entry | undefined {
    const [entry] = this.#parallel.get(group) ?? [];
    const lender = entry && this.#segmentOf.get(entry);
    if (lender)
      valueIn(this.#mixed, group, () => new Set())
        .add(lender)
        .add(borrower);
    return entry;
  }

  #guess(entry: Entry, segment: Segment): Entry {
    segment.guess = entry;
    (this.#segmentOf.get(entry) ?? segment).guess = entry;
    return this.#take(entry, 'guess');
  }

  #take(entry: Entry, how: 'exact' | 'guess'): Entry {
    this.#taken.set(entry, how);
    const parallel = this.#parallel.get(entry.group);
    if (parallel?.delete(entry) && parallel.size === 0) this.#parallel.delete(entry.group);
    return entry;
  }

  /** Refutes the guesses that one call too many casts doubt on. Returns one of the guessed entries, if there are any. */
  #refuteWithMixed(segment: Segment, group: string): Entry | undefined {
    const doubted = [segment, ...(this.#mixed.get(group) ?? [])].filter(({ guess }) => guess);
    this.#mixed.delete(group);
    for (const each of doubted) this.#refute(each);
    return doubted[0]?.guess;
  }

  #refute(segment: Segment): void {
    if (segment.isRefuted) return;
    segment.isRefuted = this.hasWrongGuess = true;
    for (const entry of segment.entries) {
      entry.position = undefined;
      this.onChange(entry);
    }
  }
}

function valueIn<Key, Value>(map: Map<Key, Value>, key: Key, create: () => NoInfer<Value>): Value {
  if (!map.has(key)) map.set(key, create());
  return map.get(key) as Value;
}
