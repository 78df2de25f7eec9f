/**
 * Tracks what one execution is waiting for: sleeps, signals, batches of child jobs and long delays before a step's
 * retry. `JobSteps` creates this object when the handler first waits. While steps are running, the object polls the
 * database, so that a parallel wait ends on time. When the handler can do nothing but wait, the execution ends and the
 * job is suspended.
 *
 * Before the job is suspended, it must save all of its waits and then check for signals once more. If that check misses
 * a signal, the signal's sender finds the saved wait in the database and wakes the job.
 */
import { extrasOf, tenantOf } from '../../jobs/values/job-extras.js';
import { inboxOf } from '../../store/steps/inbox.js';
import {
  BATCH_END,
  type OpenBranch,
  type OpenWaitsState,
  RETRY_WAIT,
  type StepRecord,
  type StepWrite,
  type WaitBranch,
} from '../../store/steps/step-store.js';
import { Alarm, realTime } from '../../support/timing/clock.js';
import { LOST } from './journal.js';
import type { LostWaits } from './lost-waits.js';
import { completeUntil, type Match, matchWaits } from './match-waits.js';
import type { NodeSteps } from './node-steps.js';
import { BATCH_BRANCH, isInternal } from './records.js';
import { Halt, type Replay, type ReplayParts, type WorkKind } from './replay.js';
import type { StepsOutcome } from './step.js';
import type { Branch } from './step-arguments.js';

/**
 * How often a job checks for signals and expired timers while some of its steps are still running. If a check is slow,
 * a multiple of this interval is used.
 */
const POLL_MS = 100;
const MAX_POLL_MS = 2_000;
/**
 * How long prefetched signals stay usable. Signals are prefetched because each query must skip all signals that the job
 * has already received. A handler that waits in a loop would be slow with one query per signal.
 */
const READ_AHEAD_MS = 250;
const MIN_SIGNALS_AHEAD = 10;
const MAX_SIGNALS_AHEAD = 1_000;
/**
 * After a step inside a transaction has ended, the job is not suspended for this long, even if parallel code in the
 * handler is sleeping or waiting for a signal. This gives the handler time to commit the transaction and to reach its
 * next step.
 */
const COMMIT_MS = 1_000;
/**
 * One database request marks at most this many of a job's waits as finished. The limit is needed because the reply
 * contains the payloads of the signals that the job was waiting for.
 */
const MAX_ENDINGS = 100;

export interface OpenWaitsParts extends Pick<ReplayParts, 'job' | 'onAdvance'> {
  readonly node: Pick<NodeSteps, 'journal' | 'onWait' | 'onPerTenant'>;
  readonly outcome: Pick<StepsOutcome, 'hasBreaker' | 'costs' | 'mayRetryInPlace'>;
}

interface ReadAhead {
  readonly sources: OpenWaitsState['sources'];
  /** The signal sources (a name and a key) that were queried for this prefetch, including those that had no signals. */
  readonly covered: ReadonlySet<string | undefined>;
  readonly taken: Set<string>;
  readonly expiresMs: number;
}

export class OpenWaits {
  readonly #waiting = new Map<string, (record: StepRecord) => void>();
  /** The waits that should only end in a later execution, because the job needs a new permit to continue. */
  readonly #needPermit = new Set<string>();
  /** For a job with a tenant, the branches that this execution has passed for each wait. */
  readonly #given = new Map<string, readonly Branch[]>();
  /** The waits whose stored tenant and `perTenant` are known to be current. */
  readonly #scoped = new Set<string>();
  readonly #poll = new Alarm(realTime);
  #isChecking = false;
  #needsCheck = false;
  /** True if the retry of a step was the first wait to come at the last check. */
  #isRetryNext = false;
  #readAhead: ReadAhead | undefined;
  #signalsAhead = MIN_SIGNALS_AHEAD;

  /**
   * @param onLeave - Called just before the job is suspended and frees its slot.
   */
  constructor(
    private readonly parts: OpenWaitsParts,
    private readonly replay: Replay,
    private readonly lostWaits: LostWaits,
    private readonly onLeave: () => void,
  ) {}

  get size(): number {
    return this.#waiting.size;
  }

