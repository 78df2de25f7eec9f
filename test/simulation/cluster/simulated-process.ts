/**
 * Stands for one operating-system process: its timers, and its way to the store. The whole cluster runs in one real process, so a kill
 * or a freeze is what the others would see of it. A killed process reaches nobody any more. A frozen process gets its timers and
 * replies only when it thaws.
 */
import { Clock, realTime, sleep } from '../../../lib/support/timing/clock.js';
import { type Random } from '../../support/random.js';
import { type Fault } from '../workload/workload.js';

export type BadNetwork = Extract<Fault, { kind: 'badNetwork' }>;

/** The network between one machine and the store. It outlives the processes of that machine. */
export class Network {
  cutOffs = 0;
  readonly troubles = new Set<BadNetwork>();
  readonly onReconnect = new Set<() => void>();

  constructor(
    private readonly random: Random,
    readonly latencyMs: number,
  ) {}

  /** Decides whether one request or message has the given trouble. */
  strikes(trouble: 'refused' | 'lost' | 'dropped', request?: string): boolean {
    return (
      this.cutOffs > 0 ||
      this.#troublesOf(request).some(
        (each) => each[trouble] !== undefined && this.random.chance(each[trouble]),
      )
    );
  }

  travelMs(request: string): number {
    const delay = this.#troublesOf(request).find(({ delayed }) => this.random.chance(delayed / 2));
    return this.random.integer(delay?.minDelayMs ?? 1, this.latencyMs + (delay?.delayMs ?? 0));
  }

  #troublesOf(request: string | undefined): BadNetwork[] {
    return [...this.troubles].filter(({ only }) => only === undefined || only === request);
  }
}

export class SimulatedProcess extends Clock {
  isKilled = false;
  #freezes = 0;
  #held: (() => void)[] = [];

  /** @param name - Unique in the run, unlike the id of the node. */
  constructor(
    readonly node: string,
    readonly name: string,
    readonly network: Network,
  ) {
    super();
  }

  get isFrozen(): boolean {
    return this.#freezes > 0;
  }

  override monotonicMs(): number {
    return realTime.monotonicMs();
  }

  override now(): Date {
    return realTime.now();
  }

  override timer(ms: number, callback: () => void, background?: boolean): () => void {
    let isCanceled = false;
    const fire = (): void => {
      if (this.isFrozen) this.#held.push(fire);
      else if (!isCanceled) callback();
    };
    const cancel = realTime.timer(ms, fire, background);
    return () => {
      isCanceled = true;
      cancel();
    };
  }

  /** Waits for `ms`, or until `signal` is aborted, and in any case until the process is not frozen. */
  async sleep(ms: number, signal?: AbortSignal): Promise<void> {
    await sleep(this, ms, signal);
    while (this.isFrozen) await sleep(this, 0);
  }

  freeze(): void {
    this.#freezes++;
  }

  /** Each held timer gets a new timer, so that promises settle between two callbacks as they do in Node. */
  thaw(): void {
    if (--this.#freezes === 0) for (const fire of this.#held.splice(0)) realTime.timer(0, fire);
  }
}
