/**
 * Warns if another live node has other numbers for a limit that this node overrides. The store keeps the latest
 * declaration of each limit, so `NodeLimits` calls this just before it repeats its own declaration.
 */
import type { BreakerNumbers } from '../../jobs/definition/limits.js';
import type { DeclaredLimit, LimitNumbers, LimitStore } from '../../store/limits/limit-store.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';

/** Reading a limit also counts its jobs, so most checks are skipped. A short rolling deploy then causes no warning. */
const COMPARE_EVERY = 4;

export class DifferingNumbers {
  /** Counts the checks of each limit that has not had its warning yet. */
  readonly #checks: Map<string, number>;

  constructor(
    names: readonly string[],
    private readonly store: LimitStore,
    private readonly logger: EngineLogger,
  ) {
    this.#checks = new Map(names.map((name) => [name, 0]));
  }

  async check(declared: readonly DeclaredLimit[]): Promise<void> {
    for (const own of declared) {
      const checks = this.#checks.get(own.name);
      if (checks === undefined) continue;
      this.#checks.set(own.name, checks + 1);
      const [stored] = (checks + 1) % COMPARE_EVERY === 0 ? await this.store.list(own.name) : [];
      if (!stored) continue;
      const [here, there] = [showNumbers(own, own.breaker), showNumbers(stored.declared, stored.breaker)];
      if (here === there) continue;
      this.#checks.delete(own.name);
      this.logger.warn('LIMIT_NUMBERS_DIFFER', { limit: own.name, here, there });
    }
  }
}

function showNumbers({ concurrency, rateLimit }: LimitNumbers, breaker: BreakerNumbers | undefined): string {
  const parts = [
    concurrency && `a concurrency of ${concurrency}`,
    rateLimit && `a rate of ${rateLimit.max} in ${rateLimit.durationMs} ms`,
    breaker && `a hold of ${breaker.holdMs} ms after ${breaker.failures} failures in ${breaker.windowMs} ms`,
  ];
  return parts.filter(Boolean).join(' and ');
}
