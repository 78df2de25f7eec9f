/** The service that all handlers call. It notes each request, and fails as the job's plan or an outage says. */
import { type RatchetAbort, UnrecoverableError } from '../../../lib/index.js';
import { type Call, hasTimedOut, type History, type Work } from '../history.js';
import { type Fault, type JobPlan, type Trouble } from '../workload/workload.js';
import { currentTenant, SECRET } from './definitions.js';
import { type SimulatedProcess } from './simulated-process.js';

/** Every error of the service quotes this key. */
export const API_KEY = 'k3y-0f-th3-s3rv1c3';

/** An error that the workload has planned. */
export class ServiceError extends Error {
  override readonly name = 'ServiceError';
}

/** After these errors of Ratchet, the caller cannot know what has happened. */
export const FAULTS = ['STORE_FAULT', 'ENQUEUE_IN_DOUBT', 'BULK_INTERRUPTED'];

export interface ServiceRequest {
  readonly process: SimulatedProcess;
  readonly call: Call;
  readonly at: string;
  readonly signal: AbortSignal;
  readonly timeoutMs: number | undefined;
  readonly idempotencyKey?: string;
  readonly undoes?: number;
  readonly extraMs?: number;
}

/**
 * After this many aborted requests of one job, the service answers the job quickly. A job that always times out would
 * otherwise be the trial of its breaker for a day.
 */
const MAX_ABORTS = 10;

export class Service {
  readonly outages = new Set<Fault & { kind: 'serviceOutage' }>();
  #lastWorkId = 0;
  readonly #attempts = new Map<string, number>();

  constructor(
    private readonly history: History,
    private readonly kill: (process: SimulatedProcess) => void,
  ) {}

  /** Counts an attempt, and returns the trouble that the plan has for it. */
  troubleOf({ label, trouble }: JobPlan, at: string): Trouble | undefined {
    if (trouble?.at !== at) return undefined;
    const attempt = (this.#attempts.get(label) ?? 0) + 1;
    this.#attempts.set(label, attempt);
    return attempt <= trouble.times ? trouble : undefined;
  }

  /** Returns the id of the work. */
  async request(given: ServiceRequest, trouble: Trouble | undefined): Promise<number> {
    const { process, call, at, signal, idempotencyKey, undoes, timeoutMs, extraMs = 0 } = given;
    if (process.isFrozen) await process.sleep(0);
    if (process.isKilled) throw new ServiceError('The process was killed.');
    const { workMs, ignoresSignal } = this.history.plans.get(call.label)!;
    const id = ++this.#lastWorkId;
    const work: Work = { ...this.history.begin(), id, at, idempotencyKey, undoes, tenant: currentTenant() };
    call.works.push(work);
    if (trouble?.kind === 'crash') this.kill(process);
    const heeded = ignoresSignal ? undefined : signal;
    const aborts = this.history.calls
      .filter(({ label }) => label === call.label)
      .reduce(
        (sum, { abort, works }) => sum + Number(abort !== undefined) + works.filter(hasTimedOut).length,
        0,
      );
    const noteTimeout = (): void => {
      if (!work.end && !call.abort && (signal.reason as RatchetAbort).message.includes('Step "'))
        work.timedOutMs = this.history.nowMs;
    };
    if (at !== 'handler') signal.addEventListener('abort', noteTimeout);
    const hangMs = [...this.outages].some(({ hangs }) => hangs) ? 2 * (timeoutMs ?? 0) : 0;
    const usualMs = aborts < MAX_ABORTS ? workMs + extraMs + hangMs : Math.min(workMs, 10);
    await process.sleep(trouble?.kind === 'slow' ? trouble.forMs : usualMs, heeded);
    signal.removeEventListener('abort', noteTimeout);
    // A kill has already ended the work.
    work.end ??= this.#endOf(trouble, heeded);
    work.toMs = Math.min(work.toMs, this.history.nowMs);
    const message = `The request with ?key=${API_KEY} ended with ${work.end}, and the reply was ${SECRET}.`;
    if (work.end === 'done') return id;
    if (work.end === 'aborted') throw signal.reason;
    if (work.end === 'unrecoverable') throw new UnrecoverableError(message);
    throw Object.assign(
      new ServiceError(message),
      work.end === 'retryAfter' && { retryAfterMs: trouble!.forMs },
    );
  }

  #endOf(trouble: Trouble | undefined, signal: AbortSignal | undefined): NonNullable<Work['end']> {
    if (signal?.aborted) return 'aborted';
    const kind = trouble?.kind;
    if (kind === 'error' || kind === 'unrecoverable' || kind === 'retryAfter') return kind;
    return this.outages.size > 0 ? 'outage' : 'done';
  }
}
