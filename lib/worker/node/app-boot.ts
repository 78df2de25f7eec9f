/**
 * Tracks the boot of the Nest app, because jobs start to run only after all bootstrap hooks have finished. The core
 * module and `RatchetRuntime` report to this class.
 */
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { Clock } from '../../support/timing/clock.js';

/** A warning is logged if the app is still not initialized this long after it was created. */
const NO_INIT_MS = 10_000;
/** A warning is logged if the app is still not initialized this long after its first enqueue. */
const NO_INIT_AFTER_ENQUEUE_MS = 2_000;
/** The time after which a warning is logged if jobs are still waiting for the bootstrap hooks of other modules. */
const LONG_HOOKS_MS = 10_000;

/** Delays jobs until the app has booted, and logs a warning if the boot never starts or never ends. */
export class AppBoot {
  #drain: (() => Promise<void>) | undefined;
  #over = false;
  #onOver: (() => void) | undefined;
  readonly #afterHooks: (() => void)[] = [];
  readonly #reminders: (() => void)[] = [];

  /**
   * @param drainsInProgress - Returns a promise for each instance of the app that is draining right now.
   * @param app - The state that all instances of the app share.
   */
  constructor(
    readonly drainsInProgress: () => readonly Promise<void>[] = () => [],
    private readonly app = { awaitsInit: true },
  ) {}

  /** Nest calls this hook. If a hook of this instance fails, Nest never calls the hooks of the other instances. */
  onModuleInit(): void {
    this.app.awaitsInit = false;
  }

  /** Schedules a warning for the case that the app is not initialized soon. `forgetReminders` cancels the warning. */
  expectInit(clock: Clock, events: EngineEvents, logger: EngineLogger): void {
    const warn = (): void => {
      // Another instance may have failed the boot, or may still wait for its database.
      if (!this.app.awaitsInit) return;
      this.forgetReminders();
      logger.warn('APP_NOT_INITIALIZED');
    };
    const off = events.on('enqueued', () => {
      off();
      this.#reminders.push(clock.timer(NO_INIT_AFTER_ENQUEUE_MS, warn, true));
    });
    this.#reminders.push(off, clock.timer(NO_INIT_MS, warn, true));
  }

  /** Calls `serve` when the app has booted, or immediately if it has booted already. */
  whenOver(serve: () => void, clock: Clock, logger: EngineLogger): void {
    if (this.#over) return serve();
    this.#onOver = serve;
    const warn = (): void => void logger.warn('BOOT_HOOKS_SLOW', { seconds: LONG_HOOKS_MS / 1_000 });
    this.#reminders.push(clock.timer(LONG_HOOKS_MS, warn, true));
  }

  /**
   * Lets jobs run. Called when the last bootstrap hook has finished, or earlier if a hook calls
   * `RatchetRuntime.start()`.
   */
  end(): void {
    if (this.#over) return;
    this.#over = true;
    if (!this.#onOver) return;
    this.forgetReminders();
    this.#onOver();
  }

  /** Calls `report` after the last bootstrap hook, even if a hook has let jobs run earlier. */
  afterHooks(report: () => void): void {
    this.#afterHooks.push(report);
  }

  /** Called when the last bootstrap hook has finished. */
  endHooks(): void {
    for (const report of this.#afterHooks.splice(0)) report();
    this.end();
  }

  /** Makes the app's shutdown begin with `drain`. */
  drainFirst(drain: () => Promise<void>): void {
    this.#drain = drain;
  }

  /**
   * Starts the drain that must come first, or returns undefined if there is none. The core module awaits the drain
   * before the shutdown hooks of all other modules.
   */
  beforeShutdown(): Promise<void> | undefined {
    return this.#drain?.();
  }

  forgetReminders(): void {
    for (const cancel of this.#reminders.splice(0)) cancel();
  }
}
