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
  readonly failed: Set<string>;
  failedAtMs: number;
  hasMisled: boolean;
  /** The steps of the last trial that closed a breaker, and until when a failure disproves them. */
  closer?: { readonly steps: readonly string[]; readonly untilMs: number } | undefined;
}

export class LocalSteps {
  readonly #byJobName = new Map<string, JobSteps>();

  constructor(private readonly logger: Pick<LineLogger, 'warn'>) {}

  /** True if a success at the first attempt of this step says nothing about the service. */
  mayBeLocal(jobName: string, step: string, holdMs: number): boolean {
    const { hasMisled, failed, failedAtMs } = this.#of(jobName);
    return hasMisled && !failed.has(step) && realTime.monotonicMs() < failedAtMs + holdMs + DOUBT_MS;
  }

  closed(jobName: string, steps: readonly string[], holdMs: number): void {
    this.#of(jobName).closer = { steps, untilMs: realTime.monotonicMs() + holdMs };
  }

  /** @param beganMs - When the failed execution began. A call that hangs can fail long after the breaker has closed. */
  failed(jobName: string, failedSteps: readonly string[], beganMs: number): void {
    const [step] = failedSteps;
    if (step === undefined) return;
    const known = this.#of(jobName);
    const { steps = [], untilMs = 0 } = known.closer ?? {};
    known.closer = undefined;
    known.failedAtMs = realTime.monotonicMs();
    if (known.failed.size >= MAX_FAILED_STEPS) known.failed.clear();
    for (const failed of failedSteps) known.failed.add(failed);
    const [example] = steps;
    const wasWrong = beganMs <= untilMs && !failedSteps.some((failed) => steps.includes(failed));
    if (example === undefined || !wasWrong || known.hasMisled) return;
    known.hasMisled = true;
    this.logger.warn(
      `The step ${showValue(example)} of job ${showValue(jobName)} has closed a circuit breaker, but the step ${showValue(step)} ` +
        'failed right afterwards. On this node, a step of that job no longer closes a breaker, unless that step has failed before. ' +
        'To avoid this, give the breaker to a child job that only calls the service.',
    );
  }

  #of(jobName: string): JobSteps {
    const known = this.#byJobName.get(jobName) ?? { failed: new Set(), failedAtMs: 0, hasMisled: false };
    this.#byJobName.set(jobName, known);
    return known;
  }
}
