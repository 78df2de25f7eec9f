/**
 * Learns which steps call the service behind a circuit breaker, for `Breakers`. Any step of a trial may close a breaker.
 * If that step is local, such as one before a sleep, every new workflow would close the breaker in an outage, and the
 * waiting jobs would use up their retries. So after one such mistake, only the steps that have failed count for that job name.
 */
import { showValue } from '../../errors/wording.js';
import type { LineLogger } from '../../support/logging/line-logger.js';
import { realTime } from '../../support/timing/clock.js';

/** The names of steps can contain ids, so only the latest names are kept. */
const MAX_FAILED_STEPS = 100;
/** Any step counts again after this long without a failure, because the steps that have failed may never run again. */
const DOUBT_MS = 3_600_000;

interface JobSteps {
  failed: readonly string[];
  failedAtMs: number;
  hasMisled: boolean;
  /** The steps of the last trial that closed a breaker, and when an execution must begin for its failure to disprove those steps. */
  closer?:
    { readonly steps: readonly string[]; readonly fromMs: number; readonly untilMs: number } | undefined;
}

export class LocalSteps {
  readonly #byJobName = new Map<string, JobSteps>();

  constructor(private readonly logger: Pick<LineLogger, 'warn'>) {}

  /** True if a success at the first attempt of this step says nothing about the service. */
  mayBeLocal(jobName: string, step: string, holdMs: number): boolean {
    const { hasMisled, failed, failedAtMs } = this.#of(jobName);
    return hasMisled && !failed.includes(step) && realTime.monotonicMs() < failedAtMs + holdMs + DOUBT_MS;
  }

  closed(jobName: string, steps: readonly string[], holdMs: number): void {
    const fromMs = realTime.monotonicMs();
    this.#of(jobName).closer = { steps, fromMs, untilMs: fromMs + holdMs };
  }

  /** @param beganMs - When the failed execution began. A call that hangs can fail long after the breaker has closed. */
  failed(jobName: string, failedSteps: readonly string[], beganMs: number): void {
    const [step] = failedSteps;
    if (step === undefined) return;
    const known = this.#of(jobName);
    known.failedAtMs = realTime.monotonicMs();
    known.failed = [...without(known.failed, failedSteps), ...failedSteps].slice(-MAX_FAILED_STEPS);
    // A call from before the breaker closed says nothing about the service now.
    if (!known.closer || beganMs < known.closer.fromMs) return;
    const { steps, untilMs } = known.closer;
    known.closer = undefined;
    const [example] = steps;
    const wasWrong = beganMs <= untilMs && !failedSteps.some((failed) => steps.includes(failed));
    if (example === undefined || !wasWrong) return;
    // A local step can have failed too, for example in a deadlock.
    known.failed = without(known.failed, steps);
    if (known.hasMisled) return;
    known.hasMisled = true;
    this.logger.warn(
      `The step ${showValue(example)} of job ${showValue(jobName)} has closed a circuit breaker, but the step ${showValue(step)} ` +
        'failed right afterwards. On this node, a step of that job no longer closes a breaker, unless that step has failed before. ' +
        'To avoid this, give the breaker to a child job that only calls the service.',
    );
  }

  #of(jobName: string): JobSteps {
    const known = this.#byJobName.get(jobName) ?? { failed: [], failedAtMs: 0, hasMisled: false };
    this.#byJobName.set(jobName, known);
    return known;
  }
}

function without(steps: readonly string[], removed: readonly string[]): string[] {
  return steps.filter((step) => !removed.includes(step));
}
