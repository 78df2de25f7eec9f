/**
 * Sends and receives wakeups and signals. The client, the worker and the schedules use this class instead of calling
 * the coordinator directly. It must never throw, even if a custom coordinator does: a lost message only delays a job.
 */
import { describeError, errorMessage } from '../errors/describe-error.js';
import type { PriorityRank } from '../jobs/definition/priority.js';
import { defined } from '../support/collections/defined.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { chance } from '../support/randomness.js';
import { inOwnContext } from '../support/timing/clock.js';
import type { NewJob } from '../store/jobs/new-job.js';
import type {
  Availability,
  ClusterCoordinator,
  ClusterSignal,
  Wakeup,
  WakeupHint,
} from '../store/nodes/cluster-coordinator.js';
import { isThenable } from '../support/timing/maybe-promise.js';

export const MAX_TICKET = 2 ** 31 - 1;

/**
 * Delivers each message to the listeners in this process first, and then to other nodes through the coordinator. Code
 * that makes jobs available or cancels them calls this class after its commit.
 *
 * Messages are sent in Ratchet's own async context, so that listeners do not inherit the context of the code that
 * enqueued the job.
 */
export class ClusterMessages {
  readonly #logger = loggerOf('RatchetCluster');

  readonly #wakeupListeners = new Listeners<Wakeup>();
  readonly #signalListeners = new Listeners<ClusterSignal>();
  /**
   * The coordinator methods that are currently failing. Each failure is logged only once, until the method works again.
   */
  readonly #failing = new Set<string>();

  constructor(
    private readonly coordinator: ClusterCoordinator,
    /** The node id that this process puts into its messages as the sender. */
    readonly source: string,
  ) {}

  newWork(lane: string, priority: PriorityRank, hint: WakeupHint = {}): void {
    this.local.newWork(lane, priority, hint);
    this.newWorkElsewhere(lane, priority, hint);
  }

  /** Sends wakeups only to the listeners in this process. */
  readonly local = {
    newWork: (lane: string, priority: PriorityRank, hint: WakeupHint = {}): void =>
      inOwnContext(() => this.#wakeupListeners.emit({ lane, priority, source: this.source, ...hint })),
  };

  /** Sends a wakeup like {@link ClusterMessages.newWork}, but only to other nodes. */
  newWorkElsewhere(lane: string, priority: PriorityRank, hint: WakeupHint = {}): void {
    // A coordinator that does not know tickets could merge two wakeups wrongly, so it gets none.
    const sent = this.coordinator.announceAvailability
      ? hint
      : defined({ ...hint, ticket: undefined, hasLimits: undefined });
    inOwnContext(() => {
      this.#callCoordinator('notifyNewWork', () =>
        this.coordinator.notifyNewWork(priority, this.source, lane, sent),
      );
    });
  }

  signal(signal: Omit<ClusterSignal, 'source'>): void {
    const stamped = { ...signal, source: this.source };
    inOwnContext(() => {
      this.#signalListeners.emit(stamped);
      this.#callCoordinator('publish', () => this.coordinator.publish(stamped));
    });
  }

