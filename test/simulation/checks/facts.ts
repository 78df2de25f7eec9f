/**
 * Answers the questions that several rules ask about a run. Where the history allows more than one answer, each method returns
 * the answer that accuses Ratchet least, so that a finding is never a guess.
 */
import { isDeepStrictEqual } from 'node:util';
import { FAILURE_SUFFIX } from '../cluster/observer.js';
import {
  type Call,
  type Disturbance,
  type History,
  type JobHistory,
  overlaps,
  type RecordedExecution,
  type Request,
  type Span,
} from '../history.js';
import {
  type Action,
  type DefinitionPlan,
  type EnqueueEvent,
  type JobPlan,
  type LimitPlan,
  limitsOf,
  type Workload,
} from '../workload/workload.js';

/** One thing that must not have happened. */
export interface Problem {
  readonly message: string;
  /** The timeline shows these jobs. */
  readonly jobs: readonly JobHistory[];
}

/** Each key is a promise to users, and each function yields the violations of that promise. */
export type Rules = Readonly<Record<string, (facts: Facts) => Iterable<Problem>>>;

export function problem(message: string, ...jobs: JobHistory[]): Problem {
  return { message, jobs };
}

/** A job of the app, with its plans. */
export interface Job extends JobHistory {
  readonly definition: DefinitionPlan;
  readonly plan: JobPlan;
  /** The option of the job's call, or else of its definition. */
  readonly maxRetries: number;
  readonly limits: readonly LimitPlan[];
}

/** How long a healthy cluster may take to react on virtual time. It covers a few round trips. */
export const REACTION_MS = 1_000;
/** For this long after a fault, a request or its retry may still be waiting. */
export const AFTERMATH_MS = 5_000;

export class Facts {
  /** Leaves out the jobs that call failure handlers. */
  readonly jobs: readonly Job[];
  /** A time that two sources report can differ by this much. */
  readonly toleranceMs: number;
  readonly #jobsById: ReadonlyMap<string, Job>;
  readonly #claimedAfterMs = new Map<object, number>();

  /** @param isVirtual - On real time a busy machine can delay anything, so rules with an upper bound of time do not apply. */
  constructor(
    readonly workload: Workload,
    readonly history: History,
    readonly isVirtual: boolean,
  ) {
    this.toleranceMs = isVirtual ? 2 : 50;
    this.jobs = [...history.jobs.values()]
      .filter(({ name }) => !name.endsWith(FAILURE_SUFFIX))
      .map((job) => {
        const definition = workload.definitions.find(({ name }) => name === job.name)!;
        const plan = history.plans.get(job.label)!;
        return {
          ...job,
          definition,
          plan,
          maxRetries: plan.maxRetries ?? definition.maxRetries,
          limits: limitsOf(workload, definition),
        };
      });
    this.#jobsById = new Map(this.jobs.map((job) => [job.id, job]));
  }

  job(id: string | undefined): Job | undefined {
    return this.#jobsById.get(id ?? '');
  }

  /** Lists every call with its job, in the order in which the calls began. */
  get calls(): [Call, Job][] {
    return this.history.calls.map((call) => [call, this.job(call.jobId)!]);
  }

  requests<Kind extends Action['kind']>(...kinds: Kind[]): Request<Action & { kind: Kind }>[] {
    return this.history.requests.filter(({ action }) => (kinds as string[]).includes(action.kind)) as never;
  }

  /** Lists the requests that may have changed the job. */
  requestsOn({ id }: JobHistory, ...kinds: Action['kind'][]): Request[] {
    return this.requests(...kinds).filter(({ jobId, outcome }) => jobId === id && outcome !== 'no');
  }

  /** Lists the lanes in which the job may have been in the given time. */
  lanesOf(job: Job, fromMs: number, toMs: number): string[] {
    const { values, mayBeUnmoved } = this.movedTo(job, 'lane', fromMs, toMs);
    return [...new Set([...values, ...(mayBeUnmoved ? [job.definition.lane] : [])])];
  }

