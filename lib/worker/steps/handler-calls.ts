/**
 * Tracks the promises that `ctx.step`, `ctx.all`, `ctx.sleep` and similar calls have returned to a handler. Each
 * `Replay` owns one instance. If the execution stops, each pending promise is either rejected or parked. A rejection
 * lets the handler's `catch` and `finally` blocks run. A parked promise never settles, so a job can suspend (for
 * example for a long sleep) without running any more of its handler.
 */
import { setImmediate } from 'node:timers';
import type { StepKind } from '../../jobs/definition/steps.js';
import { realTime } from '../../support/timing/clock.js';
import { PromiseUses, type Role, WatchedPromise } from './promise-uses.js';
import { type Turn, Turns } from './turns.js';

/**
 * Selects the `ctx` calls that are rejected when the execution stops. The promises of all other calls never settle.
 * Calls inside a transaction of the app are always rejected, because the transaction would otherwise stay open forever.
 */
export type Rejected = 'all calls' | 'steps' | 'calls in a transaction';

export interface CallKind {
  readonly stepKind: StepKind;
  /** The call as error messages show it, such as `ctx.step("charge")`. Absent if the call was refused. */
  readonly label?: string;
  /** True for a wait or a batch. */
  readonly isWait: boolean;
  readonly isSleep?: boolean;
  /** The app's transaction that is open around the call, or undefined. */
  readonly transaction: unknown;
}

/**
 * After an execution has stopped, its `ctx` calls are rejected, but a handler may catch each error and call again.
 * After this many rejections in a row, the execution ends without waiting for the handler, and the next rejection is
 * delayed by `PAUSE_MS`. The threshold doubles after each pause. So a loop over a list still reaches its `finally`,
 * while an endless loop does not hog the CPU.
 */
const FIRST_ROUNDS = 20;
const PAUSE_MS = 5_000;
/**
 * After this many rejections in a row, the promises of the handler's further calls never settle. No job can have more
 * steps than this, so the handler is probably in an endless loop.
 */
const MAX_ROUNDS = 10_000;

export class Call<T = unknown> {
  readonly promise: WatchedPromise<T>;
  readonly uses: PromiseUses;
  /** The number of answers that the handler had received when it last used the promise. */
  usedAtAnswerNo = 0;
  /** For a wait for a signal: true until the code that made the call has had time to await anything. */
  isFresh = true;
  resolve!: (value: T) => void;
  reject!: (error: unknown) => void;

  /** @param turn - The turn in which the handler has made the call. */
  constructor(
    readonly kind: CallKind,
    readonly turn: Turn,
    onUse: () => void,
  ) {
    this.uses = new PromiseUses(onUse);
    this.promise = new WatchedPromise<T>((resolve, reject) => {
      this.resolve = resolve;
      this.reject = reject;
    });
    this.promise.watch(this.uses);
    if (kind.stepKind === 'wait' && !kind.isSleep)
      void Promise.resolve()
        .then()
        .then(() => (this.isFresh = false));
  }
}

export type AnyCall = Omit<Call, 'promise' | 'resolve'> & {
  readonly promise: Pick<WatchedPromise<unknown>, 'whenSettled'>;
};

/** Is called just before a call is settled. `roles` says how the handler waits for that call. */
export type AnswerListener = (
  call: AnyCall,
  roles: ReadonlySet<Role>,
  failure: { readonly error: unknown } | undefined,
) => void;

export class HandlerCalls {
  /**
   * True once a call has been rejected because the execution stopped. The handler's own result or error then no longer
   * decides the job's outcome.
   */
  hasRejected = false;
  hasParked = false;
  /**
   * The monotonic time at which a `ctx` call inside a transaction of the app last got its result. The field is reset
   * when the handler starts to wait, for example with `ctx.sleep`.
   */
  answeredInTransactionMs = -Infinity;
  readonly turns = new Turns();
  /** Returns true if the job may be suspended for this pending call. `HandlerReturn` replaces the rule. */
  isAwaited = (call: AnyCall): boolean => call.uses.roles.size > 0;
  onAnswer: AnswerListener | undefined;
  readonly #pending = new Set<AnyCall>();
  #used: readonly unknown[] = [];
  #abandoned: Promise<unknown> | undefined;
  #halted: AnyCall[] = [];
  #stop: { readonly rejected: Rejected; readonly makeReason: () => Error; reason?: Error } | undefined;
  #wasUnawaited = false;
  #rounds = 0;
  #pauseAfterRounds = FIRST_ROUNDS;
  #failedCommits: Map<unknown, Promise<void>> | undefined;

  /**
   * @param onChange - Called each time that pending calls of a stopped execution have been rejected or left pending
   * forever, and when a handler that waited for no call starts to wait for one.
   * @param failCommit - Makes the commit of a transaction fail. Called before a call inside that transaction is rejected.
   */
  constructor(
    private readonly onChange: () => void,
    private readonly failCommit: (transaction: unknown) => Promise<void>,
    private readonly isOpen: (transaction: unknown) => boolean,
  ) {}

  /**
   * Notes a transaction that a step has used, although the handler had not shown that it surrounds the step. Any pending
   * call may keep the handler from ending that transaction, so each call counts as inside while the transaction is open.
   */
  noteUsed(transaction: unknown): void {
    this.#used = [...this.#used.filter((each) => each !== transaction && this.isOpen(each)), transaction];
  }

  get pending(): ReadonlySet<AnyCall> {
    return this.#pending;
  }

