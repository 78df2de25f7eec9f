/** The third loop of a node, for jobs with steps: it loads their records, writes new ones, and looks at their waits. */
import { setImmediate } from 'node:timers';
import { RatchetError } from '../../errors/ratchet-error.js';
import { type ClaimRef } from '../../store/job-store.js';
import { type StepRecord, type StepStore, type StepWrite, type Unserved } from '../../store/step-store.js';
import { faultKindOf, isOutage, StoreError } from '../../store/store-fault.js';
import { type Clock } from '../../timing/clock.js';
import { Loop } from '../../timing/loop.js';
import { faultDelayMs } from '../../timing/retry.js';

/** One statement carries at most so much, unless a single write is larger. */
const MOST_BYTES = 1_000_000;
/** Between two tries for a row that somebody holds: a wake or a cancel does for a moment. */
const WHILE_HELD_MS = [1, 2, 5, 20, 100];

/** The claim stands no more, or nobody knows what was written: the execution must not go on. */
export const LOST = Symbol('lost');

export type WaitEnd = { readonly name: string; readonly value: string } | undefined;

interface Request<Asked extends ClaimRef, Answer> {
  readonly asked: Asked;
  /** Nobody needs its answer any more. */
  readonly isOver: () => boolean;
  readonly resolve: (answer: Answer | typeof LOST) => void;
  readonly reject: (error: unknown) => void;
  tries: number;
  notBeforeMs: number;
  /** Its statement was refused, perhaps for another one's row. */
  goesAlone: boolean;
}

/** Requests of one kind. Each job is in a statement once, and its requests keep their order. */
class Queue<Asked extends ClaimRef, Answer> {
  #waiting: Request<Asked, Answer>[] = [];

  constructor(
    private readonly clock: Clock,
    private readonly send: (asked: Asked[]) => Promise<Unserved & { answerOf(id: string): Answer }>,
    private readonly options: { readonly mayRepeat: boolean; readonly bytesOf?: (asked: Asked) => number },
  ) {}

  add(asked: Asked, isOver: () => boolean): Promise<Answer | typeof LOST> {
    return new Promise((resolve, reject) =>
      this.#waiting.push({ asked, isOver, resolve, reject, tries: 0, notBeforeMs: 0, goesAlone: false }),
    );
  }

  /** The work that it has begun, or when there will be some. */
  round(nowMs: number): Promise<void> | number {
    if (this.#waiting.length === 0) return Infinity;
    const taken: Request<Asked, Answer>[] = [];
    const left: Request<Asked, Answer>[] = [];
    const ids = new Set<string>();
    let bytes = 0;
    let restMs = Infinity;
    for (const request of this.#waiting) {
      const { asked, notBeforeMs, goesAlone } = request;
      const fits = taken.length === 0 || (!goesAlone && !taken[0]?.goesAlone && bytes < MOST_BYTES);
      if (request.tries > 0 && request.isOver()) request.resolve(LOST);
      else if (fits && notBeforeMs <= nowMs && !ids.has(asked.id)) {
        taken.push(request);
        bytes += this.options.bytesOf?.(asked) ?? 0;
      } else {
        left.push(request);
        if (!ids.has(asked.id)) restMs = Math.min(restMs, notBeforeMs - nowMs);
      }
      ids.add(asked.id);
    }
    this.#waiting = left;
    return taken.length > 0 ? this.#serve(taken) : restMs;
  }

  /** Never rejects. */
  async #serve(requests: readonly Request<Asked, Answer>[]): Promise<void> {
    const again: Request<Asked, Answer>[] = [];
    const later = (request: Request<Asked, Answer>, ms: number): void => {
      request.tries += 1;
      request.notBeforeMs = this.clock.monotonicMs() + ms;
      again.push(request);
    };
    try {
      const answer = await this.send(requests.map(({ asked }) => asked));
      const [lost, skipped] = [new Set(answer.lost), new Set(answer.skipped)];
      for (const request of requests) {
        const { id } = request.asked;
        if (skipped.has(id)) later(request, WHILE_HELD_MS[request.tries] ?? 500);
        else request.resolve(lost.has(id) ? LOST : answer.answerOf(id));
      }
    } catch (error) {
      const isClosed = error instanceof RatchetError && !(error instanceof StoreError);
      for (const request of requests) {
        if (isClosed || (faultKindOf(error) === 'unknown' && !this.options.mayRepeat)) request.resolve(LOST);
        else if (isOutage(error)) later(request, faultDelayMs(request.tries + 1));
        else if (requests.length === 1) request.reject(error);
        else later(Object.assign(request, { goesAlone: true }), 0);
      }
    }
    this.#waiting.unshift(...again);
    // Before the answered jobs end and poke the recorder. So the records of their successors, for which slots wait, leave ahead of
    // their outcomes, and the database writes those while the node is busy with the next answers.
    await new Promise(setImmediate);
  }
}

/**
 * What all jobs have asked for since the last round travels together, as outcomes do. While the database is away it tries again for as
 * long as an execution lasts. Its promises reject only with what the database refuses for that one job.
 */
export class Journal extends Loop {
  readonly #clock: Clock;
  readonly #loads: Queue<ClaimRef, readonly StepRecord[]>;
  readonly #writes: Queue<StepWrite, undefined>;
  readonly #looks: Queue<ClaimRef, WaitEnd>;

  constructor(store: Pick<StepStore, 'load' | 'write' | 'look'>, clock: Clock) {
    // No round throws: its queues answer each request instead.
    super(clock, () => undefined);
    this.#clock = clock;
    const load = async (claims: ClaimRef[]) => {
      const records = await store.load(claims);
      const lost = claims.map(({ id }) => id).filter((id) => !records.has(id));
      return { lost, skipped: [], answerOf: (id: string) => records.get(id) ?? [] };
    };
    const write = async (writes: StepWrite[]) => ({
      ...(await store.write(writes)),
      answerOf: () => undefined,
    });
    const look = async (claims: ClaimRef[]) => {
      const { answers, ...unserved } = await store.look(claims);
      return { ...unserved, answerOf: (id: string) => answers.get(id) };
    };
    const bytesOf = ({ records }: StepWrite): number =>
      records.reduce((sum, { value = '', error = '' }) => sum + value.length + error.length, 0);
    this.#loads = new Queue(clock, load, { mayRepeat: true });
    this.#writes = new Queue(clock, write, { mayRepeat: true, bytesOf });
    this.#looks = new Queue(clock, look, { mayRepeat: false });
  }

  load(claim: ClaimRef, isOver: () => boolean): Promise<readonly StepRecord[] | typeof LOST> {
    this.poke();
    return this.#loads.add(claim, isOver);
  }

  write(write: StepWrite, isOver: () => boolean): Promise<undefined | typeof LOST> {
    this.poke();
    return this.#writes.add(write, isOver);
  }

  /** Undefined: nothing has come for any of its open waits. */
  look(claim: ClaimRef, isOver: () => boolean): Promise<WaitEnd | typeof LOST> {
    this.poke();
    return this.#looks.add(claim, isOver);
  }

  protected override round(): Promise<unknown> | number {
    const nowMs = this.#clock.monotonicMs();
    const rounds = [this.#loads, this.#writes, this.#looks].map((queue) => queue.round(nowMs));
    const work = rounds.filter((round) => typeof round !== 'number');
    return work.length > 0 ? Promise.all(work) : Math.min(...(rounds as number[]));
  }
}
