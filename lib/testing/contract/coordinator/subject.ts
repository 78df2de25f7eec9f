/**
 * Defines the coordinator under test (`CoordinatorSubject`), and the helpers for the cases in coordinator-contract.ts.
 */
import { performance } from 'node:perf_hooks';
import type { ClusterCoordinator, ClusterSignal, Wakeup } from '../../../store/nodes/cluster-coordinator.js';
import { inTime, realTime, sleep } from '../../../support/timing/clock.js';
import type { ContractRunner } from '../contract-runner.js';

/** The {@link ClusterCoordinator} to test. Nothing else may use its transport during the tests. */
export interface CoordinatorSubject {
  /** Creates another coordinator on the same transport, as another process would. The suite closes the coordinator. */
  create(): ClusterCoordinator | Promise<ClusterCoordinator>;
  /** Disconnects all coordinators from the transport, as an outage would. Required if `canBeCut` is `true`. */
  cutTransport?(): Promise<void> | void;
  /** Ends the outage that `cutTransport` started. Required if `canBeCut` is `true`. */
  restoreTransport?(): Promise<void> | void;
  /** Called once after the last test. */
  close(): Promise<void> | void;
}

/** How long the suite waits for a message. This includes the time to reconnect after an outage. */
const TIMEOUT_MS = 15_000;
const POLL_INTERVAL_MS = 25;

/** Wraps one coordinator and records the messages that it receives. */
export class ContractParty {
  readonly wakeups: Wakeup[] = [];
  readonly signals: ClusterSignal[] = [];
  catchUps = 0;
  readonly off: readonly (() => void)[];

  constructor(
    readonly name: string,
    readonly coordinator: ClusterCoordinator,
  ) {
    this.off = [
      coordinator.registerWakeupListener((wakeup) => void this.wakeups.push(wakeup)),
      coordinator.registerSignalListener((signal) => void this.signals.push(signal)),
      coordinator.registerCatchUpListener(() => void (this.catchUps += 1)),
    ];
  }

  /** Sends a wakeup for a lane. */
  wake(lane: string): void {
    this.coordinator.notifyNewWork(2, this.name, lane);
  }

  hasReceived(lane: string): boolean {
    return this.wakeups.some((wakeup) => wakeup.lane === lane);
  }
}

/** Creates coordinators for the cases, and waits for their messages. Every case uses its own lanes. */
export class CoordinatorBench {
  readonly #open: ClusterCoordinator[] = [];
  #lanes = 0;
  #subject: CoordinatorSubject | undefined;

  constructor(
    readonly runner: ContractRunner,
    readonly carries: boolean,
    private readonly make: () => Promise<CoordinatorSubject>,
    private readonly timeoutMs = TIMEOUT_MS,
  ) {}

  get subject(): CoordinatorSubject {
    if (!this.#subject)
      throw new Error('This test cannot run, because the create function of the contract suite failed.');
    return this.#subject;
  }

  async open(): Promise<void> {
    this.#subject = await this.make();
  }

  /** Returns a new lane name, so that a case cannot mistake the wakeups of another case for its own. */
  lane(): string {
    this.#lanes += 1;
    return `contract-${String(this.#lanes)}`;
  }

  async create(): Promise<ClusterCoordinator> {
    const coordinator = await this.subject.create();
    this.#open.push(coordinator);
    return coordinator;
  }

  /** Creates one coordinator for each name, and waits until all of them receive each other's messages. */
  async parties(...names: string[]): Promise<ContractParty[]> {
    const parties: ContractParty[] = [];
    for (const name of names) parties.push(new ContractParty(name, await this.create()));
    if (this.carries) await this.waitUntilConnected(parties);
    return parties;
  }

  /**
   * Repeats wakeups until every coordinator has received a wakeup from each of the others. Wakeups may be lost while a
   * coordinator is still connecting.
   */
  async waitUntilConnected(parties: readonly ContractParty[]): Promise<void> {
    for (const speaker of parties) {
      const lane = this.lane();
      const others = parties.filter((party) => party !== speaker);
      await this.until(`the other coordinators to receive a wakeup from "${speaker.name}"`, () => {
        speaker.wake(lane);
        return others.every((party) => party.hasReceived(lane));
      });
    }
  }

  /**
   * Resolves when the listeners have received all earlier messages of `speaker`. A coordinator sends in order, so it is
   * enough to wait for one more wakeup.
   */
  async waitForDelivery(speaker: ContractParty, ...listeners: readonly ContractParty[]): Promise<void> {
    const lane = this.lane();
    await this.until(`the other coordinators to receive the last wakeup from "${speaker.name}"`, () => {
      speaker.wake(lane);
      return listeners.every((party) => party.hasReceived(lane));
    });
  }

  /**
   * Polls `condition` until it is true, and throws on a timeout. `what` completes the sentence "Timed out waiting for
   * …".
   */
  async until(what: string, condition: () => boolean): Promise<void> {
    const untilMs = performance.now() + this.timeoutMs;
    while (!condition()) {
      if (performance.now() > untilMs)
        throw new Error(`Timed out after ${String(this.timeoutMs)} ms while waiting for ${what}.`);
      await sleep(realTime, POLL_INTERVAL_MS);
    }
  }

  /** Returns the result of `work`. On a timeout, throws an error that names the method `what`. */
  async withTimeout<T>(what: string, work: Promise<T>): Promise<T> {
    const late = (): Error => new Error(`${what}() did not finish within ${String(this.timeoutMs)} ms.`);
    return await inTime(realTime, this.timeoutMs, work, late);
  }

  async closeAll(): Promise<void> {
    await this.withTimeout(
      'close',
      Promise.all(this.#open.splice(0).map((coordinator) => coordinator.close())),
    );
  }

  async end(): Promise<void> {
    await this.closeAll();
    await this.#subject?.close();
  }
}