  /** False if the handler waits for none of its pending calls. The handler is then busy with work outside its steps. */
  get hasAwaited(): boolean {
    for (const call of this.#pending) if (this.isAwaited(call)) return true;
    this.#wasUnawaited = true;
    return false;
  }

  /** The number of the latest turn with a call that the handler waits for. */
  get lastAwaitedTurnNo(): number {
    return [...this.#pending].reduce(
      (no, call) => (this.isAwaited(call) ? Math.max(no, call.turn.no) : no),
      0,
    );
  }

  get isStopped(): boolean {
    return this.#stop !== undefined;
  }

  /**
   * True if the execution has stopped, and some `ctx` calls are still queued to be rejected or abandoned (see `halt`).
   */
  get isHalting(): boolean {
    return this.#halted.length > 0;
  }

  /**
   * True if the handler still calls `ctx` although its calls have been rejected `FIRST_ROUNDS` times in a row. The
   * execution then ends without waiting for the handler.
   */
  get isExhausted(): boolean {
    return this.#pauseAfterRounds > FIRST_ROUNDS;
  }

  get hasCallInTransaction(): boolean {
    return [...this.#pending].some(({ kind }) => this.#transactionOf(kind) !== undefined);
  }

  /** The error with which calls are rejected after the execution has stopped. Undefined until the first rejection. */
  get rejection(): Error | undefined {
    return this.#stop?.reason;
  }

  open<T>(kind: CallKind): Call<T> {
    const turn = this.turns.current();
    const call: Call<T> = new Call<T>(kind, turn, () => this.#noteUse(call));
    turn.callCount += 1;
    this.#pending.add(call);
    if (kind.isWait) this.answeredInTransactionMs = -Infinity;
    return call;
  }

  /**
   * Resolves the call with the value that `answer` returns, or rejects the call with the error that `answer` throws.
   */
  settle<T>(call: Call<T>, answer: () => T): void {
    if (!this.#pending.delete(call)) return;
    if (this.#transactionOf(call.kind) !== undefined) this.answeredInTransactionMs = realTime.monotonicMs();
    let value: T;
    try {
      value = answer();
    } catch (error) {
      this.#noteAnswer(call, { error });
      return call.reject(error);
    }
    this.#noteAnswer(call, undefined);
    call.resolve(value);
  }

  /**
   * Marks the execution as stopped, so that later calls start no work. `makeReason` runs only when a call is rejected,
   * because most executions end without a rejection and do not need the error.
   */
  stop(rejected: Rejected, makeReason: () => Error): void {
    this.#stop = { rejected, makeReason };
  }

  /**
   * Ends a `ctx` call that cannot get a result because the execution has stopped. The call's promise is either rejected
   * or left pending forever. This happens in a later tick of the event loop, so that a handler that catches the error
   * and calls again cannot block the node.
   */
  halt(call: AnyCall): void {
    if (!this.#pending.delete(call) || this.#halted.push(call) > 1) return;
    if (this.#rounds < this.#pauseAfterRounds) return void setImmediate(() => this.#round());
    this.#pauseAfterRounds *= 2;
    realTime.timer(PAUSE_MS, () => this.#round(), true);
    setImmediate(this.onChange);
  }

  /**
   * Delays the rejection of calls in a transaction until an abandoned function has ended. The rejection makes the handler roll
   * back, and the function's later writes would then be committed one by one.
   */
  keepTransactionUntil(ended: Promise<void> | undefined): void {
    this.#abandoned = Promise.all([this.#abandoned, ended]);
  }

  haltAll(): void {
    for (const call of this.#pending) this.halt(call);
  }

  #noteUse(call: AnyCall): void {
    call.usedAtAnswerNo = this.turns.answerCount;
    // A job that has stayed in its slot, because nobody waited for this call, may be suspended now.
    if (!this.#wasUnawaited || !this.#pending.has(call)) return;
    this.#wasUnawaited = false;
    void Promise.resolve().then(this.onChange);
  }

  #noteAnswer(call: AnyCall, failure: { readonly error: unknown } | undefined): void {
    const { roles } = call.uses;
    const mayDecideRace =
      roles.has('race') || roles.has('combinator') || (failure !== undefined && roles.has('all'));
    if (roles.size > 0) this.turns.noteAnswer(call.turn, mayDecideRace, this.#pending.size > 0);
    this.onAnswer?.(call, roles, failure);
  }

  #round(): void {
    const calls = this.#halted;
    this.#halted = [];
    this.#rounds += 1;
    for (const call of calls) {
      if (!this.#stop || !this.#rejects(call.kind, this.#stop.rejected)) {
        this.hasParked = true;
        continue;
      }
      this.hasRejected = true;
      // Prevent an unhandled rejection. A handler does not have to await every call, and did not cause this error.
      call.promise.whenSettled();
      const reason = (this.#stop.reason ??= this.#stop.makeReason());
      const transaction = this.#transactionOf(call.kind);
      if (transaction === undefined) call.reject(reason);
      else
        void Promise.all([this.#failCommitOnce(transaction), this.#abandoned]).then(() =>
          call.reject(reason),
        );
    }
    this.onChange();
  }

  #transactionOf({ transaction }: CallKind): unknown {
    return transaction ?? this.#used.findLast(this.isOpen);
  }

  #rejects(kind: CallKind, rejected: Rejected): boolean {
    if (this.#rounds > MAX_ROUNDS) return false;
    if (this.#transactionOf(kind) !== undefined) return true;
    return rejected === 'all calls' || (rejected === 'steps' && !kind.isWait);
  }

  #failCommitOnce(transaction: unknown): Promise<void> {
    const failing = this.#failedCommits?.get(transaction) ?? this.failCommit(transaction);
    (this.#failedCommits ??= new Map()).set(transaction, failing);
    return failing;
  }
}
