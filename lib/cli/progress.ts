/**
 * Shows on a terminal how far an action on many jobs has come. execute.ts creates one instance, which the members of a group
 * share. The line overwrites itself, so execute.ts must erase the line before it prints anything else.
 */
import { counted } from '../errors/wording.js';
import { EngineEvents } from '../events/engine-events.js';
import { realTime } from '../support/timing/clock.js';
import type { App } from './session.js';

export class Progress {
  /** The number of changed jobs for each action. `remove-tenant` runs two actions. */
  readonly #changed = new Map<string, number>();
  readonly #startedAtMs = realTime.monotonicMs();
  #width = 0;
  #cancelTimer: (() => void) | undefined;

  /** @param write - Undefined if stderr is not a terminal. */
  constructor(private readonly write: ((text: string) => void) | undefined) {}

  /** Shows the progress of the app's actions, and how long the command has been running. */
  watch(app: App): void {
    if (!this.write) return;
    app.get(EngineEvents).on('bulk_progress', ({ action, changed }) => {
      if (changed > 0) this.#changed.set(action, (this.#changed.get(action) ?? 0) + changed);
      this.#draw();
    });
    this.#drawLater();
  }

  erase(): void {
    if (this.#width > 0) this.write?.(`\r${' '.repeat(this.#width)}\r`);
    this.#width = 0;
  }

  stop(): void {
    this.#cancelTimer?.();
    this.erase();
  }

  #draw(): void {
    const seconds = Math.floor((realTime.monotonicMs() - this.#startedAtMs) / 1_000);
    const counts = [...this.#changed].map(([action, count]) => `, ${action}: ${counted(count, 'job')}`);
    const line = `Working for ${seconds} s${counts.join('')}`;
    // The line never gets shorter, so it covers the previous line.
    this.#width = line.length;
    this.write?.(`\r${line}`);
    this.#drawLater();
  }

  #drawLater(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = realTime.timer(1_000, () => this.#draw(), true);
  }
}
