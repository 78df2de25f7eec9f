/**
 * Records the writing calls that a handler makes to Ratchet outside its steps, such as `scheduler.enqueue`, so that a
 * replay gets their answers instead of repeating them. `JobSteps` creates one instance when it is needed.
 *
 * `CallMatcher` may have to guess which call is repeated. No new work starts before those guesses are verified. After a
 * wrong guess, the job is released, and the next replay makes the calls in question anew.
 *
 * The calls are stored in internal notes. A note is a page of many calls, so that a job has few records.
 */
import { setImmediate } from 'node:timers';
import { ratchetError } from '../../errors/catalogue.js';
import type { StepKind } from '../../jobs/definition/steps.js';
import { type CallRecorder, keylessGroup, type ReplayableCall } from '../../jobs/replayable-call.js';
import { isCopied } from '../../store/steps/copied-steps.js';
import { ENQUEUED, type StepRecord } from '../../store/steps/step-store.js';
import { realTime, within } from '../../support/timing/clock.js';
import type { AttemptParts } from './attempts.js';
import { CallMatcher, type Entry, hashOf } from './call-matcher.js';
import type { CallPosition, Position } from './call-position.js';
import { Halt, type Replay } from './replay.js';
import {
  CallQuota,
  type EarlyCalls,
  MAX_CALLS,
  MAX_HANDLES,
  recordedAnswer,
  StartedCall,
} from './started-call.js';

const PAGE_SIZE = 50;
/** How long new work waits for a parallel branch to repeat its recorded call. The branch may do I/O before that call. */
const BRANCH_WAIT_MS = 1_000;
const WRONG_GUESS = 'its replay has made other calls outside its steps than the earlier execution';

/** A call of this execution. `entry` is set once the call is recorded. */
interface MadeCall {
  entry?: Entry;
  isSpent?: true;
}

export class RecordedCalls implements CallRecorder {
  readonly #pages: Entry[][] = [];
  readonly #pageOf = new Map<Entry, number>();
  readonly #unsaved = new Set<number>();
  readonly #quota: CallQuota;
  /** Undefined if no earlier execution has recorded a call. */
  #matcher: CallMatcher | undefined;
  /** The calls since the handler has last started a step or wait. */
  #lastCalls: MadeCall[] = [];
  /** The entries of release 0.4.0 that come after the last step or wait. That release does not mark them as spent. */
  #olderLastCalls: Entry[] = [];
  /** For a fork, the groups of the calls that it has copied, each with its position or as a parallel call. */
  #copied: Set<string> | undefined;
  #verifying: Promise<void> | undefined;
  #isVerified = true;
  /** True once the handler gets a result that no earlier execution has seen. */
  #hasNewAnswer = false;
  #isRestarting = false;
  #firstFreePage = 0;
  #pendingCount = 0;
  #writeCount = 0;

  constructor(
    private readonly parts: Pick<AttemptParts, 'job' | 'node' | 'context' | 'outcome'>,
    private readonly replay: Replay,
    private readonly position: CallPosition,
    early?: EarlyCalls,
  ) {
    this.#quota = early?.quota ?? new CallQuota();
    for (const call of early?.started ?? []) this.#track(call, { after: '' });
  }

  get hasPending(): boolean {
    return this.#pendingCount > 0;
  }

