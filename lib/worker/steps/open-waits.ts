/**
 * Ends the open waits of one execution: sleeps, signals, batches and the long retries of steps. While steps are running, it polls, so that a
 * wait ends on time beside them. When nothing else is left to do and nothing has arrived, the job leaves its handler.
 *
 * The job may leave only after a check that started later than the last write of a wait. A signal that this check misses finds the wait in
 * the database, and wakes the job.
 */
import type { OpenBranch, OpenWaitsState, StepRecord, StepWrite } from '../../store/step-store.js';
import { Alarm, realTime } from '../../support/timing/clock.js';
import { LOST } from './journal.js';
import { completeUntil, type Match, matchWaits } from './match-waits.js';
import type { NodeSteps } from './node-steps.js';
import { isOwn } from './records.js';
import { Halt, type Replay, type ReplayParts, type WorkKind } from './replay.js';
import type { Branch } from './step-arguments.js';

/** The time between two checks beside running steps. A job whose check is slow uses a multiple of it. */
const POLL_MS = 100;
const MAX_POLL_MS = 2_000;
/** Signals that were read ahead are used for this long. Each read has to skip all signals that the job has taken, so a loop must not read for every wait. */
const READ_AHEAD_MS = 250;
const MIN_SIGNALS_AHEAD = 10;
const MAX_SIGNALS_AHEAD = 1_000;
/** A branch that has just had an answer inside a transaction gets this long to commit and to reach its next step, before the job leaves. */
const COMMIT_MS = 1_000;
/** One request ends so many waits, because its reply holds their payloads. */
const MAX_ENDINGS = 100;

export interface OpenWaitsParts extends Pick<ReplayParts, 'job' | 'onAdvance'> {
  readonly node: Pick<NodeSteps, 'journal' | 'onWait'>;
}

interface ReadAhead {
  readonly sources: OpenWaitsState['sources'];
  /** The sources that were read, including those without signals. */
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

  /** @param onLeave - is called when the job is about to leave its handler at these waits. */
  constructor(
    private readonly parts: OpenWaitsParts,
    private readonly replay: Replay,
    private readonly onLeave: (names: readonly string[]) => void,
  ) {}

  get size(): number {
    return this.#waiting.size;
  }

  /** Opens a wait unless it is recorded, and resolves as {@link OpenWaits.ended} does. @throws Halt */
  async wait(name: string, branches: readonly Branch[], kind: WorkKind): Promise<StepRecord> {
    const { replay } = this;
    if (!replay.records.get(name))
      await replay.busy(() => replay.write(this.opening(name, branches, branches)), kind);
    this.parts.node.onWait();
    return this.ended(name);
  }

  /** Returns the parts of the write that opens a wait. `shown` tells people what the wait is for. */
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

  /** Resolves with the record that ends a written wait, or never if the job leaves. It must not be called inside busy work. */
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

  /** Never rejects. */
  async #check(): Promise<void> {
    const { replay } = this;
    this.#isChecking = true;
    this.#poll.clear();
    try {
      // The other branches of the same turn open their waits first, and share this check.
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

  /** A wait whose write is still on its way is left out. Its caller asks for another check. */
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

  /** All jobs of the node poll at the same moments, so that their checks share a request. */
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
    // The other waits need a timer again.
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
      const answerNo = isOwn({ name: step }) ? undefined : answers.reserve();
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
      if (!isOwn(record)) onAdvance();
      this.#waiting.delete(step);
      resolve?.(ended);
    }
  }
}