  /**
   * Starts to wait, for example for a signal or a timer, and saves the wait unless an earlier execution has done so.
   * When the wait ends, resolves with its step record, which holds the result.
   *
   * @throws Halt if the execution ends before the wait is saved.
   */
  async wait(name: string, given: readonly Branch[], kind: WorkKind): Promise<StepRecord> {
    const { replay } = this;
    const tenant = tenantOf(this.parts.job.metadata);
    const branches = tenant === undefined ? given : withScope(given, tenant);
    if (tenant !== undefined) this.#given.set(name, given);
    this.#scoped.delete(name);
    if (!replay.records.get(name))
      await replay.busy(() => replay.write(this.opening(name, branches, branches)), kind);
    this.parts.node.onWait();
    if (given.some(({ perTenant }) => perTenant)) this.parts.node.onPerTenant();
    return this.ended(name);
  }

  /**
   * Builds the data to save for a new wait: its step record, and one entry for each way in which it can end
   * (`branches`). `shown` is stored in the step record, so that users can see what the job is waiting for.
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
   * Resolves when the saved wait with this name ends, and returns its step record. Never resolves if the execution ends
   * first. Do not call this inside `Replay.busy`, because the job could then not be suspended and would keep its slot.
   */
  ended(name: string): Promise<StepRecord> {
    const record = this.replay.records.get(name);
    if (record && record.state !== 'open') return Promise.resolve(record);
    this.replay.noteWaitStarted();
    this.#needsCheck = true;
    return new Promise((resolve) => {
      this.#waiting.set(name, resolve);
      this.replay.advance();
    });
  }

  /**
   * Suspends the job at this wait even if its time has already come. While other work of the handler is in progress, the
   * wait can still end if `mayRetryInPlace` allows it.
   */
  requirePermit(name: string): void {
    this.#needPermit.add(name);
  }

  needsPermit(name: string): boolean {
    return this.#needPermit.has(name);
  }

