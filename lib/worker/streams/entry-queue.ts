/**
 * Buffers what one execution emits, and writes it to the store as numbered entries. `StreamWriter` decides what to write.
 * An execution has at most one entry in flight, so the stored stream is always a prefix of what was emitted.
 */
import type { ClaimRef } from '../../store/queue/claim-ref.js';
import { EntryDraft, type StreamAttempt } from '../../store/streams/entries.js';
import type { StreamEntry } from '../../store/streams/stream-entry.js';
import { chance } from '../../support/randomness.js';
import { Alarm, realTime } from '../../support/timing/clock.js';
import { type Journal, LOST } from '../steps/journal.js';

/** Values wait this long, so that the values of all jobs of a node share one statement. */
const WRITE_AFTER_MS = 20;
/**
 * The limits for the unwritten values of a node, in characters. The first applies while the database does not answer. The second is
 * above the limit of one stream, so that one job's burst always fits.
 */
const MAX_BUFFERED = { inOutage: 32_000_000, always: 200_000_000 };
/** An execution may always buffer this much, so that a job which floods the node does not stop the others. */
const OWN_SHARE = 1_000_000;
const OUTAGE_AFTER_MS = 1_000;

type Written = undefined | typeof LOST;

/** The state that the entry queues of one node share. */
export class NodeStreams {
  bufferedLength = 0;
  readonly #due = new Set<EntryQueue>();
  readonly #alarm = new Alarm(realTime);

  sendSoon(queue: EntryQueue): void {
    this.#due.add(queue);
    if (!this.#alarm.isSet) this.#alarm.set(WRITE_AFTER_MS, () => this.#sendDue());
  }

  #sendDue(): void {
    const due = [...this.#due];
    this.#due.clear();
    for (const queue of due) queue.send();
  }
}

/** Says when an execution notes in its job that the job has a stream. */
export interface Marking {
  readonly isNeeded: boolean;
  /** Returns true while a step's transaction has a snapshot, which a change of the job would make fail. */
  readonly mustWait: () => boolean;
}

interface Pending {
  readonly draft: EntryDraft;
  /** Set once a caller of `flush` waits for this entry. */
  written?: PromiseWithResolvers<Written>;
}

export class EntryQueue {
  /** The number of the last entry that is stored. */
  lastNo = 0;
  readonly #writer = chance.random().toString(36).slice(2, 10);
  /** The entries that are not stored yet, oldest first. */
  readonly #pending: Pending[] = [];
  /** When the first entry was sent, while its write has no answer. */
  #sentAtMs: number | undefined;
  /** Set once a write has failed. Later values would follow a gap, so they are not written either. */
  #failure: Promise<Written> | undefined;
  #bufferedLength = 0;
  #needsMark: boolean;

  constructor(
    private readonly node: NodeStreams,
    private readonly journal: Pick<Journal, 'append'>,
    private readonly claim: ClaimRef,
    private readonly marking: Marking,
    private readonly isOver: () => boolean,
  ) {
    this.#needsMark = marking.isNeeded;
  }

  /** True if the node cannot hold further values of this job. */
  get isFull(): boolean {
    const { bufferedLength } = this.node;
    if (bufferedLength <= MAX_BUFFERED.inOutage || this.#bufferedLength <= OWN_SHARE) return false;
    const waitedMs = realTime.monotonicMs() - (this.#sentAtMs ?? Infinity);
    return bufferedLength > MAX_BUFFERED.always || waitedMs > OUTAGE_AFTER_MS;
  }

  note(attempt: StreamAttempt): void {
    if (!this.#failure) this.#openDraft().note(attempt);
  }

  add(attempt: number, json: string): void {
    if (this.#failure) return;
    const draft = this.#openDraft();
    const { length } = draft;
    draft.add(attempt, json);
    this.#count(draft.length - length);
  }

  /** Resolves when all that was added so far is stored. Rejects if the database rejects a write. */
  flush(): Promise<Written> {
    const owesMark = this.#needsMark && this.lastNo > 0 && !this.marking.mustWait();
    if (owesMark && !this.#failure) this.#openDraft();
    const last = this.#pending.at(-1);
    if (!last) return this.#failure ?? Promise.resolve(undefined);
    last.written ??= Promise.withResolvers();
    this.send();
    return last.written.promise;
  }

  send(): void {
    const [first] = this.#pending;
    if (!first || this.#sentAtMs !== undefined) return;
    if (this.isOver()) return this.#fail(Promise.resolve(LOST));
    const writing = this.#append(first.draft.toEntry(this.lastNo + 1, this.#writer));
    this.#sentAtMs = realTime.monotonicMs();
    writing.then(
      (answer) => (answer === LOST ? this.#fail(writing) : this.#sent(first)),
      () => this.#fail(writing),
    );
  }

  async #append(
    entry: StreamEntry,
    marksJob = this.#needsMark && !this.marking.mustWait(),
  ): Promise<Written> {
    const { id, claimSeq } = this.claim;
    const answer = await this.journal.append({ id, claimSeq, entry, marksJob }, this.isOver);
    if (marksJob) this.#needsMark = false;
    // An earlier execution may have died before its mark, and has then used this number. The mark lets the next execution find its stream.
    return answer === LOST && this.#needsMark ? this.#append(entry, true) : answer;
  }

  #count(length: number): void {
    this.#bufferedLength += length;
    this.node.bufferedLength += length;
  }

  #sent({ draft, written }: Pending): void {
    this.#sentAtMs = undefined;
    this.#pending.shift();
    this.lastNo += 1;
    this.#count(-draft.length);
    written?.resolve(undefined);
    const [next] = this.#pending;
    if (next?.written ?? next?.draft.isFull) this.send();
    else if (next) this.node.sendSoon(this);
  }

  #fail(failure: Promise<Written>): void {
    this.#failure = failure;
    for (const { draft, written } of this.#pending.splice(0)) {
      this.#count(-draft.length);
      written?.resolve(failure);
    }
  }

  /** An entry that was sent must not change, because the write may be repeated. */
  #openDraft(): EntryDraft {
    const last = this.#pending.at(-1);
    const isSent = this.#sentAtMs !== undefined && this.#pending.length === 1;
    if (last && !last.draft.isFull && !isSent) return last.draft;
    const draft = new EntryDraft();
    this.#pending.push({ draft });
    this.node.sendSoon(this);
    return draft;
  }
}
