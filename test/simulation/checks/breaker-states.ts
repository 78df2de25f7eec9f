/**
 * Works out when each circuit breaker was open, and which calls were its trials, from the store's answers to the reports. The store
 * has handled each request at some moment of a span. Only spans that do not overlap have an order, so a slow machine makes fewer
 * things certain, and never makes an answer wrong.
 */
import { type Admission, type Call, overlaps, type Report, type Span } from '../history.js';
import { type LimitPlan } from '../workload/workload.js';
import { type Facts, type Job } from './facts.js';

type Claim = Pick<Call, 'jobId' | 'claimSeq'>;

/** A call under a breaker. */
export interface Start {
  readonly call: Call;
  readonly job: Job;
  readonly admission: Admission;
}

export interface Trial extends Start {
  /** The report that has opened the breaker for this trial. */
  readonly opening: Report;
}

export class Breaker {
  readonly admissions: readonly Admission[];
  readonly reports: readonly Report[];
  /** The reports that have put the limit on hold, also after a failed trial. */
  readonly openings: readonly Report[];
  readonly starts: readonly Start[];
  /** The calls that were certainly trials. */
  readonly trials: readonly Trial[];
  /** Resuming a limit ends its hold and closes its breaker. */
  readonly #resumes: readonly Span[];
  readonly #possiblyOpen: readonly (Span & { readonly heldUntilMs: number })[];

  constructor(
    private readonly facts: Facts,
    readonly name: string,
    readonly plan: NonNullable<LimitPlan['breaker']>,
  ) {
    const { history, workload } = facts;
    const jobNames = workload.definitions.flatMap((each) => (each.limits.includes(name) ? each.name : []));
    this.admissions = history.admissions.filter((each) => jobNames.includes(each.name));
    this.reports = history.reports.filter(({ limit }) => limit === name);
    this.openings = this.#reportsThat('opened', 'reopened');
    const resumes = facts
      .requests('pauseLimit')
      .filter((each) => each.isReversal && each.action.limit === name);
    this.#resumes = resumes;
    this.starts = facts.calls.flatMap(([call, job]) => {
      if (!jobNames.includes(job.name)) return [];
      // A job that has bypassed the admission must still keep the rules.
      const { jobId, claimSeq, fromMs } = call;
      const bypass = { jobId, claimSeq, name: job.name, fromMs: facts.claimedAfterMs(call), toMs: fromMs };
      return { call, job, admission: this.admissionOf(call) ?? bypass };
    });

    const endings = [
      ...this.#reportsThat('closed', 'reopened'),
      ...resumes.filter(({ outcome }) => outcome === 'yes'),
    ];
    this.#possiblyOpen = this.#reportsThat('opened', 'reopened', 'unknown').map((opening) => ({
      fromMs: opening.fromMs,
      toMs: Math.min(...endings.filter(({ fromMs }) => fromMs > opening.toMs).map(({ toMs }) => toMs)),
      heldUntilMs: this.heldUntilMs(opening),
    }));

    const changes = [...this.#reportsThat('opened', 'reopened', 'closed', 'unknown'), ...resumes];
    this.trials = this.openings.flatMap((opening) => {
      const later = changes.filter((each) => each !== opening && each.toMs >= opening.fromMs);
      const untilMs = Math.min(...later.map(({ fromMs }) => fromMs));
      return this.starts
        .filter(({ admission }) => admission.fromMs > opening.toMs && admission.toMs < untilMs)
        .map((start) => ({ ...start, opening }));
    });
  }

  admissionOf(claim: Claim): Admission | undefined {
    return this.admissions.find((each) => isSameClaim(each, claim));
  }

  /** Returns how far the store's clock can be off for a report. MongoDB's store estimates that clock from its replies. */
  toleranceMsOf({ fromMs, toMs }: Span): number {
    return this.facts.toleranceMs + toMs - fromMs;
  }

  /** Returns the time until which the hold of an opening certainly lasts, unless the limit is resumed. */
  heldUntilMs(opening: Span): number {
    return opening.fromMs + this.plan.holdMs - this.toleranceMsOf(opening);
  }

  /** True if the limit was certainly on hold in all of the given time. */
  isHeld(fromMs: number, toMs: number): boolean {
    return this.openings.some(
      (opening) =>
        opening.toMs < fromMs && toMs < this.heldUntilMs(opening) && !this.mayBeResumed(opening.fromMs, toMs),
    );
  }

  mayBeOpen(fromMs: number, toMs: number): boolean {
    return this.#possiblyOpen.some((open) => overlaps(open, fromMs, toMs));
  }

  mayBeResumed(fromMs: number, toMs: number): boolean {
    return this.#resumes.some((resume) => overlaps(resume, fromMs, toMs));
  }

  mayBeTrial(claim: Claim): boolean {
    const { fromMs, toMs } = this.admissionOf(claim) ?? { fromMs: 0, toMs: Infinity };
    return this.#possiblyOpen.some((open) => overlaps(open, fromMs, toMs) && toMs >= open.heldUntilMs);
  }

  #reportsThat(...changes: Report['change'][]): Report[] {
    return this.reports.filter(({ change }) => changes.includes(change));
  }
}

const known = new WeakMap<Facts, readonly Breaker[]>();

export function breakersOf(facts: Facts): readonly Breaker[] {
  const breakers =
    known.get(facts) ??
    facts.workload.limits.flatMap(({ name, breaker }) => (breaker ? new Breaker(facts, name, breaker) : []));
  known.set(facts, breakers);
  return breakers;
}

/** True if the call may have been the trial of any of its breakers. */
export function mayBeTrial(facts: Facts, { definition }: Job, call: Call): boolean {
  return breakersOf(facts).some((each) => definition.limits.includes(each.name) && each.mayBeTrial(call));
}

export function isSameClaim(one: Claim, other: Claim): boolean {
  return one.jobId === other.jobId && one.claimSeq === other.claimSeq;
}
