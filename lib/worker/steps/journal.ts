/**
 * The journal is the loop that sends all of a node's requests about steps to the store. It loads and saves step
 * results, checks and ends waits for signals and timers, and writes streams. `Replay`, `RecordLoader`, `OpenWaits` and
 * `EntryQueue` call it.
 *
 * Requests of many jobs share one database round trip. A job's requests of the same kind, such as its writes, stay in
 * order. The final outcomes of jobs are written by a different loop, the recorder.
 */
import { setImmediate } from 'node:timers';
import { RatchetError } from '../../errors/ratchet-error.js';
import { MAX_OUTAGE_MS } from '../../jobs/rules/outage.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import type { ClaimRef } from '../../store/queue/exchange.js';
import type {
  OpenWaitsState,
  StepRecord,
  StepStore,
  StepWrite,
  Unserved,
  WaitCheck,
  WaitEndings,
} from '../../store/steps/step-store.js';
import type { StreamAppend, StreamOutline, StreamStore } from '../../store/streams/stream-store.js';
import { isOutage, isServerFault, StoreError } from '../../store/faults/store-fault.js';
import type { Clock } from '../../support/timing/clock.js';
import { Loop } from '../../support/timing/loop.js';
import { faultDelayMs } from '../../support/timing/retry.js';

/** No more requests are added to a round trip once it has reached this size. */
const MAX_ROUND_TRIP_BYTES = 1_000_000;
/**
 * The estimated size of one step record, which counts towards `MAX_ROUND_TRIP_BYTES`. The next two constants estimate a
 * request about a wait, and a request that loads step records.
 */
const RECORD_BYTES = 200;
const WAIT_BYTES = 2_000;
const LOAD_BYTES = 5_000;
/**
 * The delays between retries while another session has locked the job's row. Waking or canceling a job holds that lock
 * briefly.
 */
const LOCKED_RETRY_DELAYS_MS = [1, 2, 5, 20, 100];
/**
 * Requests of many jobs normally share one round trip. A request that the server has rejected this many times is sent
 * alone, because a larger request in the same round trip may be what exhausts the server's resources.
 */
const MAX_SHARED_TRIES = 4;
/** A frozen or cut-off server gives no error at first. So a write that has had no answer for this long counts as waiting for the server. */
const SILENCE_MS = 1_000;

/**
 * A reply that tells the execution to stop. Either the node has lost its claim on the job, or the node cannot know what
 * was written.
 */
export const LOST = Symbol('lost');

export interface JobWrite extends ClaimRef {
  readonly write: Omit<StepWrite, keyof ClaimRef>;
}

interface Request<Input extends ClaimRef, Answer> {
  readonly asked: Input;
  /** Returns true if the execution has ended, so that the request need not be retried. */
  readonly isOver: () => boolean;
  readonly resolve: (answer: Answer | typeof LOST) => void;
  readonly reject: (error: unknown) => void;
  tries: number;
  notBeforeMs: number;
  /**
   * True if the request must be sent alone. The server rejected it together with other requests, and one of the others
   * may have been the cause.
   */
  goesAlone: boolean;
  /** True if the last try failed because the server was unreachable, read-only or out of resources. */
  awaitsServer?: boolean;
  /** When the request was made, or when the server last answered that the job's row is locked. */
  unansweredSinceMs: number;
}

interface SharedStatement<Input> {
  readonly first: Input;
  names?: Set<string>;
}

interface QueueOptions<Input> {
  readonly bytesOf: (asked: Input) => number;
  /**
   * Returns the names of the step records that a request touches. Two requests of one job are sent together only if
   * they touch different step records. If this function is omitted, each round trip carries at most one request per
   * job.
   */
  readonly namesOf?: (asked: Input) => readonly string[];
  /** Returns true if a request is retried although its execution has ended. The execution no longer waits for the answer. */
  readonly outlastsExecution?: (asked: Input) => boolean;
}

/** An execution that has timed out, and keeps its claim until its writes are done. */
interface Finishing {
  readonly isOver: () => boolean;
  readonly resolve: () => void;
}

/**
 * Batches and retries requests of one kind. Every request must be safe to repeat. The requests of each job are sent in
 * order.
 */
class Queue<Input extends ClaimRef, Answer> {
  #waiting: Request<Input, Answer>[] = [];
  #sent: readonly Request<Input, Answer>[] = [];

  constructor(
    private readonly clock: Clock,
    private readonly logger: EngineLogger,
    private readonly send: (asked: Input[]) => Promise<Unserved & { answerOf(id: string): Answer }>,
    private readonly options: QueueOptions<Input>,
  ) {}

