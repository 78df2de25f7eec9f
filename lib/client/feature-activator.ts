/**
 * Implements `FeatureGate`: activates the features that this process uses, and remembers which features are active.
 * `JobMaker` and the schedules ask it for each job that uses a feature, so a question must never wait or throw. An app
 * that uses no feature activates none, and can therefore still roll back to an older release.
 */
import type { OnApplicationBootstrap } from '@nestjs/common';
import type { ClusterMessages } from '../cluster/cluster-messages.js';
import type { WaitingFeature } from '../events/ratchet-monitor.js';
import type { Feature, FeatureGate } from '../jobs/features.js';
import { FEATURE_LIMIT } from '../jobs/job-rules.js';
import type { HandlerRegistry, RegisteredHandler } from '../jobs/handler-registry.js';
import { rankOf } from '../jobs/priority.js';
import type { WorkerSettings } from '../settings/worker-settings.js';
import { listed, nodesNamed } from '../store/findings/words.js';
import type { FeatureState } from '../store/nodes/membership.js';
import { isOutage } from '../store/faults/store-fault.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import { Throttle } from '../support/logging/throttle.js';
import { Alarm, type Clock, inOwnContext, within } from '../support/timing/clock.js';

/** The app's start and its shutdown each wait at most this long for an attempt. */
const MAX_WAIT_MS = 1_000;
/** While this process reserves jobs, it tries to activate and wakes the nodes at most this often. */
const MIN_GAP_MS = 1_000;
const WORKER_RETRY_MS = 2_000;
/**
 * A process without a worker waits longer than the usual idle timeout of a pool. Otherwise the retries would keep a
 * connection open, and that connection would keep a finished script alive.
 */
const CLIENT_RETRY_MS = 15_000;

export interface FeatureActivatorParts {
  readonly activate: (names: readonly string[]) => Promise<readonly FeatureState[]>;
  readonly settings: Pick<WorkerSettings, 'worker' | 'context'>;
  readonly handlers: Pick<HandlerRegistry, 'all' | 'watch'>;
  /** True if the app's start must send no request to the database unless a feature is in use. */
  readonly connectsLazily: boolean;
  readonly messages: Pick<ClusterMessages, 'newWork'>;
  readonly clock: Clock;
  readonly logger: EngineLogger;
}

export class FeatureActivator implements FeatureGate, OnApplicationBootstrap {
  /** The features that this process uses and that wait for older nodes, as of the last attempt. */
  waiting: readonly WaitingFeature[] = [];
  readonly #active = new Set<string>();
  /** The features that this process uses, but that are not known to be active. */
  readonly #wanted = new Set<string>();
  readonly #retry: Alarm;
  readonly #reservations: Throttle;
  #attempt: Promise<void> | undefined;
  #hasBooted = false;
  #isClosed = false;

  constructor(private readonly parts: FeatureActivatorParts) {
    this.#retry = new Alarm(parts.clock, { background: true });
    this.#reservations = new Throttle({ clock: parts.clock, gapMs: MIN_GAP_MS });
    parts.handlers.watch({
      added: async (handler) => {
        if (!this.#hasBooted) return;
        const wantedBefore = this.#wanted.size;
        this.#wantFeaturesOf(handler);
        if (this.#wanted.size > wantedBefore) await within(parts.clock, MAX_WAIT_MS, this.#tryNow());
      },
    });
  }

  isActive(feature: Feature): boolean {
    if (this.#active.has(feature)) return true;
    this.#wanted.add(feature);
    if (this.#reservations.allows(feature)) {
      this.parts.messages.newWork(FEATURE_LIMIT, rankOf('normal'));
      void this.#tryNow();
    }
    return false;
  }

  /**
   * Activates the features of the options and the handlers. A process without any still reads the active features, so
   * that it does not reserve its first job with `expiresIn`, for example.
   */
  async onApplicationBootstrap(): Promise<void> {
    const { settings, handlers, connectsLazily, clock } = this.parts;
    this.#hasBooted = true;
    this.#want('context', settings.context !== undefined);
    this.#want('tenant', settings.context?.tenant !== undefined);
    for (const handler of handlers.all()) this.#wantFeaturesOf(handler);
    if (this.#wanted.size > 0 || !connectsLazily) await within(clock, MAX_WAIT_MS, this.#tryNow());
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#retry.clear();
    if (this.#attempt && this.#wanted.size > 0) await within(this.parts.clock, MAX_WAIT_MS, this.#attempt);
  }

  #wantFeaturesOf({ definition: { tags, debounce, expiresInMs } }: RegisteredHandler): void {
    this.#want('context', tags !== undefined);
    this.#want('debounce', debounce !== undefined);
    this.#want('expiry', expiresInMs !== undefined);
  }

  #want(feature: Feature, isUsed: boolean): void {
    if (isUsed && !this.#active.has(feature)) this.#wanted.add(feature);
  }

  /** Starts an attempt, unless one is in progress. Never rejects. */
  #tryNow(): Promise<void> {
    if (this.#isClosed) return Promise.resolve();
    this.#retry.clear();
    // The caller's async context may hold a transaction, which the activation must not join.
    return (this.#attempt ??= inOwnContext(() => this.#try()));
  }

  async #try(): Promise<void> {
    const { activate, settings, logger } = this.parts;
    // The request is sent after the caller's own, and includes all features that the caller asks for in this tick.
    await Promise.resolve();
    const asked = [...this.#wanted];
    try {
      this.#note(await activate(asked));
    } catch (error) {
      if (asked.length > 0 && !this.#isClosed && !isOutage(error))
        logger.warn('FEATURES_NOT_ACTIVATED', { features: listed(asked), error });
    }
    this.#attempt = undefined;
    if (this.#wanted.size === 0 || this.#isClosed) return;
    const hasNewFeature = [...this.#wanted].some((name) => !asked.includes(name));
    const retryMs = settings.worker ? WORKER_RETRY_MS : CLIENT_RETRY_MS;
    this.#retry.set(hasNewFeature ? 0 : retryMs, () => void this.#tryNow());
  }

  #note(states: readonly FeatureState[]): void {
    const { logger } = this.parts;
    const waited = this.waiting.map(({ feature }) => feature);
    const waiting: WaitingFeature[] = [];
    for (const { name, isActive, lackedBy } of states) {
      if (isActive) {
        this.#active.add(name);
        this.#wanted.delete(name);
        if (waited.includes(name))
          logger.log(`The feature "${name}" is now active. Nodes that lack it can no longer start.`);
      } else if (this.#wanted.has(name) && lackedBy.length > 0) {
        waiting.push({ feature: name, nodes: lackedBy });
        if (!waited.includes(name))
          logger.log(
            `The feature "${name}" is not supported by ${nodesNamed(lackedBy)}. ` +
              'Jobs that use the feature run only on the other nodes. This is normal during a deploy.',
          );
      }
    }
    this.waiting = waiting;
  }
}