  /** Lists the values that moves may have given the job for the given time. A merged call brings its own values. */
  movedTo(
    job: Job,
    field: 'lane' | 'priority',
    fromMs: number,
    toMs: number,
  ): { values: string[]; mayBeUnmoved: boolean } {
    const moves = (this.requestsOn(job, 'move') as Request<Action & { kind: 'move' }>[]).filter(
      (move) => move.action[field] && move.fromMs <= toMs,
    );
    const last = moves.findLast((move) => move.outcome === 'yes' && move.toMs < fromMs);
    const lasting = moves.filter((move) => move.outcome === 'unknown' || move.toMs >= (last?.fromMs ?? 0));
    const mayBeUnmoved = !last || job.definition.debounce !== undefined || this.mayBeInsertedTwice(job);
    return { values: lasting.map(({ action }) => action[field]!), mayBeUnmoved };
  }

  /** Returns the call of `enqueue` that has the job's label. Children and the jobs of schedules have none. */
  enqueueOf({ label }: JobHistory): Request<EnqueueEvent> | undefined {
    return this.requests('enqueue').find(({ action }) => action.job.label === label);
  }

  /** True if the job or its parent comes from a schedule that another tenant has changed. */
  wasRenamed({ label }: { readonly label: string }): boolean {
    return this.requests('schedule').some(
      ({ action }) => action.isRenamed && label.split('.')[0] === action.job.label,
    );
  }

  /** Returns the time in which an action certainly applied: from its answer until the first attempt to take it back. */
  certainSpanOf(request: Request): Span {
    const reversal = this.history.requests.find(
      ({ action, isReversal }) => isReversal && action === request.action,
    );
    const forMs = 'forMs' in request.action ? request.action.forMs : 0;
    return { fromMs: request.toMs, toMs: reversal?.fromMs ?? request.fromMs + forMs };
  }

  /** Returns the time in which an action may have applied. */
  possibleSpanOf(request: Request): Span {
    const reversal = this.history.requests.findLast(
      ({ action, isReversal }) => isReversal && action === request.action,
    );
    const forMs = 'forMs' in request.action ? request.action.forMs : 0;
    return { fromMs: request.fromMs, toMs: reversal?.toMs ?? request.toMs + forMs };
  }

  executionsOf(job: JobHistory): readonly RecordedExecution[] {
    return job.endings.at(-1)?.executions ?? [];
  }

  executionOf({ jobId, claimSeq }: Pick<Call, 'jobId' | 'claimSeq'>): RecordedExecution | undefined {
    return this.executionsOf(this.job(jobId)!).find((execution) => execution.claimSeq === claimSeq);
  }

  /** True if the call's outcome may never have reached the store, so that its work can be repeated. */
  mayBeUnrecorded(call: Call): boolean {
    const outcome = this.executionOf(call)?.outcome ?? 'crashed';
    return call.abort !== undefined || ['crashed', 'released', 'canceled'].includes(outcome);
  }

  /** Returns a time at which the call's claim had certainly not been made yet. */
  claimedAfterMs(call: Pick<Call, 'jobId' | 'claimSeq'>): number {
    let afterMs = this.#claimedAfterMs.get(call);
    if (afterMs !== undefined) return afterMs;
    const job = this.job(call.jobId)!;
    const isEarlier = (seen?: { claimSeq: number }): boolean =>
      seen !== undefined && seen.claimSeq < call.claimSeq;
    afterMs = Math.max(
      (job.createdMs ?? 0) - this.toleranceMs,
      this.history.samples.findLast(({ jobs }) => isEarlier(jobs.get(job.id)))?.fromMs ?? 0,
      (this.executionsOf(job).findLast(isEarlier)?.endedMs ?? 0) - this.toleranceMs,
    );
    this.#claimedAfterMs.set(call, afterMs);
    return afterMs;
  }

  /** True if the call was certainly both claimed and started in the span. */
  wasClaimedIn(call: Call, { fromMs, toMs }: Span): boolean {
    return (
      call.fromMs < toMs - this.toleranceMs &&
      call.fromMs > fromMs &&
      this.claimedAfterMs(call) > fromMs + this.toleranceMs
    );
  }

