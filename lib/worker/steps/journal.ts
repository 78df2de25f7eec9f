/** The third loop of a node, for jobs with steps: it loads their records, writes new ones, and checks and ends their waits. */
import { setImmediate } from 'node:timers';
import { RatchetError } from '../../errors/ratchet-error.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import { redactedMessage } from '../../support/logging/redact-error.js';
import { Throttle } from '../../support/logging/throttle.js';
import type { ClaimRef } from '../../store/exchange.js';
import type {
  OpenWaitsState,
  StepRecord,
  StepStore,
  StepWrite,
  Unserved,
  WaitCheck,
  WaitEndings,
} from '../../store/step-store.js';
import { isOutage, isServerFault, StoreError } from '../../store/store-fault.js';
import { type Clock, realTime } from '../../support/timing/clock.js';
import { Loop } from '../../support/timing/loop.js';
import { faultDelayMs } from '../../support/timing/retry.js';

/** One round trip carries at most so much, unless a single write is larger. */
const MOST_BYTES = 1_000_000;
/** What a request counts against that limit, where the size of its record or its reply is not known beforehand. */
const RECORD_BYTES = 200;
const WAIT_BYTES = 2_000;
const LOAD_BYTES = 5_000;
/** Between two tries for a job that somebody has locked: a wake or a cancel does for a moment. */
const WHILE_HELD_MS = [1, 2, 5, 20, 100];
/** After so many faults of the server a request goes alone, because a large neighbour may be all that does not fit. */
const SERVER_FAULTS_TOGETHER = 4;
const WARN_EVERY_MS = 10_000;

/** The claim stands no more, or nobody knows what was written: the execution must not go on. */
export const LOST = Symbol('lost');

export interface JobWrite extends ClaimRef {
  readonly write: Omit<StepWrite, keyof ClaimRef>;
}

interface Request<Asked extends ClaimRef, Answer> {
  readonly asked: Asked;
  /** Nobody needs its answer any more. */
  readonly isOver: () => boolean;
  readonly resolve: (answer: Answer | typeof LOST) => void;
  readonly reject: (error: unknown) => void;
  tries: number;
  notBeforeMs: number;
  /** Its round trip was refused, perhaps for another one's record. */
  goesAlone: boolean;
  /** Its last try failed because of the server's state. */
  awaitsServer?: boolean;
}

interface SharedStatement<Asked> {
  readonly first: Asked;
  names?: Set<string>;
}

interface QueueOptions<Asked> {
  readonly bytesOf: (asked: Asked) => number;
  /** Requests of one job share a round trip when they touch different records. Without this function they never do. */
  readonly namesOf?: (asked: Asked) => readonly string[];
}

/** Requests of one kind, which may all be repeated. The requests of a job keep their order. */
class Queue<Asked extends ClaimRef, Answer> {
  #waiting: Request<Asked, Answer>[] = [];
  #sent: readonly Request<Asked, Answer>[] = [];
  readonly #warnings = new Throttle({ clock: realTime, gapMs: WARN_EVERY_MS });

  constructor(
    private readonly clock: Clock,
    private readonly send: (asked: Asked[]) => Promise<Unserved & { answerOf(id: string): Answer }>,
    private readonly options: QueueOptions<Asked>,
  ) {}

  add(asked: Asked, isOver: () => boolean): Promise<Answer | typeof LOST> {
    return new Promise((resolve, reject) =>
      this.#waiting.push({ asked, isOver, resolve, reject, tries: 0, notBeforeMs: 0, goesAlone: false }),
    );
  }

  awaitsServer(jobId: string): boolean {
    return [...this.#sent, ...this.#waiting].some(
      ({ asked, awaitsServer }) => awaitsServer && asked.id === jobId,
    );
  }

