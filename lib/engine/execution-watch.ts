import { type Clock } from '../timing/clock.js';
import { type ExecutionLog } from './execution-log.js';
import { type Aborted, type Stragglers } from './stragglers.js';

/** The part of a timeout after which the handler's owner is warned. */
const SOFT_LIMIT = 0.8;

/** What is watched of an execution whose body runs: its timeout, and once it was aborted whether it goes on all the same. */
export class ExecutionWatch {
  #cancel: (() => void) | undefined;

  constructor(
    private readonly clock: Clock,
    private readonly log: ExecutionLog,
    private readonly owner: string,
    private readonly stragglers: Stragglers,
  ) {}

  timeout(timeoutMs: number, onTimeout: () => void): void {
    const softMs = Math.floor(timeoutMs * SOFT_LIMIT);
    this.#in(softMs, () => {
      this.log.warn(`${this.owner} has used ${softMs} ms of its timeout of ${timeoutMs} ms`);
      this.#in(timeoutMs - softMs, onTimeout);
    });
  }

  aborted(job: Aborted['job'], kind: Aborted['kind']): void {
    this.#cancel?.();
    this.#cancel = this.stragglers.watch({ job, kind, owner: this.owner });
  }

  stop(): void {
    this.#cancel?.();
    this.#cancel = undefined;
  }

  #in(ms: number, then: () => void): void {
    this.#cancel?.();
    this.#cancel = this.clock.timer(ms, then, true);
  }
}
