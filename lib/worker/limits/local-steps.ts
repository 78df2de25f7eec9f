/**
 * Learns which steps do not call the service behind a circuit breaker, for `Breakers`. Any step of a trial may close a
 * breaker. If that step is local, such as one before a sleep, every new workflow would close the breaker in an outage,
 * and the waiting jobs would use up their retries. So a step that has misled this node once no longer counts.
 */
import { showValue } from '../../errors/wording.js';
import type { LineLogger } from '../../support/logging/line-logger.js';
import { realTime } from '../../support/timing/clock.js';

export class LocalSteps {
  /** The keys are made by `keyOf`. */
  readonly #local = new Set<string>();
  /** For each job name, the steps of its last trial that closed a breaker, and until when a failure disproves them. */
  readonly #closers = new Map<string, { readonly steps: readonly string[]; readonly untilMs: number }>();

  constructor(private readonly logger: Pick<LineLogger, 'warn'>) {}

  has(jobName: string, step: string): boolean {
    return this.#local.has(keyOf(jobName, step));
  }

  closed(jobName: string, steps: readonly string[], holdMs: number): void {
    this.#closers.set(jobName, { steps, untilMs: realTime.monotonicMs() + holdMs });
  }

  /**
   * A step that fails counts as a call of the service again, so a wrong conclusion lasts only until the next outage.
   *
   * @param beganMs - When the failed execution began. A call that hangs can fail long after the breaker has closed.
   */
  failed(jobName: string, failedSteps: readonly string[], beganMs: number): void {
    const [step] = failedSteps;
    if (step === undefined) return;
    for (const failed of failedSteps) this.#local.delete(keyOf(jobName, failed));
    const { steps = [], untilMs = 0 } = this.#closers.get(jobName) ?? {};
    this.#closers.delete(jobName);
    const [example] = steps;
    if (example === undefined || failedSteps.some((failed) => steps.includes(failed)) || beganMs > untilMs)
      return;
    for (const closer of steps) this.#local.add(keyOf(jobName, closer));
    this.logger.warn(
      `The step ${showValue(example)} of job ${showValue(jobName)} has closed a circuit breaker, but the step ${showValue(step)} ` +
        'failed right afterwards. On this node, the first step no longer closes a breaker, unless it fails itself. ' +
        'To avoid this, give the breaker to a child job that only calls the service.',
    );
  }
}

const keyOf = (jobName: string, step: string): string => JSON.stringify([jobName, step]);
