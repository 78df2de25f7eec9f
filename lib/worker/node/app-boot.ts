import type { LineLogger } from '../../support/logging/line-logger.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { Clock } from '../../support/timing/clock.js';

/** An app that is not initialized is told so this long after it was made, or after its first enqueue. */
const NO_INIT_MS = 10_000;
const NO_INIT_AFTER_ENQUEUE_MS = 2_000;
/** Claims that wait for the hooks of other modules are worth a line after this long. */
const LONG_HOOKS_MS = 10_000;

/** The boot of the app around a node. Jobs run when it is over; one that never begins or never ends must not pass in silence. */
export class AppBoot {
  /** Awaited at shutdown, before the hooks of all other modules. */
  beforeShutdown: (() => Promise<void>) | undefined;
  #over = false;
  #onOver: (() => void) | undefined;
  readonly #reminders: (() => void)[] = [];

  /** Warns unless {@link AppBoot.forgetReminders} comes soon. */
  expectInit(clock: Clock, events: EngineEvents, logger: LineLogger): void {
    const warn = (): void => {
      this.forgetReminders();
      logger.warn(
        'the app is not initialized yet, so this process takes jobs and runs none: call app.listen() or app.init() ' +
          '(startAllMicroservices() alone does not do it), or set worker: false',
      );
    };
    const off = events.on('enqueued', () => {
      off();
      this.#reminders.push(clock.timer(NO_INIT_AFTER_ENQUEUE_MS, warn, true));
    });
    this.#reminders.push(off, clock.timer(NO_INIT_MS, warn, true));
  }

  /** Calls `serve` when the boot is over: at once, if it is. */
  whenOver(serve: () => void, clock: Clock, logger: LineLogger): void {
    if (this.#over) return serve();
    this.#onOver = serve;
    const warn = (): void =>
      logger.warn(
        `no job runs yet: the onApplicationBootstrap hooks of the app have not ended after ${LONG_HOOKS_MS / 1_000} s; ` +
          'a hook that needs jobs to run calls RatchetRuntime.start() first',
      );
    this.#reminders.push(clock.timer(LONG_HOOKS_MS, warn, true));
  }

  /** The last hook has ended, or one of them needs jobs to run. */
  end(): void {
    if (this.#over) return;
    this.#over = true;
    if (!this.#onOver) return;
    this.forgetReminders();
    this.#onOver();
  }

  forgetReminders(): void {
    for (const cancel of this.#reminders.splice(0)) cancel();
  }
}
