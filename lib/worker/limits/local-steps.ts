/**
 * Learns which steps call the service behind a circuit breaker, for `Breakers`. Any step of a trial may close a breaker.
 * If that step is local, such as one before a sleep, every new workflow would close the breaker in an outage, and the
 * waiting jobs would use up their retries. So after one such mistake, only the steps that have failed count for that job name.
 */
import { showValue } from '../../errors/wording.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import { realTime } from '../../support/timing/clock.js';

/** The names of steps can contain ids, so only the latest names are kept. */
const MAX_FAILED_STEPS = 100;
/** Any step counts again after this long without a failure, because the steps that have failed may never run again. */
const DOUBT_MS = 3_600_000;

/** Describes the execution that has closed a breaker, or that has failed. */
export interface WatchedExecution {
  readonly jobName: string;
  readonly breakers: readonly { readonly limit: string; readonly key: string }[];
  /** A call that hangs can fail long after the breaker has closed, so the start of its execution counts. */
  readonly beganMs: number;
}

interface JobSteps {
  failed: readonly string[];
  failedAtMs: number;
  hasMisled: boolean;
  /** The breakers that a trial of this job name has closed last. */
  breakers: WatchedExecution['breakers'];
  closer?: Closer | undefined;
}

/** Describes the last trial of a job name that has closed a breaker. */
interface Closer {
  readonly steps: readonly string[];
  /** An execution must begin between these times for its failure to disprove the steps. */
  readonly fromMs: number;
  readonly untilMs: number;
  /** False if the previous trial was already excused. */
  readonly mayBeExcused: boolean;
  isExcused?: boolean;
}

export class LocalSteps {
  readonly #byJobName = new Map<string, JobSteps>();

  constructor(private readonly logger: EngineLogger) {}

  /** True if a success at the first attempt of this step says nothing about the service. */
  mayBeLocal(jobName: string, step: string, holdMs: number): boolean {
    const { hasMisled, failed, failedAtMs } = this.#of(jobName);
    return hasMisled && !failed.includes(step) && realTime.monotonicMs() < failedAtMs + holdMs + DOUBT_MS;
  }

  closed({ jobName, breakers }: WatchedExecution, steps: readonly string[], holdMs: number): void {
    const known = this.#of(jobName);
    const fromMs = realTime.monotonicMs();
    known.breakers = breakers;
    known.closer = { steps, fromMs, untilMs: fromMs + holdMs, mayBeExcused: !known.closer?.isExcused };
  }

  /** @param failedSteps - Empty if the job has failed outside its steps. */
  failed(execution: WatchedExecution, failedSteps: readonly string[]): void {
    const own = this.#of(execution.jobName);
    own.failed = [...without(own.failed, failedSteps), ...failedSteps].slice(-MAX_FAILED_STEPS);
    for (const [jobName, known] of this.#byJobName) {
      const isOwnStep = known === own && failedSteps.length > 0;
      if (!isOwnStep && !sharesBreaker(known, execution)) continue;
      known.failedAtMs = realTime.monotonicMs();
      // A call from before the breaker closed says nothing about the service now.
      if (!known.closer || execution.beganMs < known.closer.fromMs) continue;
      const { steps, untilMs, mayBeExcused } = known.closer;
      // A step that has failed itself probably calls the service, so a failure elsewhere is taken for chance once.
      if (!isOwnStep && mayBeExcused && steps.some((step) => known.failed.includes(step))) {
        known.closer.isExcused ||= execution.beganMs <= untilMs;
        continue;
      }
      known.closer = undefined;
      if (isOwnStep && steps.some((step) => failedSteps.includes(step))) continue;
      if (steps.length === 0 || execution.beganMs > untilMs) continue;
      const failure = isOwnStep
        ? `the step ${showValue(failedSteps[0])}`
        : `a job ${showValue(execution.jobName)}`;
      this.#doubt(jobName, steps, failure);
    }
  }

  #doubt(jobName: string, steps: readonly string[], failure: string): void {
    const known = this.#of(jobName);
    // A local step can have failed too, for example in a deadlock.
    known.failed = without(known.failed, steps);
    if (known.hasMisled) return;
    known.hasMisled = true;
    this.logger.warn('BREAKER_CLOSED_EARLY', { step: steps[0], jobName, failure });
  }

  #of(jobName: string): JobSteps {
    const known = this.#byJobName.get(jobName) ?? {
      failed: [],
      failedAtMs: 0,
      hasMisled: false,
      breakers: [],
    };
    this.#byJobName.set(jobName, known);
    return known;
  }
}

function without(steps: readonly string[], removed: readonly string[]): string[] {
  return steps.filter((step) => !removed.includes(step));
}

function sharesBreaker(known: JobSteps, { breakers }: WatchedExecution): boolean {
  return known.breakers.some((one) =>
    breakers.some(({ limit, key }) => limit === one.limit && key === one.key),
  );
}
