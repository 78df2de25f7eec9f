/**
 * Remembers the jobs that a handler enqueues outside its steps, so that a replay gets their handles instead of enqueueing
 * them again. `JobSteps` creates one instance when it is needed. A wrong match would lose a job, so in doubt a call enqueues.
 *
 * The children are stored in internal notes. A note is a page of many children, so that a job has few records.
 */
import { propertyOf } from '../../errors/describe-error.js';
import type { JobHandle } from '../../jobs/definition/enqueue-options.js';
import type { CallersTenant, SavedChild } from '../../jobs/handler-registry.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { hashOfJson, hashOfPayload } from '../../jobs/values/payload-hash.js';
import { ENQUEUED, type StepRecord } from '../../store/steps/step-store.js';
import type { Replay } from './replay.js';
import type { StepsContext, TrackedCall } from './step.js';
import type { JobWarnings } from '../../support/logging/engine-logger.js';

export const MAX_CHILDREN = 10_000;
const PAGE_SIZE = 50;
/** Hashing is put off until the job has a step, unless the payloads in memory would exceed this total length. */
const MAX_KEPT_LENGTH = 1_000_000;

/** One call of `ctx.enqueue`. The job may never have a step, so nothing is stored yet. */
export class ChildCall implements TrackedCall {
  pending: Promise<void> | undefined;
  readonly handle: Promise<JobHandle>;
  saved: TrackedCall['saved'];

  constructor(
    kept: { length: number },
    readonly keys: string,
    send: (onSaved: (child: SavedChild, json: string) => void) => Promise<JobHandle>,
  ) {
    this.handle = send((child, json) => {
      const isFull = (kept.length += json.length) > MAX_KEPT_LENGTH;
      this.saved = isFull ? { child, hash: hashOfJson(child.name, json) } : { child, json };
    });
    const end = (): void => (this.pending = undefined);
    this.pending = this.handle.then(end, end);
  }
}

/** Returns the keys of a call as text. Calls with different keys ask for different jobs, even if their payloads are equal. */
export function keysOf(options: unknown): string {
  const given = propertyOf(options, 'idempotencyKey');
  const keys = [propertyOf(given, 'key') ?? given, propertyOf(options, 'businessKey')];
  return keys.map((key) => (typeof key === 'string' ? JSON.stringify(key) : '')).join();
}

/** Describes a call of `ctx.enqueue`. `tenant` is a function, because only a replay has to find out the tenant. */
interface WantedChild {
  readonly definition: JobDefinition;
  readonly payload: unknown;
  readonly keys: string;
  readonly tenant: () => CallersTenant;
}

interface Entry extends SavedChild {
  /** The hash of the name and payload, followed by the call's keys. */
  readonly hash: string;
  /** Orders the call among the other calls and the job's records. */
  readonly no: number;
}

export class EnqueuedChildren {
  readonly #pages: Entry[][] = [];
  readonly #unsaved = new Set<number>();
  /** The children of earlier executions that this execution has not asked for, by hash and tenant. The earliest call is last. */
  readonly #unmatched = new Map<string, Map<CallersTenant, Entry[]>>();
  #resumedAfterNo = 0;
  #hasRolledBack = false;
  #isPastReplay = false;
  #writeCount = 0;

  constructor(
    private readonly context: Pick<StepsContext, 'handleOfChild' | 'isChildCommitted'>,
    private readonly replay: Replay,
    private readonly log: JobWarnings,
  ) {}

  get pageCount(): number {
    return this.#pages.length;
  }

  /** Reads the notes of earlier executions, and forgets the children whose transaction was rolled back. */
  async load(): Promise<void> {
    for (let page; (page = this.replay.records.valueOf(`${ENQUEUED}${this.#pages.length}`));)
      this.#pages.push(page as Entry[]);
    this.#resumedAfterNo = this.replay.records.lastHandlerNo;
    await this.#confirm();
    this.#hasRolledBack = this.#forget(({ needsCommit }) => needsCommit === true);
    for (const entry of this.#pages.flat().sort((a, b) => b.no - a.no)) {
      const queues = this.#unmatched.get(entry.hash) ?? new Map<CallersTenant, Entry[]>();
      if (!queues.has(entry.tenant)) this.#unmatched.set(entry.hash, queues.set(entry.tenant, []));
      queues.get(entry.tenant)?.push(entry);
    }
    this.save();
  }

