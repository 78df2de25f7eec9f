/**
 * Opens and ends the waits of one execution: sleeps, signals, batches and the long retries of steps. `JobSteps` creates
 * this object at the first wait. While steps are running, it polls the database, so that a parallel wait ends on time.
 * When the handler has nothing else to do and no wait can end, the job leaves its handler.
 *
 * The job may leave only after a check that started after its last wait was written. If that check misses a signal, the
 * signal's sender finds the wait in the database and wakes the job.
 */
import type { OpenBranch, OpenWaitsState, StepRecord, StepWrite } from '../../store/step-store.js';
import { Alarm, realTime } from '../../support/timing/clock.js';
import { LOST } from './journal.js';
import { completeUntil, type Match, matchWaits } from './match-waits.js';
import type { NodeSteps } from './node-steps.js';
import { isInternal } from './records.js';
import { Halt, type Replay, type ReplayParts, type WorkKind } from './replay.js';
import type { Branch } from './step-arguments.js';

/**
 * The interval between checks of the waits while steps are running. If a check is slow, a multiple of this interval is
 * used.
 */
const POLL_MS = 100;
const MAX_POLL_MS = 2_000;
/**
 * How long prefetched signals stay usable. Each read must skip all signals that the job has already received, so
 * reading again for every wait in a loop would be slow.
 */
const READ_AHEAD_MS = 250;
const MIN_SIGNALS_AHEAD = 10;
const MAX_SIGNALS_AHEAD = 1_000;
/**
 * After a step inside a transaction has ended, a wait in another branch of the handler does not end the execution for
 * this long. This gives the step's branch time to commit and to reach its next step.
 */
const COMMIT_MS = 1_000;
/**
 * The maximum number of waits that one request ends. The limit is needed because the reply contains the signals'
 * payloads.
 */
const MAX_ENDINGS = 100;

export interface OpenWaitsParts extends Pick<ReplayParts, 'job' | 'onAdvance'> {
  readonly node: Pick<NodeSteps, 'journal' | 'onWait'>;
}

interface ReadAhead {
  readonly sources: OpenWaitsState['sources'];
  /** All signal sources that the read included, even sources that had no signals. */
  readonly covered: ReadonlySet<string | undefined>;
  readonly taken: Set<string>;
  readonly expiresMs: number;
}

export class OpenWaits {
  readonly #waiting = new Map<string, (record: StepRecord) => void>();
  readonly #poll = new Alarm(realTime);
  #isChecking = false;
  #needsCheck = false;
  #readAhead: ReadAhead | undefined;
  #signalsAhead = MIN_SIGNALS_AHEAD;

  /**
   * @param onLeave - Called with the names of the open waits, just before the execution ends to let the job wait
   * without a slot.
   */
  constructor(
    private readonly parts: OpenWaitsParts,
    private readonly replay: Replay,
    private readonly onLeave: (names: readonly string[]) => void,
  ) {}

  get size(): number {
    return this.#waiting.size;
  }

  /**
   * Records a new wait unless it is already recorded, and resolves with the final record when the wait ends.
   *
   * @throws Halt if the execution ends before the wait is recorded.
   */
  async wait(name: string, branches: readonly Branch[], kind: WorkKind): Promise<StepRecord> {
    const { replay } = this;
    if (!replay.records.get(name))
      await replay.busy(() => replay.write(this.opening(name, branches, branches)), kind);
    this.parts.node.onWait();
    return this.ended(name);
  }

  /**
   * Returns the record and the branches to write for a new wait. `shown` is stored in the record, so that users can see
   * what the job is waiting for.
   */
  opening(
    name: string,
    branches: readonly Branch[],
    shown?: unknown,
  ): Required<Pick<StepWrite, 'records' | 'waits'>> {
    const value = shown === undefined ? undefined : JSON.stringify(shown);
    return {
      records: [{ ...this.replay.records.begin(name, 'wait'), value }],
      waits: branches.map((branch) => ({ step: name, ...branch })),
    };
  }

  /**
   * Resolves with the final record of a wait that is already written. Never resolves if the execution ends first. Do
   * not call this inside `Replay.busy`, because the execution could then not end and free its slot during the wait.
   */
  ended(name: string): Promise<StepRecord> {
    const record = this.replay.records.get(name);
    if (record && record.state !== 'open') return Promise.resolve(record);
    this.replay.changes += 1;
    this.#needsCheck = true;
    return new Promise((resolve) => {
      this.#waiting.set(name, resolve);
      this.replay.advance();
    });
  }