  /** Reads the notes of earlier executions. Forgets the calls that were rolled back, and those that must be made anew. */
  async load(): Promise<void> {
    const { records } = this.replay;
    for (let page; (page = records.valueOf(`${ENQUEUED}${this.#pages.length}`) as Entry[] | undefined);) {
      for (const entry of page) this.#pageOf.set(entry, this.#pages.length);
      this.#pages.push(page);
    }
    const { lastHandlerNo, stoppedAtCall, isUndoing } = records;
    await this.#confirm();
    this.#forget(({ needsCommit, isSpent }) => needsCommit === true || (isSpent === true && !isUndoing));
    const entries = this.#pages.flat();
    for (const { jobs } of entries) this.#quota.count(jobs?.length ?? 1);
    if (!stoppedAtCall && !isUndoing)
      this.#olderLastCalls = entries.filter(({ group, no }) => group === undefined && no > lastHandlerNo);
    for (const { group, position } of entries.filter(isCopied))
      if (position) (this.#copied ??= new Set()).add(`${group}${position.isParallel ? '@' : position.after}`);
    this.#matcher = new CallMatcher(entries, (entry) => this.#noteChange(entry));
    this.#isVerified = entries.length === 0;
    this.#save();
  }

  makeOnce<Answer>(call: ReplayableCall<Answer>): Promise<Answer> {
    const { replay } = this;
    if (this.#isRestarting) return this.#halted();
    // The handler is cleaning up after an error that no replay gets.
    if (replay.calls.hasRejected) return call.run();
    const started = new StartedCall(call.identity);
    const position = this.position.noteCall();
    const entry = this.#match(started, position);
    if (entry) {
      this.#lastCalls.push({ entry });
      if (this.#verifying) replay.advance();
      return recordedAnswer(call, entry);
    }
    // The payload of this call may hold the id from a wrong guess.
    if (this.#restartIfWrong()) return this.#halted();
    if (replay.isOver() || !this.#quota.admit(call.identity)) return call.run();
    const answer = started.run(call);
    this.#track(started, position);
    return answer;
  }

  /** Called when the handler starts a step or wait. The calls so far are saved no later than its record. */
  beforeStep(): void {
    this.#lastCalls = [];
    this.#save();
  }

  /** Checks for commits before a wait, because a job that retention deletes meanwhile would look rolled back. */
  beforeWait(): void {
    if (this.#pages.some((page) => page.some(({ needsCommit }) => needsCommit)))
      this.replay.inBackground(() => this.#confirm().then(() => this.#save()));
  }

  /**
   * Fails the job before a wait, and returns true, if a replay would repeat calls that were too many to record. The
   * failure is permanent, because each retry would repeat those calls too.
   */
  failIfTooMany(label: string, name: string): boolean {
    if (!this.#quota.isExceeded) return false;
    const allowed =
      `cannot begin, because the handler has made more than ${MAX_CALLS} calls to Ratchet outside its steps, ` +
      `or has enqueued more than ${MAX_HANDLES} jobs there. A replay would repeat the further calls. ` +
      'Make the calls inside ctx.step, or use ctx.all.';
    const error = ratchetError('INVALID_STEP', label, 'name', name, allowed);
    this.replay.end({ left: 'failed', text: this.parts.outcome.errorOf(error), cause: error }, error);
    return true;
  }

  /**
   * Runs the work of a step or wait that has no result yet, and keeps that work from building on a wrong guess.
   *
   * @throws Halt if a guess was wrong, or if the execution ends first.
   */
  runVerified(
    { stepKind: kind, record }: { readonly stepKind: StepKind; readonly record: StepRecord | undefined },
    work: () => Promise<StepRecord>,
  ): Promise<StepRecord> {
    if (kind === 'changed' || (this.#isVerified && !this.#verifying)) return work();
    // A step that was rolled back comes before the end of the replay, and so cannot wait for that end.
    if (record?.isRolledBack) return work().finally(() => (this.#hasNewAnswer = true));
    const isWait = kind === 'wait' || (kind === 'batch' && record !== undefined);
    // A wait begins at once, because only its result is new.
    const verified = isWait
      ? work().then((ended) => (this.replay.isCatchingUp ? ended : this.#verify().then(() => ended)))
      : this.#verify().then(work);
    return verified.finally(() => (this.#hasNewAnswer = true));
  }

  /**
   * @param runsAgain - True if the handler threw or snoozed. As in a job without steps, the next execution then makes the
   * calls after the last step or wait anew. Otherwise a retry could never replace a child that has failed.
   */
  handlerEnded(runsAgain: boolean): void {
    this.#conclude();
    if (!runsAgain || this.replay.isEnding || this.replay.isCatchingUp) return;
    for (const call of this.#lastCalls) {
      call.isSpent = true;
      if (call.entry) this.#markSpent(call.entry);
    }
    this.#save();
  }

  #match(call: StartedCall, { after }: Position): Entry | undefined {
    const { isCatchingUp, isRepeating, isEnding, records } = this.replay;
    const matcher = this.#matcher;
    if (!matcher) return undefined;
    if (this.#hasNewAnswer && !isCatchingUp) this.#conclude();
    if (this.#isVerified && !isRepeating) return undefined;
    const wanted = { hash: call.hash(), tenant: call.tenant, group: this.#groupOf(call, after), after };
    if (!isRepeating && this.#olderLastCalls.length > 0) {
      const stale = new Set(this.#olderLastCalls.splice(0).filter((entry) => !matcher.isTaken(entry)));
      for (const entry of stale) matcher.exclude(entry);
      this.#forget((entry) => stale.has(entry));
    }
    if (this.#isVerified) return matcher.matchExactly(wanted);
    const entry = matcher.match(wanted, !records.isUndoing && !isEnding);
    if (matcher.hasWrongGuess && this.#writeCount === 0) this.#save();
    return entry;
  }

  #groupOf({ group }: StartedCall, after: string): string {
    if (!this.#copied) return group;
    const keyless = keylessGroup(group);
    return this.#copied.has(keyless + after) || this.#copied.has(`${keyless}@`) ? keyless : group;
  }

  #verify(): Promise<void> {
    if (this.#verifying || this.#isVerified) return this.#verifying ?? Promise.resolve();
    const verifying = this.replay.busy(async () => {
      await this.#awaitCalls();
      this.#conclude();
      if (this.replay.isEnding) throw new Halt();
    });
    const end = (): void => (this.#verifying = undefined);
    verifying.then(end, end);
    return (this.#verifying = verifying);
  }

  /** Waits until the handler has received its recorded results, and its parallel branches have made their calls. */
  async #awaitCalls(): Promise<void> {
    const { replay } = this;
    const untilMs = realTime.monotonicMs() + Math.min(BRANCH_WAIT_MS, replay.patienceMs);
    while (!replay.isEnding && (replay.isCatchingUp || this.#matcher?.expectsBranch)) {
      if (!(await within(realTime, untilMs - realTime.monotonicMs(), replay.whenChanged()))) return;
      // A branch may make its next call as soon as it has the answer to this one.
      await new Promise(setImmediate);
    }
  }

  /** Ends the guessing, unless the handler has recorded results ahead of it. */
  #conclude(): void {
    const { isEnding, isCatchingUp, records } = this.replay;
    if (!this.#isVerified && !isEnding && !isCatchingUp && !records.isUndoing) {
      this.#isVerified = true;
      this.#matcher?.checkCounts();
      this.#save();
    }
    this.#restartIfWrong();
  }

  /** Returns true if a guess was wrong. The handler then stops as it does at a long sleep, without any error. */
  #restartIfWrong(): boolean {
    const { replay } = this;
    if (!this.#matcher?.hasWrongGuess) return false;
    if (replay.isEnding) return true;
    this.#isRestarting = true;
    this.#save();
    replay.end({ left: 'released', why: WRONG_GUESS });
    replay.calls.stop('calls in a transaction', () =>
      ratchetError('EXECUTION_ENDED', this.parts.job.name, WRONG_GUESS),
    );
    return true;
  }

  #halted<Answer>(): Promise<Answer> {
    const transaction = this.parts.node.surrounding.current();
    const call = this.replay.calls.open<Answer>({ stepKind: 'step', isWait: false, transaction });
    this.replay.halt(call);
    return call.promise;
  }

  /** Records a call when it has ended. The job is not suspended while the call is pending. */
  #track(call: StartedCall, position: Position): void {
    const no = this.replay.records.nextNo();
    const made: MadeCall = {};
    this.#lastCalls.push(made);
    const add = (): void => {
      const { note, group, tenant } = call;
      if (!note) return;
      made.entry = { ...note, [note.held ? 'ownHash' : 'hash']: call.hash(), tenant, no, group, position };
      this.#add(made.entry);
      if (made.isSpent) this.#markSpent(made.entry);
    };
    const { pending } = call;
    if (!pending) return add();
    this.#pendingCount += 1;
    this.replay.inBackground(async () => {
      await pending;
      this.#pendingCount -= 1;
      add();
      if (this.#writeCount === 0) this.#save();
    });
  }

  #add(entry: Entry): void {
    while (sizeOf(this.#pages[this.#firstFreePage]) >= PAGE_SIZE) this.#firstFreePage += 1;
    (this.#pages[this.#firstFreePage] ??= []).push(entry);
    this.#pageOf.set(entry, this.#firstFreePage);
    this.#noteChange(entry);
  }

  #markSpent(entry: Entry): void {
    Object.assign(entry, { isSpent: true, ownHash: hashOf(entry), hash: undefined });
    this.#noteChange(entry);
  }

  #noteChange(entry: Entry): void {
    const index = this.#pageOf.get(entry);
    if (index !== undefined) this.#unsaved.add(index);
  }

  /** Writes the changed pages. A job's writes stay in order, so the pages are stored no later than the next step. */
  #save(): void {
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
      if ((this.#writeCount -= 1) === 0) this.#save();
    });
  }

  /** A job or batch that can be read has been committed. This also holds for savepoints, and for every database client. */
  async #confirm(): Promise<void> {
    const { node, context } = this.parts;
    const check = async (entry: Entry): Promise<void> => {
      const { id = '', batchId } = entry;
      if (!(await (batchId ? node.batches.exists(batchId) : context.isJobCommitted(id)))) return;
      entry.needsCommit = undefined;
      this.#noteChange(entry);
    };
    for (const page of this.#pages)
      await Promise.all(page.filter(({ needsCommit }) => needsCommit).map(check));
  }

  #forget(isGone: (entry: Entry) => boolean): void {
    for (const [index, page] of this.#pages.entries()) {
      if (!page.some(isGone)) continue;
      this.#pages[index] = page.filter((entry) => !isGone(entry));
      this.#unsaved.add(index);
    }
  }
}

/** Counts each job of `enqueueMany`, so that a large call is not written again with every later call. */
function sizeOf(page: readonly Entry[] = []): number {
  return page.reduce((sum, { jobs }) => sum + (jobs?.length || 1), 0);
}