  add(asked: Input, isOver: () => boolean): Promise<Answer | typeof LOST> {
    const unansweredSinceMs = this.clock.monotonicMs();
    return new Promise((resolve, reject) =>
      this.#waiting.push({
        asked,
        isOver,
        resolve,
        reject,
        tries: 0,
        notBeforeMs: 0,
        goesAlone: false,
        unansweredSinceMs,
      }),
    );
  }

  awaitsServer(jobId: string): boolean {
    return [...this.#sent, ...this.#waiting].some(
      ({ asked, awaitsServer }) => awaitsServer && asked.id === jobId,
    );
  }

  /** Only the job's first request counts, because the later ones may be waiting behind it. */
  isUnanswered(jobId: string): boolean {
    const first = [...this.#sent, ...this.#waiting].find(({ asked }) => asked.id === jobId);
    return first !== undefined && this.clock.monotonicMs() - first.unansweredSinceMs >= SILENCE_MS;
  }

  /** Returns the keys of the claims that have a pending request. */
  pendingClaims(): Set<string> {
    return new Set([...this.#sent, ...this.#waiting].map(({ asked }) => keyOf(asked)));
  }

  /**
   * Sends the requests that are due, and returns the promise of that round trip. If no request is due, returns the
   * milliseconds until the next one is.
   */
  round(nowMs: number): Promise<void> | number {
    if (this.#waiting.length === 0) return Infinity;
    const taken: Request<Input, Answer>[] = [];
    const left: Request<Input, Answer>[] = [];
    /**
     * Maps each job id to the job's requests in this round trip. The value is null if a request of the job was held
     * back. The job's later requests must then be held back too, to keep their order.
     */
    const jobs = new Map<string, SharedStatement<Input> | null>();
    let bytes = 0;
    let restMs = Infinity;
    for (const request of this.#waiting) {
      const { asked, notBeforeMs, goesAlone } = request;
      const fits = taken.length === 0 || (!goesAlone && !taken[0]?.goesAlone && bytes < MAX_ROUND_TRIP_BYTES);
      const earlier = jobs.get(asked.id);
      if (request.tries > 0 && request.isOver()) {
        request.resolve(LOST);
        if (!this.options.outlastsExecution?.(asked)) continue;
      }
      if (fits && notBeforeMs <= nowMs && (earlier === undefined || this.#joins(earlier, asked))) {
        taken.push(request);
        bytes += this.options.bytesOf(asked);
        if (!earlier) jobs.set(asked.id, { first: asked });
      } else {
        left.push(request);
        if (earlier === undefined) restMs = Math.min(restMs, notBeforeMs - nowMs);
        jobs.set(asked.id, null);
      }
    }
    this.#waiting = left;
    return taken.length > 0 ? this.#serve(taken) : restMs;
  }

  #joins(shared: SharedStatement<Input> | null, asked: Input): boolean {
    const { namesOf } = this.options;
    if (!shared || !namesOf || shared.first.claimSeq !== asked.claimSeq) return false;
    const touched = (shared.names ??= new Set(namesOf(shared.first)));
    const names = namesOf(asked);
    if (names.some((name) => touched.has(name))) return false;
    for (const name of names) touched.add(name);
    return true;
  }

  /** Sends one round trip, and then resolves, rejects or requeues each request. Never rejects. */
  async #serve(requests: readonly Request<Input, Answer>[]): Promise<void> {
    const again: Request<Input, Answer>[] = [];
    const later = (request: Request<Input, Answer>, ms: number): void => {
      request.tries += 1;
      request.notBeforeMs = this.clock.monotonicMs() + ms;
      again.push(request);
    };
    this.#sent = requests;
    try {
      const answer = await this.send(requests.map(({ asked }) => asked));
      const [lost, skipped] = [new Set(answer.lost), new Set(answer.skipped)];
      for (const request of requests) {
        const { id } = request.asked;
        if (skipped.has(id)) {
          request.unansweredSinceMs = this.clock.monotonicMs();
          later(request, LOCKED_RETRY_DELAYS_MS[request.tries] ?? 500);
        } else request.resolve(lost.has(id) ? LOST : answer.answerOf(id));
      }
    } catch (error) {
      const { refused, kind } = (isServerFault(error) ? error : {}) as Partial<StoreError>;
      // Claims and outcomes may still succeed, so no other loop would log the problem.
      if (refused || kind === 'unknown') this.logger.warn('STEPS_NOT_SAVED', { error });
      const isClosed = error instanceof RatchetError && !(error instanceof StoreError);
      for (const request of requests) {
        request.awaitsServer = isServerFault(error);
        if (refused && request.tries >= MAX_SHARED_TRIES) request.goesAlone = true;
        if (isClosed) request.resolve(LOST);
        else if (isOutage(error)) later(request, faultDelayMs(request.tries + 1));
        else if (requests.length === 1) request.reject(error);
        else later(Object.assign(request, { goesAlone: true }), 0);
      }
    }
    this.#sent = [];
    this.#waiting.unshift(...again);
    // Call `setImmediate` now, before any job can finish and queue its outcome. The next step writes are then sent
    // ahead of those outcomes. This is faster, because running jobs are waiting for the step writes, and the database
    // can write the outcomes while the node handles the replies.
    await new Promise(setImmediate);
  }
}

/**
 * Sends the step requests of all jobs of a node in shared round trips. While the database is unreachable, a request is
 * retried for as long as its execution lasts. A promise rejects only if the database rejects that request when it is
 * sent alone.
 */
export class Journal extends Loop {
  readonly #clock: Clock;
  readonly #loads: Queue<ClaimRef, readonly StepRecord[] | 'large'>;
  readonly #writes: Queue<JobWrite, undefined>;
  readonly #checks: Queue<WaitCheck, OpenWaitsState>;
  readonly #endings: Queue<WaitEndings, ReadonlyMap<string, string>>;
  readonly #appends: Queue<StreamAppend, undefined>;
  readonly #outlines: Queue<ClaimRef, StreamOutline>;
  readonly #finishing = new Map<string, Finishing>();

  constructor(
    store: Pick<StepStore, 'load' | 'write' | 'checkWaits' | 'endWaits'>,
    streams: Pick<StreamStore, 'append' | 'outlines'>,
    clock: Clock,
    logger: EngineLogger,
  ) {
    // The loop needs no error handler, because the queues pass each error to the request that caused it.
    super(clock, () => undefined);
    this.#clock = clock;
    const write = async (writes: JobWrite[]) => ({
      ...(await store.write(mergedByJob(writes))),
      answerOf: () => undefined,
    });
    const endWaits = async (jobs: WaitEndings[]) => {
      const { values, ...unserved } = await store.endWaits(jobs);
      return { ...unserved, answerOf: (id: string) => values.get(id) ?? new Map<string, string>() };
    };
    this.#loads = new Queue(clock, logger, async (claims) => replyOfRead(claims, await store.load(claims)), {
      bytesOf: () => LOAD_BYTES,
    });
    this.#writes = new Queue(clock, logger, write, {
      bytesOf: bytesOfWrite,
      namesOf: namesOfWrite,
      outlastsExecution: (asked) => this.#finishing.get(keyOf(asked))?.isOver() === false,
    });
    this.#checks = new Queue(
      clock,
      logger,
      async (checks) => replyOfRead(checks, await store.checkWaits(checks)),
      {
        bytesOf: ({ signalsAhead = 0 }) => WAIT_BYTES + signalsAhead * RECORD_BYTES,
      },
    );
    this.#endings = new Queue(clock, logger, endWaits, {
      bytesOf: ({ endings }) => endings.length * WAIT_BYTES,
    });
    const append = async (appends: StreamAppend[]) => ({
      ...(await streams.append(appends)),
      answerOf: () => undefined,
    });
    const outlines = async (claims: ClaimRef[]) => {
      const found = await streams.outlines(
        claims.map(({ id }) => id),
        'worker',
      );
      return replyOfRead(claims, new Map(claims.map(({ id }, index) => [id, found[index] as StreamOutline])));
    };
    this.#appends = new Queue(clock, logger, append, {
      bytesOf: ({ entry }) => RECORD_BYTES + entry.values.length,
    });
    this.#outlines = new Queue(clock, logger, outlines, { bytesOf: () => LOAD_BYTES });
  }

  load(claim: ClaimRef, isOver: () => boolean): Promise<readonly StepRecord[] | 'large' | typeof LOST> {
    this.trigger();
    return this.#loads.add(claim, isOver);
  }

  write(write: JobWrite, isOver: () => boolean): Promise<undefined | typeof LOST> {
    this.trigger();
    return this.#writes.add(write, isOver);
  }

  checkWaits(check: WaitCheck, isOver: () => boolean): Promise<OpenWaitsState | typeof LOST> {
    this.trigger();
    return this.#checks.add(check, isOver);
  }

  /**
   * Ends waits of a job, such as a wait for a signal that has now arrived. Returns the stored result of each wait, by
   * the name of the wait.
   */
  endWaits(endings: WaitEndings, isOver: () => boolean): Promise<ReadonlyMap<string, string> | typeof LOST> {
    this.trigger();
    return this.#endings.add(endings, isOver);
  }

  append(append: StreamAppend, isOver: () => boolean): Promise<undefined | typeof LOST> {
    this.trigger();
    return this.#appends.add(append, isOver);
  }

  outline(claim: ClaimRef, isOver: () => boolean): Promise<StreamOutline | typeof LOST> {
    this.trigger();
    return this.#outlines.add(claim, isOver);
  }

  /**
   * Returns true if a request of the job is being retried because the server is unreachable, read-only or out of
   * resources, or if the server does not answer a write of the job.
   */
  awaitsServer(jobId: string): boolean {
    if (this.#writes.isUnanswered(jobId) || this.#appends.isUnanswered(jobId)) return true;
    return this.#queues().some((queue) => queue.awaitsServer(jobId));
  }

  /** Keeps retrying the writes of an execution that has timed out, until `isOver` or for a day. Resolves when none is pending. */
  finishWrites(claim: ClaimRef, isOver: () => boolean): Promise<void> {
    const giveUpAtMs = this.#clock.monotonicMs() + MAX_OUTAGE_MS;
    const givesUp = (): boolean => isOver() || this.#clock.monotonicMs() >= giveUpAtMs;
    this.trigger();
    return new Promise((resolve) => this.#finishing.set(keyOf(claim), { isOver: givesUp, resolve }));
  }

  protected override round(): Promise<unknown> | number {
    const nowMs = this.#clock.monotonicMs();
    const rounds = this.#queues().map((queue) => queue.round(nowMs));
    if (this.#finishing.size > 0) this.#resolveFinished();
    const work = rounds.filter((round) => typeof round !== 'number');
    return work.length > 0 ? Promise.all(work) : Math.min(...(rounds as number[]));
  }

  #queues(): Pick<Queue<ClaimRef, unknown>, 'awaitsServer' | 'round'>[] {
    return [this.#loads, this.#writes, this.#checks, this.#endings, this.#appends, this.#outlines];
  }

  #resolveFinished(): void {
    const pending = this.#writes.pendingClaims();
    for (const [key, { resolve }] of this.#finishing) {
      if (pending.has(key)) continue;
      this.#finishing.delete(key);
      resolve();
    }
  }
}

function keyOf({ id, claimSeq }: ClaimRef): string {
  return `${id}/${claimSeq}`;
}

/**
 * Converts the result of a read into the reply format of `Queue`. A job that is missing from the result has lost its
 * claim.
 */
function replyOfRead<Answer>(
  claims: readonly ClaimRef[],
  answers: ReadonlyMap<string, Answer>,
): Unserved & { answerOf(id: string): Answer } {
  const lost = claims.map(({ id }) => id).filter((id) => !answers.has(id));
  return { lost, skipped: [], answerOf: (id) => answers.get(id) as Answer };
}

function bytesOfWrite({ write }: JobWrite): number {
  return write.records.reduce(
    (sum, { value = '', error = '' }) => sum + RECORD_BYTES + value.length + error.length,
    0,
  );
}

function namesOfWrite({
  write: { records, forget = [], unawait = [], compensable = [] },
}: JobWrite): string[] {
  return [...records.map(({ name }) => name), ...forget, ...unawait, ...compensable];
}

/**
 * Merges the writes of each job's parallel branches into one write, because `StepStore.write` accepts each job only
 * once.
 */
function mergedByJob(all: readonly JobWrite[]): StepWrite[] {
  return [...Map.groupBy(all, ({ id }) => id).values()].map((jobWrites) => {
    const { id, claimSeq, write: first } = jobWrites[0] as JobWrite;
    if (jobWrites.length === 1) return { id, claimSeq, ...first };
    const writes = jobWrites.map(({ write }) => write);
    return {
      id,
      claimSeq,
      records: writes.flatMap(({ records }) => records),
      waits: writes.flatMap(({ waits = [] }) => waits),
      forget: writes.flatMap(({ forget = [] }) => forget),
      unawait: writes.flatMap(({ unawait = [] }) => unawait),
      compensable: writes.flatMap(({ compensable = [] }) => compensable),
      undo: writes.findLast(({ undo }) => undo !== undefined)?.undo,
      advances: writes.some(({ advances }) => advances),
    };
  });
}