  advance(): void {
    const { replay } = this;
    if (this.#waiting.size === 0 || this.#isChecking || !replay.mayEndWaits || replay.isEnding) return;
    if (this.#needsCheck || (replay.isIdle && !(this.#poll.isSet && this.#awaitsCommit())))
      void this.#check();
  }

  close(): void {
    this.#poll.clear();
    this.#waiting.clear();
    this.#readAhead = undefined;
  }

  /** Checks the open waits, and ends those whose signal or timer has arrived. Never rejects. */
  async #check(): Promise<void> {
    const { replay } = this;
    this.#isChecking = true;
    this.#poll.clear();
    try {
      // Yield once, so that parallel branches can register their waits in the same tick and share this check.
      await Promise.resolve();
      this.#needsCheck = false;
      const matches = (await this.#matchReadAhead()) ?? (await this.#matchFresh());
      if (matches.length > 0) await replay.busy(() => this.#record(matches), 'own');
    } catch (error) {
      if (!(error instanceof Halt)) replay.fail(error);
    }
    this.#isChecking = false;
    this.advance();
  }

  async #matchReadAhead(): Promise<Match[] | undefined> {
    const ahead = this.#readAhead;
    if (!ahead || realTime.monotonicMs() > ahead.expiresMs) return undefined;
    const { sources, taken, covered } = ahead;
    const hasUntaken = [...sources.values()].some(({ signals }) =>
      signals.some(({ identity }) => !taken.has(identity)),
    );
    if (!hasUntaken) return undefined;
    const { branches } = await this.#read(undefined);
    if (!branches.every(({ source }) => source === undefined || covered.has(source))) return undefined;
    const matches = matchWaits(branches, sources, taken, completeUntil(sources, false));
    return matches.length > 0 ? matches : undefined;
  }

  async #matchFresh(): Promise<Match[]> {
    const { replay } = this;
    const { changes, isIdle } = replay;
    const startedMs = realTime.monotonicMs();
    const { branches, sources } = await this.#read(this.#signalsAhead);
    const nowMs = realTime.monotonicMs();
    const covered = new Set(branches.map(({ source }) => source));
    this.#readAhead = { sources, covered, taken: new Set(), expiresMs: nowMs + READ_AHEAD_MS };
    const matches = matchWaits(branches, sources, this.#readAhead.taken, completeUntil(sources, true));
    if (matches.length > 0) this.#signalsAhead = Math.min(this.#signalsAhead * 4, MAX_SIGNALS_AHEAD);
    else if (isIdle && replay.isIdle && changes === replay.changes && !this.#awaitsCommit()) this.#leave();
    else this.#pollLater(branches, nowMs - startedMs);
    return matches;
  }

  /**
   * Reads the state of the open waits from the store. A wait whose write is still in flight is left out, because
   * `ended` requests another check for that wait.
   */
  async #read(signalsAhead: number | undefined): Promise<OpenWaitsState> {
    const { replay } = this;
    const { id, claimSeq } = this.parts.job;
    const state = await this.parts.node.journal.checkWaits({ id, claimSeq, signalsAhead }, replay.isOver);
    if (replay.isEnding) throw new Halt();
    if (state === LOST) return replay.lose();
    const { records } = replay;
    const noOf = ({ step }: OpenBranch): number => records.get(step)?.no ?? 0;
    const branches = state.branches
      .filter(({ step }) => records.get(step)?.state === 'open')
      .sort((a, b) => noOf(a) - noOf(b) || (a.branch < b.branch ? -1 : 1));
    return { branches, sources: state.sources };
  }

  #awaitsCommit(): boolean {
    return realTime.monotonicMs() < this.replay.calls.answeredInTransactionMs + COMMIT_MS;
  }

  #leave(): void {
    this.onLeave([...this.#waiting.keys()]);
    this.replay.end({ left: 'waiting' });
  }

  /**
   * Schedules the next check. All jobs of the node poll at multiples of `POLL_MS`, so that their checks share one
   * request.
   */
  #pollLater(branches: readonly OpenBranch[], tookMs: number): void {
    const everyMs = Math.min(POLL_MS * Math.max(1, Math.ceil((tookMs * 5) / POLL_MS)), MAX_POLL_MS);
    const pollMs = everyMs - (realTime.monotonicMs() % POLL_MS);
    const inMs = branches.reduce((ms, { dueInMs = Infinity }) => Math.min(ms, Math.ceil(dueInMs)), pollMs);
    this.#poll.set(inMs, () => {
      this.#needsCheck = true;
      this.advance();
    });
  }

  async #record(matches: readonly Match[]): Promise<void> {
    // The current check has cleared the poll timer, so request another check for the waits that stay open.
    this.#needsCheck = true;
    for (let from = 0; from < matches.length && !this.replay.isEnding; from += MAX_ENDINGS)
      await this.#recordSome(matches.slice(from, from + MAX_ENDINGS));
  }

  async #recordSome(matches: readonly Match[]): Promise<void> {
    const { replay } = this;
    const { answers, records } = replay;
    const { node, job, onAdvance } = this.parts;
    const endings = matches.map(({ branch: { step, branch }, signal }) => {
      if (signal) this.#readAhead?.taken.add(signal.identity);
      const answerNo = isInternal({ name: step }) ? undefined : answers.reserve();
      return { step, branch, signalRef: signal?.ref, answerNo };
    });
    const values = await node.journal.endWaits(
      { id: job.id, claimSeq: job.claimSeq, endings },
      replay.isOver,
    );
    if (values === LOST) return replay.lose();
    for (const { step, answerNo } of endings) {
      const [record, value, resolve] = [records.get(step), values.get(step), this.#waiting.get(step)];
      if (!record || value === undefined || !resolve) answers.drop(answerNo);
      if (!record || value === undefined) continue;
      const ended: StepRecord = { ...record, state: 'succeeded', value, answerNo };
      records.putWritten(ended);
      if (!isInternal(record)) onAdvance();
      this.#waiting.delete(step);
      resolve?.(ended);
    }
  }
}