  enqueue(wanted: WantedChild, start: () => ChildCall): Promise<JobHandle> {
    const { isRepeating, records } = this.replay;
    const match = isRepeating && this.#takeMatch(wanted);
    if (match) return Promise.resolve(this.context.handleOfChild(match));
    if (!isRepeating && !this.#isPastReplay) {
      // A retry or a snooze runs the code after the last record anew, so later replays must get the new children.
      const unmatched = new Set(
        [...this.#unmatched.values()].flatMap((queues) => [...queues.values()].flat()),
      );
      this.#forget((entry) => unmatched.has(entry) && entry.no > this.#resumedAfterNo);
      this.#isPastReplay = true;
    }
    const call = start();
    // The retry of a transaction that was rolled back is expected to enqueue again.
    this.track(call, isRepeating && (records.stoppedAtCall || !this.#hasRolledBack));
    return call.handle;
  }

  /** Remembers the child of a call. The job is not suspended while the call is pending. */
  track(call: TrackedCall, isUnmatched = false): void {
    const no = this.replay.records.nextNo();
    const { pending } = call;
    if (!pending) return this.#add(call, no);
    this.replay.inBackground(async () => {
      await pending;
      if (isUnmatched && call.saved?.child.created)
        this.log.warn('REPLAY_ENQUEUED_CHILD', { child: call.saved.child.name });
      this.#add(call, no);
      if (this.#writeCount === 0) this.save();
    });
  }

  /** Checks for commits before a wait, because a child that retention deletes meanwhile would look rolled back. */
  beforeWait(): void {
    if (this.#pages.some((page) => page.some(({ needsCommit }) => needsCommit)))
      this.replay.inBackground(() => this.#confirm().then(() => this.save()));
  }

  /** Forgets the calls after the last record, so that the next execution enqueues their jobs anew. */
  forgetLastCalls(): void {
    const { lastHandlerNo } = this.replay.records;
    this.#forget(({ no }) => no > lastHandlerNo);
    this.save();
  }

  /** Writes the changed pages. A job's writes stay in order, so the pages are stored no later than the next step. */
  save(): void {
    const { replay } = this;
    if (this.#unsaved.size === 0 || replay.isOver()) return;
    const records = [...this.#unsaved].map((index): StepRecord => ({
      ...replay.records.begin(`${ENQUEUED}${index}`, 'note'),
      value: JSON.stringify(this.#pages[index]),
      isSecret: this.#pages[index]?.some(({ isPlain }) => !isPlain),
    }));
    this.#unsaved.clear();
    this.#writeCount += 1;
    replay.inBackground(async () => {
      await replay.write({ records });
      if ((this.#writeCount -= 1) === 0) this.save();
    });
  }

  /**
   * Removes and returns the earliest child that has the call's hash and tenant. The hash alone decides if the app has no
   * tenants, or if an older release has recorded the child without its tenant.
   */
  #takeMatch({ definition, payload, keys, tenant }: WantedChild): Entry | undefined {
    const queues = this.#unmatched.get(`${hashOfPayload(definition, payload) ?? ''}${keys}`);
    if (!queues) return undefined;
    const own = tenant();
    const fitting = own === undefined ? [...queues.values()] : [queues.get(own), queues.get(undefined)];
    const firstNo = (queue?: Entry[]): number => queue?.at(-1)?.no ?? Infinity;
    return fitting.reduce((a, b) => (firstNo(b) < firstNo(a) ? b : a))?.pop();
  }

  #add({ saved, keys }: TrackedCall, no: number): void {
    if (!saved) return;
    const { child, json = '', hash = hashOfJson(child.name, json) } = saved;
    const free = this.#pages.findIndex((page) => page.length < PAGE_SIZE);
    const index = free < 0 ? this.#pages.length : free;
    if (index * PAGE_SIZE >= MAX_CHILDREN) return;
    (this.#pages[index] ??= []).push({ ...child, hash: hash + keys, no });
    this.#unsaved.add(index);
  }

  /** A child that can be read has been committed. This also holds for savepoints, and for every database client. */
  async #confirm(): Promise<void> {
    for (const [index, page] of this.#pages.entries()) {
      const check = async (entry: Entry): Promise<void> => {
        if (!(await this.context.isChildCommitted(entry))) return;
        entry.needsCommit = undefined;
        this.#unsaved.add(index);
      };
      await Promise.all(page.filter(({ needsCommit }) => needsCommit).map(check));
    }
  }

  /** Returns true if any child was forgotten. */
  #forget(isGone: (entry: Entry) => boolean): boolean {
    const changed = [...this.#pages.entries()].filter(([, page]) => page.some(isGone));
    for (const [index, page] of changed) {
      this.#pages[index] = page.filter((entry) => !isGone(entry));
      this.#unsaved.add(index);
    }
    return changed.length > 0;
  }
}