  advance(): void {
    const { replay } = this;
    if (this.#waiting.size === 0 || this.#isChecking || !replay.mayEndWaits || replay.isEnding) return;
    if (this.#needsCheck || (replay.isIdle && !(this.#poll.isSet && this.#mustStay()))) void this.#check();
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
    const mayLeave = isIdle && replay.isIdle && changes === replay.changes && !this.#mustStay();
    const matches = matchWaits(branches, sources, this.#readAhead.taken, completeUntil(sources, true));
    if (matches.length > 0) this.#signalsAhead = Math.min(this.#signalsAhead * 4, MAX_SIGNALS_AHEAD);
    else if (mayLeave) this.#leave();
    else this.#pollLater(branches, nowMs - startedMs);
    return matches;
  }

  /**
   * Reads the state of the job's unfinished waits from the store. A wait that is still being saved is left out. That is
   * safe, because the method `ended` requests another check once the wait is saved.
   */
  async #read(signalsAhead: number | undefined): Promise<OpenWaitsState> {
    const { replay } = this;
    const { job, node, outcome } = this.parts;
    const inbox = job.businessKey === undefined ? undefined : inboxOf(job.name, job.businessKey);
    const state = await node.journal.checkWaits(
      { id: job.id, claimSeq: job.claimSeq, signalsAhead, inbox, chain: extrasOf(job.metadata)?.chain },
      replay.isOver,
    );
    const isHeld = ({ step, came }: OpenBranch): boolean => came !== undefined && this.#needPermit.has(step);
    const mayRetry =
      state !== LOST && !replay.isIdle && state.branches.some(isHeld) && (await outcome.mayRetryInPlace());
    if (replay.isEnding) throw new Halt();
    if (state === LOST) return replay.lose();
    const updates = this.#scopeUpdates(state.branches);
    if (updates.records.length > 0) {
      await replay.busy(() => replay.write(updates), 'own');
      return await this.#read(signalsAhead);
    }
    // The permit of this execution covers only the retries that were due when it began.
    for (const { step, came } of outcome.hasBreaker ? state.branches : [])
      if (!came && step.startsWith(RETRY_WAIT)) this.requirePermit(step);
    const { records } = replay;
    if (outcome.costs && !records.isUndoing) this.#noteRetries(state.branches, outcome.costs.isFree);
    const noOf = ({ step }: OpenBranch): number => records.get(step)?.no ?? 0;
    const open = state.branches
      .filter((branch) => records.get(branch.step)?.state === 'open' && (mayRetry || !isHeld(branch)))
      .sort((a, b) => noOf(a) - noOf(b) || (a.branch < b.branch ? -1 : 1));
    const branches = this.lostWaits.select(open, () =>
      replay.isIdle ? replay.calls.lastAwaitedTurnNo : Infinity,
    );
    const wanted = new Set(branches.map(({ source }) => source));
    return { branches, sources: new Map([...state.sources].filter(([source]) => wanted.has(source))) };
  }

  /** The retry of a step costs the job's estimate, so it needs an execution that has paid. */
  #noteRetries(branches: readonly OpenBranch[], isFree: boolean): void {
    const retries = branches.filter(({ step }) => step.startsWith(RETRY_WAIT));
    if (isFree) for (const { step } of retries) this.requirePermit(step);
    const firstMs = branches.reduce((ms, { dueInMs = Infinity }) => Math.min(ms, dueInMs), Infinity);
    this.#isRetryNext = retries.some(({ came, dueInMs }) => came !== undefined || dueInMs === firstMs);
  }

  /**
   * A wait may have been saved before the job's tenant was known, or by a build in which `perTenant` was different. Returns
   * the write that updates such waits. The write is part of a check, so that no wait can end in the meantime.
   */
  #scopeUpdates(open: readonly OpenBranch[]): Required<Pick<StepWrite, 'records' | 'waits'>> {
    const tenant = tenantOf(this.parts.job.metadata);
    const updates = { records: [] as StepRecord[], waits: [] as WaitBranch[] };
    if (tenant === undefined) return updates;
    for (const { step, source } of open) {
      const record = this.replay.records.get(step);
      if (source === undefined || record?.state !== 'open' || this.#scoped.has(step)) continue;
      this.#scoped.add(step);
      const stored = JSON.parse(record.value ?? '[]') as Branch[];
      const branches = withScope(stored, tenant, this.#given.get(step));
      const value = JSON.stringify(branches);
      if (value === JSON.stringify(stored)) continue;
      updates.records.push({ ...record, value });
      updates.waits.push(...branches.flatMap((branch) => (branch.tenant ? { step, ...branch } : [])));
    }
    return updates;
  }

  /** True if the handler is about to commit a transaction, or waits for none of its calls, as after a race. */
  #mustStay(): boolean {
    const { calls, records } = this.replay;
    if (realTime.monotonicMs() < calls.answeredInTransactionMs + COMMIT_MS) return true;
    return !records.isUndoing && !calls.hasAwaited;
  }

  #leave(): void {
    this.onLeave();
    this.replay.end({ left: 'waiting', isForRetry: this.#isRetryNext });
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
    const { replay, lostWaits } = this;
    const isRacing = ({ branch, signal }: Match): boolean =>
      signal !== undefined && lostWaits.isRacing(branch.step);
    const isWanted = ({ branch }: Match): boolean => !replay.isEnding && !lostWaits.hasLost(branch.step);
    const racing = new Set(matches.filter(isRacing));
    for (let from = 0; from < matches.length && !replay.isEnding;) {
      const first = matches[from] as Match;
      let to = from + 1;
      while (to < matches.length && to - from < MAX_ENDINGS && !racing.has(matches[to] as Match)) to += 1;
      // An earlier answer may decide the race. The signal must then stay for a later wait, and the next check matches again.
      const answerNo = racing.has(first) ? await replay.answers.reserveInTurn() : undefined;
      if (answerNo !== undefined && !isWanted(first)) return replay.answers.drop(answerNo);
      await this.#recordSome(matches.slice(from, to), answerNo);
      from = to;
    }
  }

  /** @param firstAnswerNo - The position in the order of results that is already reserved for the first match. */
  async #recordSome(matches: readonly Match[], firstAnswerNo: number | undefined): Promise<void> {
    const { replay } = this;
    const { answers, records } = replay;
    const { node, job, onAdvance } = this.parts;
    const endings = matches.map(({ branch: { step, branch }, signal }, index) => {
      if (signal) this.#readAhead?.taken.add(signal.identity);
      const reservedNo = index === 0 ? firstAnswerNo : undefined;
      const isAnswer = !isInternal({ name: step }) || branch === BATCH_BRANCH;
      const answerNo = reservedNo ?? (isAnswer ? answers.reserve() : undefined);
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
      this.#given.delete(step);
      resolve?.(ended);
    }
  }
}

/** Gives each signal the job's tenant, and the `perTenant` that the same signal has in `current`. */
function withScope(branches: readonly Branch[], tenant: string, current: readonly Branch[] = []): Branch[] {
  return branches.map((branch) => {
    if (branch.signal === undefined || branch.signal === BATCH_END) return branch;
    const { perTenant } = current.find(({ signal }) => signal === branch.signal) ?? branch;
    return { ...branch, tenant, perTenant };
  });
}