  /** Returns the time between which the job ended for the last time. A job that drops its history leaves no exact time. */
  endOf(job: Job): Span {
    const ending = job.endings.at(-1);
    const lastCall = job.calls.at(-1);
    const lastSample = this.history.samples.findLastIndex(({ jobs }) => jobs.has(job.id));
    if (lastSample === this.history.samples.length - 1) return { fromMs: Infinity, toMs: Infinity };
    if (ending && !this.wasDropped(job)) return { fromMs: ending.atMs, toMs: ending.atMs };
    const fromMs = Math.min(...job.calls.filter(({ end }) => end === 'returned').map(({ toMs }) => toMs));
    const next = this.history.samples.find(
      (sample, index) => index > lastSample && sample.fromMs > (lastCall?.fromMs ?? 0),
    );
    return { fromMs, toMs: next?.toMs ?? Infinity };
  }

  /** Returns a time until which the job had certainly not ended yet. */
  firstEndMs(job: Job): number {
    return job.endings[0]?.atMs ?? this.endOf(job).fromMs;
  }

  /** Returns when the call's slot became free. A chunk keeps its slot until its last job has ended. */
  slotEndMs({ slot }: Call): number {
    const { calls } = this.history;
    let endMs = -Infinity;
    for (let index = slot; calls[index]?.slot === slot; index++) endMs = Math.max(endMs, calls[index]!.toMs);
    return endMs;
  }

  /** True if the job has succeeded and was deleted at once. */
  wasDropped({ definition, plan, calls, endings }: Job): boolean {
    const lastClaimSeq = endings.at(-1)?.claimSeq ?? 0;
    return (
      definition.dropsHistory === true &&
      !plan.isCalled &&
      calls.some(({ end, claimSeq }) => end === 'returned' && claimSeq > lastClaimSeq)
    );
  }

  /** True if the job was dropped before its enqueue had an answer, and Ratchet has warned that it sends such a job again. */
  mayBeInsertedTwice(job: Job): boolean {
    const request = job.definition.dropsHistory && this.enqueueOf(job);
    if (!request || request.action.idempotencyKey !== undefined) return false;
    return (
      job.calls.some(({ end, toMs }) => end === 'returned' && toMs <= request.toMs) &&
      this.history.logs.some(
        ({ atMs, line }) => atMs <= request.toMs && line.includes(`("${job.name}") is sent again`),
      )
    );
  }

  /** Lists the faults that struck the node in the given time. Without a node, it lists the faults of all processes. */
  faults(fromMs: number, toMs: number, node?: string): Disturbance[] {
    return this.history.disturbances.filter(
      (each) =>
        each.kind !== 'serviceOutage' && overlaps(each, fromMs, toMs) && (node ?? each.node) === each.node,
    );
  }

  /** True if no fault struck in the given time, or so shortly before it that a retry may still be waiting. */
  isCalm(fromMs: number, toMs: number, node?: string): boolean {
    return this.isVirtual && this.faults(fromMs - AFTERMATH_MS, toMs, node).length === 0;
  }

  /** True if the job's handler was unregistered in the given time, on the given node or on any node. */
  lacksHandler({ definition }: Job, fromMs: number, toMs: number, node?: string): boolean {
    return this.history.absences.some((each) => {
      if (each.definition !== definition.name || (node ?? each.node) !== each.node) return false;
      // During a fault, `register` returns before the store has the handler, and goes on in the background.
      const savedMs = this.faults(each.toMs, each.toMs, each.node).map((fault) => fault.toMs + AFTERMATH_MS);
      return overlaps({ ...each, toMs: Math.max(each.toMs, ...savedMs) }, fromMs, toMs);
    });
  }
}

/** Compares two values whatever realm they come from, because Jest has several. */
export function isSameJson(one: unknown, other: unknown): boolean {
  const [first, second] = JSON.parse(JSON.stringify([one, other])) as unknown[];
  return isDeepStrictEqual(first, second);
}
