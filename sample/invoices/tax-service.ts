import { setTimeout as sleep } from 'node:timers/promises';
import { Injectable } from '@nestjs/common';
import { SampleOptions } from '../sample-options.js';

const PERCENT: Record<string, number> = {
  AT: 20,
  BE: 21,
  DE: 19,
  ES: 21,
  FR: 20,
  IE: 23,
  IT: 22,
  NL: 21,
  PT: 23,
};

/** Simulates a third-party service that is slow and fails on every fifth request. */
@Injectable()
export class TaxService {
  #requests = 0;

  constructor(private readonly options: SampleOptions) {}

  /**
   * Returns the tax rate in percent. Rejects if the service is down, or if `signal` is aborted by a timeout, a cancel
   * or a shutdown.
   */
  async rateOf(country: string, signal: AbortSignal): Promise<number> {
    this.#requests += 1;
    const down = this.#requests % 5 === 0;
    await sleep(this.options.taxLatencyMs, undefined, { signal });
    if (down) throw new Error('tax service: 503 Service Unavailable');
    const percent = PERCENT[country];
    if (percent === undefined) throw new Error(`tax service: 404, no country "${country}"`);
    return percent;
  }
}