  /** Announces to the other nodes whether this node has free slots in a lane. */
  announce(availability: Omit<Availability, 'source'>): void {
    this.#callCoordinator('announceAvailability', () =>
      this.coordinator.announceAvailability?.({ ...availability, source: this.source }),
    );
  }

  /**
   * True if this process sent the message. Two processes can briefly share a node id, so the result may be wrong. That
   * is acceptable, because messages between nodes are only hints.
   */
  isOwn({ source }: Pick<ClusterSignal, 'source'>): boolean {
    return source === this.source;
  }

  /**
   * Registers a listener for wakeups from this process and from other nodes. Returns a function that removes the
   * listener.
   */
  onWakeup(listener: (wakeup: Wakeup) => void): () => void {
    return this.#register(this.#wakeupListeners, listener, 'registerWakeupListener', () =>
      this.coordinator.registerWakeupListener(listener),
    );
  }

  /** Registers a listener like {@link ClusterMessages.onWakeup}, but only for the wakeups of one lane. */
  onWakeupOf(lane: string, listener: (wakeup: Wakeup) => void): () => void {
    return this.onWakeup((wakeup) => {
      if (wakeup.lane === lane) listener(wakeup);
    });
  }

  onSignal(listener: (signal: ClusterSignal) => void): () => void {
    return this.#register(this.#signalListeners, listener, 'registerSignalListener', () =>
      this.coordinator.registerSignalListener(listener),
    );
  }

  /**
   * Registers a listener that is called when messages from other nodes may have been missed, such as after a reconnect.
   * The listener should then check the database.
   */
  onCatchUp(listener: () => void): () => void {
    return this.#subscribe('registerCatchUpListener', () =>
      this.coordinator.registerCatchUpListener(listener),
    );
  }

  /** Registers a listener for the announcements of other nodes about their free slots. */
  onAvailability(listener: (availability: Availability) => void): () => void {
    return this.#subscribe('registerAvailabilityListener', () =>
      this.coordinator.registerAvailabilityListener?.(listener),
    );
  }

  /** True if the coordinator reports that messages from other nodes are currently arriving. */
  get connected(): boolean {
    return this.#callCoordinator('health', () => this.coordinator.health())?.state === 'connected';
  }

  #register<T>(
    listeners: Listeners<T>,
    listener: (message: T) => void,
    method: string,
    register: () => () => void,
  ): () => void {
    const forget = listeners.add(listener);
    const unsubscribe = this.#subscribe(method, register);
    return () => {
      forget();
      unsubscribe();
    };
  }

  /** Registers a listener with the coordinator, and returns a function that removes the listener. */
  #subscribe(method: string, register: () => (() => void) | undefined): () => void {
    const unregister = this.#callCoordinator(method, register);
    return () => {
      if (typeof unregister === 'function') this.#callCoordinator(method, unregister);
    };
  }

  /**
   * Calls a method of the coordinator, and logs any failure. A custom coordinator may throw, or may return a promise
   * although the interface is synchronous. An unhandled rejection would end the process.
   */
  #callCoordinator<T>(method: string, call: () => T): T | undefined {
    try {
      const result = call();
      if (isThenable(result)) {
        result.then(
          () => this.#failing.delete(method),
          (error: unknown) => this.#failed(method, error),
        );
      } else {
        this.#failing.delete(method);
      }
      return result;
    } catch (error) {
      this.#failed(method, error);
      return undefined;
    }
  }

  #failed(method: string, error: unknown): void {
    if (this.#failing.has(method)) return;
    this.#failing.add(method);
    this.#logger.error(
      `The coordinator's ${method}() failed. Nodes still find new jobs by polling, so jobs may start later. ` +
        `Cause: ${errorMessage(error)}`,
      describeError(error).stack,
    );
  }
}

/** Returns the hint for a wakeup that announces only a few jobs, so that only one node claims immediately. */
export function forOneNode(jobs: readonly Pick<NewJob, 'limits'>[]): WakeupHint {
  const ticket = Math.floor(chance.random() * MAX_TICKET);
  return jobs.some(({ limits }) => limits) ? { ticket, hasLimits: true } : { ticket };
}

/** The listeners for one kind of message. A listener that throws affects neither the other listeners nor the sender. */
export class Listeners<Message> {
  readonly #listeners = new Set<{ readonly callback: (message: Message) => void }>();

  /** Adds a listener, and returns a function that removes it. A listener that is added twice is called twice. */
  add(callback: (message: Message) => void): () => void {
    const listener = { callback };
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  emit(message: Message): void {
    for (const { callback } of [...this.#listeners]) {
      try {
        callback(message);
      } catch {
        // Ignore the listener's error. It must not fail the caller, which may be an enqueue that has already committed,
        // or the data handler of a socket.
      }
    }
  }
}