  /** The work that it has begun, or when there will be some. */
  round(nowMs: number): Promise<void> | number {
    if (this.#waiting.length === 0) return Infinity;
    const taken: Request<Asked, Answer>[] = [];
    const left: Request<Asked, Answer>[] = [];
    /** For each job, its requests in this round trip; or null, once one of its requests has to wait. */
    const jobs = new Map<string, SharedStatement<Asked> | null>();
    let bytes = 0;
    let restMs = Infinity;
    for (const request of this.#waiting) {
      const { asked, notBeforeMs, goesAlone } = request;
      const fits = taken.length === 0 || (!goesAlone && !taken[0]?.goesAlone && bytes < MOST_BYTES);
      const earlier = jobs.get(asked.id);
      if (request.tries > 0 && request.isOver()) request.resolve(LOST);
      else if (fits && notBeforeMs <= nowMs && (earlier === undefined || this.#joins(earlier, asked))) {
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

  #joins(shared: SharedStatement<Asked> | null, asked: Asked): boolean {
    const { namesOf } = this.options;
    if (!shared || !namesOf || shared.first.claimSeq !== asked.claimSeq) return false;
    const touched = (shared.names ??= new Set(namesOf(shared.first)));
    const names = namesOf(asked);
    if (names.some((name) => touched.has(name))) return false;
    for (const name of names) touched.add(name);
    return true;
  }

  /** Claims and outcomes may still pass, so no other loop would log this. */
  #warn(error: unknown): void {
    if (!this.#warnings.allows()) return;
    loggerOf('RatchetSteps').warn(
      `Jobs wait at their steps until the database can record them. This does not use a retry. ${redactedMessage(error)}`,
    );
  }

  /** Never rejects. */
  async #serve(requests: readonly Request<Asked, Answer>[]): Promise<void> {
    const again: Request<Asked, Answer>[] = [];
    const later = (request: Request<Asked, Answer>, ms: number): void => {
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
        if (skipped.has(id)) later(request, WHILE_HELD_MS[request.tries] ?? 500);
        else request.resolve(lost.has(id) ? LOST : answer.answerOf(id));
      }
    } catch (error) {
      if (isServerFault(error) && (error as StoreError).refused) this.#warn(error);
      const isClosed = error instanceof RatchetError && !(error instanceof StoreError);
      for (const request of requests) {
        request.awaitsServer = isServerFault(error);
        if (request.awaitsServer && (error as StoreError).refused && request.tries >= SERVER_FAULTS_TOGETHER)
          request.goesAlone = true;
        if (isClosed) request.resolve(LOST);
        else if (isOutage(error)) later(request, faultDelayMs(request.tries + 1));
        else if (requests.length === 1) request.reject(error);
        else later(Object.assign(request, { goesAlone: true }), 0);
      }
    }
    this.#sent = [];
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
  readonly #loads: Queue<ClaimRef, readonly StepRecord[] | 'large'>;
  readonly #writes: Queue<JobWrite, undefined>;
  readonly #checks: Queue<WaitCheck, OpenWaitsState>;
  readonly #endings: Queue<WaitEndings, ReadonlyMap<string, string>>;

  constructor(store: Pick<StepStore, 'load' | 'write' | 'checkWaits' | 'endWaits'>, clock: Clock) {
    // No round throws: its queues answer each request instead.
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
    this.#loads = new Queue(clock, async (claims) => readFor(claims, await store.load(claims)), {
      bytesOf: () => LOAD_BYTES,
    });
    this.#writes = new Queue(clock, write, { bytesOf: bytesOfWrite, namesOf: namesOfWrite });
    this.#checks = new Queue(clock, async (checks) => readFor(checks, await store.checkWaits(checks)), {
      bytesOf: ({ signalsAhead = 0 }) => WAIT_BYTES + signalsAhead * RECORD_BYTES,
    });
    this.#endings = new Queue(clock, endWaits, { bytesOf: ({ endings }) => endings.length * WAIT_BYTES });
  }

  load(claim: ClaimRef, isOver: () => boolean): Promise<readonly StepRecord[] | 'large' | typeof LOST> {
    this.poke();
    return this.#loads.add(claim, isOver);
  }

  write(write: JobWrite, isOver: () => boolean): Promise<undefined | typeof LOST> {
    this.poke();
    return this.#writes.add(write, isOver);
  }

  checkWaits(check: WaitCheck, isOver: () => boolean): Promise<OpenWaitsState | typeof LOST> {
    this.poke();
    return this.#checks.add(check, isOver);
  }

  /** Resolves with the recorded values, by the names of the waits. */
  endWaits(endings: WaitEndings, isOver: () => boolean): Promise<ReadonlyMap<string, string> | typeof LOST> {
    this.poke();
    return this.#endings.add(endings, isOver);
  }

  /** Whether a request of the job is being repeated because the server lacks resources, is read-only or is away. */
  awaitsServer(jobId: string): boolean {
    return [this.#loads, this.#writes, this.#checks, this.#endings].some((queue) =>
      queue.awaitsServer(jobId),
    );
  }

  protected override round(): Promise<unknown> | number {
    const nowMs = this.#clock.monotonicMs();
    const rounds = [this.#loads, this.#writes, this.#checks, this.#endings].map((queue) =>
      queue.round(nowMs),
    );
    const work = rounds.filter((round) => typeof round !== 'number');
    return work.length > 0 ? Promise.all(work) : Math.min(...(rounds as number[]));
  }
}

/** A job that a read does not answer has lost its claim. */
function readFor<Answer>(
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

/** The store takes each job once, so the writes of its parallel branches become one. */
function mergedByJob(all: readonly JobWrite[]): StepWrite[] {
  const byJob = new Map<string, JobWrite[]>();
  for (const one of all) {
    const ofJob = byJob.get(one.id);
    if (ofJob) ofJob.push(one);
    else byJob.set(one.id, [one]);
  }
  return [...byJob.values()].map((ofJob) => {
    const { id, claimSeq, write: first } = ofJob[0] as JobWrite;
    if (ofJob.length === 1) return { id, claimSeq, ...first };
    const writes = ofJob.map(({ write }) => write);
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
      hashesKeys: writes.some(({ hashesKeys }) => hashesKeys),
    };
  });
}
