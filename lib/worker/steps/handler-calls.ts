/**
 * Holds the promises that a handler has got from `ctx.step`, the waits and their relatives. When the execution stops before they have an
 * answer, this class decides what becomes of them. A rejected promise lets the handler's `catch` and `finally` run. A parked promise never
 * settles, which is how a job leaves its handler at a wait.
 */
import { setImmediate } from 'node:timers';
import { realTime } from '../../support/timing/clock.js';

/**
 * Which calls reject when the execution stops. Calls inside a transaction of the app always reject, because the transaction would otherwise
 * stay open for ever.
 */
export type Rejected = 'all calls' | 'steps' | 'calls in a transaction';

export interface CallKind {
  readonly isWait: boolean;
  /** The transaction of the app that is open around the call. */
  readonly transaction: unknown;
}

/**
 * A handler may catch every rejection and call again. After this many rounds its execution ends without it, and it has to pause. It then gets
 * twice as many rounds, and so on. A loop over a list thus reaches its `finally`, and an endless loop does not spin.
 */
const FIRST_ROUNDS = 20;
const PAUSE_MS = 5_000;
/** No job has more steps, so a loop that goes on after this is parked. */
const MAX_ROUNDS = 10_000;

export class Call<T = unknown> {
  readonly promise: Promise<T>;
  resolve!: (value: T) => void;
  reject!: (error: unknown) => void;

  constructor(readonly kind: CallKind) {
    this.promise = new Promise((resolve, reject) => {
      this.resolve = resolve;
      this.reject = reject;
    });
  }
}

export type AnyCall = Pick<Call, 'kind' | 'reject'> & { readonly promise: Promise<unknown> };

export class HandlerCalls {
  /** The handler has been told that its execution is over, so its own end says nothing about the job. */
  hasRejected = false;
  hasParked = false;
  /** When a call inside a transaction last got its answer, unless the handler has started a wait since. */
  answeredInTransactionMs = -Infinity;
  readonly #pending = new Set<AnyCall>();
  #halted: AnyCall[] = [];
  #stop: { readonly rejected: Rejected; readonly makeReason: () => Error; reason?: Error } | undefined;
  #rounds = 0;
  #pauseAfterRounds = FIRST_ROUNDS;
  #spoiled: Map<unknown, Promise<void>> | undefined;

  /**
   * @param onRound - is called after halted calls were rejected or parked.
   * @param spoil - makes the commit of a transaction fail, before a call inside it is rejected.
   */
  constructor(
    private readonly onRound: () => void,
    private readonly spoil: (transaction: unknown) => Promise<void>,
  ) {}

  get isStopped(): boolean {
    return this.#stop !== undefined;
  }

  /** Some calls are about to be rejected or parked. */
  get isHalting(): boolean {
    return this.#halted.length > 0;
  }

  /** The handler goes on calling whatever happens, so nobody waits for its end. */
  get isExhausted(): boolean {
    return this.#pauseAfterRounds > FIRST_ROUNDS;
  }

  get hasCallInTransaction(): boolean {
    return [...this.#pending].some(({ kind }) => kind.transaction !== undefined);
  }

  /** What the handler was stopped with, once a call has rejected. */
  get rejection(): Error | undefined {
    return this.#stop?.reason;
  }

  open<T>(kind: CallKind): Call<T> {
    const call = new Call<T>(kind);
    this.#pending.add(call);
    if (kind.isWait) this.answeredInTransactionMs = -Infinity;
    return call;
  }

  /** The call rejects with what `answer` throws. */
  settle<T>(call: Call<T>, answer: () => T): void {
    if (!this.#pending.delete(call)) return;
    if (call.kind.transaction !== undefined) this.answeredInTransactionMs = realTime.monotonicMs();
    try {
      call.resolve(answer());
    } catch (error) {
      call.reject(error);
    }
  }

  /** From now on no call starts anything. The reason is made only when a call is rejected, because most executions end without that. */
  stop(rejected: Rejected, makeReason: () => Error): void {
    this.#stop = { rejected, makeReason };
  }

  /** The call will get no answer. Its promise is rejected in a later turn of the event loop, so that a catching loop cannot block the node. */
  halt(call: AnyCall): void {
    if (!this.#pending.delete(call) || this.#halted.push(call) > 1) return;
    if (this.#rounds < this.#pauseAfterRounds) return void setImmediate(() => this.#round());
    this.#pauseAfterRounds *= 2;
    realTime.timer(PAUSE_MS, () => this.#round(), true);
    setImmediate(this.onRound);
  }

  haltAll(): void {
    for (const call of this.#pending) this.halt(call);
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
      // A handler need not await every call, and this rejection is not a fault of the handler.
      call.promise.catch(() => undefined);
      const reason = (this.#stop.reason ??= this.#stop.makeReason());
      const { transaction } = call.kind;
      if (transaction === undefined) call.reject(reason);
      else void this.#spoilOnce(transaction).then(() => call.reject(reason));
    }
    this.onRound();
  }

  #rejects({ isWait, transaction }: CallKind, rejected: Rejected): boolean {
    if (this.#rounds > MAX_ROUNDS) return false;
    return transaction !== undefined || rejected === 'all calls' || (rejected === 'steps' && !isWait);
  }

  #spoilOnce(transaction: unknown): Promise<void> {
    const spoiling = this.#spoiled?.get(transaction) ?? this.spoil(transaction);
    (this.#spoiled ??= new Map()).set(transaction, spoiling);
    return spoiling;
  }
}
