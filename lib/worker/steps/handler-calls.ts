/**
 * Holds the promises that a handler has got from `ctx.step`, the waits and their relatives. When the execution stops before they have an
 * answer, this class decides what becomes of them. A rejected promise lets the handler's `catch` and `finally` run. A parked promise never
 * settles, which is how a job leaves its handler at a wait.
 */
import { setImmediate } from 'node:timers';
import { realTime } from '../../timing/clock.js';

/**
 * Which calls reject when the execution stops. Calls inside a transaction of the app always reject, because the transaction would otherwise
 * stay open for ever.
 */
export type Rejected = 'all calls' | 'steps' | 'calls in a transaction';

export interface CallKind {
  readonly isWait: boolean;
  readonly isInTransaction: boolean;
}

/** A handler that catches every rejection and calls again is parked after so many rounds. */
const MAX_ROUNDS = 20;
/** Parking inside a transaction loses a connection, so such a handler gets many more rounds, at a slow pace. */
const MAX_ROUNDS_IN_TRANSACTION = 1_000;
const SLOW_ROUND_MS = 10;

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

type AnyCall = Pick<Call, 'kind' | 'reject'> & { readonly promise: Promise<unknown> };

export class HandlerCalls {
  /** The handler has been told that its execution is over, so its own end says nothing about the job. */
  hasRejected = false;
  hasParked = false;
  readonly #pending = new Set<AnyCall>();
  #halted: AnyCall[] = [];
  #stop: { readonly rejected: Rejected; readonly makeReason: () => Error; reason?: Error } | undefined;
  #rounds = 0;

  /** @param onRound - is called after halted calls were rejected or parked. */
  constructor(private readonly onRound: () => void) {}

  get isStopped(): boolean {
    return this.#stop !== undefined;
  }

  /** Some calls are about to be rejected or parked. */
  get isHalting(): boolean {
    return this.#halted.length > 0;
  }

  /** The handler went on calling until it was parked, so it will never end. */
  get isExhausted(): boolean {
    return this.hasParked && this.#rounds > MAX_ROUNDS;
  }

  get hasCallInTransaction(): boolean {
    return [...this.#pending].some(({ kind }) => kind.isInTransaction);
  }

  open<T>(kind: CallKind): Call<T> {
    const call = new Call<T>(kind);
    this.#pending.add(call);
    return call;
  }

  /** The call rejects with what `answer` throws. */
  settle<T>(call: Call<T>, answer: () => T): void {
    if (!this.#pending.delete(call)) return;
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

  /** Answers a call that the handler made after the stop. */
  refuse<T>(kind: CallKind): Promise<T> {
    const call = this.open<T>(kind);
    this.halt(call);
    return call.promise;
  }

  /** The call will get no answer. Its promise is rejected in a later turn of the event loop, so that a catching loop cannot block the node. */
  halt(call: AnyCall): void {
    if (!this.#pending.delete(call) || this.#halted.push(call) > 1) return;
    if (this.#rounds < MAX_ROUNDS) setImmediate(() => this.#round());
    else realTime.timer(SLOW_ROUND_MS, () => this.#round());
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
      call.reject((this.#stop.reason ??= this.#stop.makeReason()));
    }
    this.onRound();
  }

  #rejects({ isWait, isInTransaction }: CallKind, rejected: Rejected): boolean {
    if (isInTransaction) return this.#rounds <= MAX_ROUNDS_IN_TRANSACTION;
    return this.#rounds <= MAX_ROUNDS && (rejected === 'all calls' || (rejected === 'steps' && !isWait));
  }
}
