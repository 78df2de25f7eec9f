/**
 * Records what one app under `manualRatchet` writes to a store that other tests may share. The tester runs only the recorded jobs, and
 * erases only what is recorded. The recorders wrap the parts of any store.
 */
import { Intake, type Submitted } from '../client/intake/intake.js';
import type { Buffered } from '../client/intake/save-buffer.js';
import type { LimitStore } from '../store/limit-store.js';
import type { NewJob } from '../store/new-job.js';
import type { StepStore } from '../store/step-store.js';
import type { SignalRef, TestTraces } from '../store/test-support.js';

export class Traces {
  readonly signals: SignalRef[] = [];
  readonly batchIds = new Set<string>();
  readonly #jobIds = new Set<string>();
  readonly #found = new Set<string>();
  readonly #limitKeys = new Map<string, TestTraces['limitKeys'][number]>();

  /** The ids are in the order of the calls. Some may never have been committed. */
  get jobIds(): readonly string[] {
    return [...this.#jobIds].sort();
  }

  get limitKeys(): TestTraces['limitKeys'] {
    return [...this.#limitKeys.values()];
  }

  /** Whether a job was there before, and only a key has led to it. */
  wasFound(id: string): boolean {
    return this.#found.has(id);
  }

  noteJob(id: string): void {
    this.#jobIds.add(id);
    this.#found.delete(id);
  }

  noteSubmitted(all: readonly Submitted[]): void {
    for (const inserted of all) {
      if (!('id' in inserted) || this.#jobIds.has(inserted.id)) continue;
      this.#jobIds.add(inserted.id);
      if (inserted.outcome === 'existing') this.#found.add(inserted.id);
    }
  }

  noteLimitKey(limit: string, key: string): void {
    this.#limitKeys.set(`${limit}\t${key}`, { limit, key });
  }

  /** Hands everything that is recorded to `work`, and forgets it when that has succeeded. */
  async erase(work: (traces: TestTraces) => Promise<void>): Promise<void> {
    const { jobIds, limitKeys } = this;
    const [signals, batchIds] = [[...this.signals], [...this.batchIds]];
    await work({ jobIds, signals, batchIds, limitKeys });
    for (const id of jobIds) this.#jobIds.delete(id);
    for (const id of batchIds) this.batchIds.delete(id);
    this.signals.splice(0, signals.length);
    this.#limitKeys.clear();
  }

  /** Holds outlive the app, and after time travel they end far in the future. */
  watchLimits(limits: LimitStore): LimitStore {
    return withMethods(limits, {
      hold: (name, key, forMs) => {
        this.noteLimitKey(name, key);
        return limits.hold(name, key, forMs);
      },
    });
  }

  /** Signals and batches belong to no job, so erasing the jobs does not erase them. */
  watchSteps(steps: StepStore): StepStore {
    return withMethods(steps, {
      signal: async (signal, transaction) => {
        await steps.signal(signal, transaction);
        this.signals.push({ name: signal.name, key: signal.key, id: signal.id });
      },
      openBatch: (batch, transaction) => {
        this.batchIds.add(batch.id);
        return steps.openBatch(batch, transaction);
      },
    });
  }
}

export class RecordingIntake extends Intake {
  readonly traces = new Traces();

  override async submit(making: Promise<NewJob>, transaction?: unknown): Promise<Submitted> {
    const inserted = await super.submit(making, transaction);
    this.traces.noteSubmitted([inserted]);
    return inserted;
  }

  override async submitMany(
    making: Promise<readonly NewJob[]>,
    transaction?: unknown,
  ): Promise<readonly Submitted[]> {
    const inserted = await super.submitMany(making, transaction);
    this.traces.noteSubmitted(inserted);
    return inserted;
  }

  /** Waits until the jobs are saved, so that a test can run them at once. A failure still arrives through `saved`. */
  override async submitBuffered(making: Promise<readonly NewJob[]>): Promise<Buffered> {
    const buffered = await super.submitBuffered(making);
    await buffered.saved.then(
      async () => (await making).forEach(({ id }) => this.traces.noteJob(id)),
      () => undefined,
    );
    return buffered;
  }
}

/** Replaces some methods of a part. The others are bound to the part, because they may use its private fields. */
export function withMethods<Part extends object>(part: Part, methods: Partial<Part>): Part {
  return viewOf(part, (key) => {
    const member: unknown = Reflect.get(Object.hasOwn(methods, key) ? methods : part, key);
    return typeof member === 'function' && key !== 'constructor' ? member.bind(part) : member;
  });
}

/** Returns an object of the part's class that gets its members from `read`. A spy that a test sets on it does not change the part. */
export function viewOf<Part extends object>(part: Part, read: (key: string | symbol) => unknown): Part {
  return new Proxy(Object.create(Reflect.getPrototypeOf(part)) as Part, {
    get: (own, key): unknown => (Object.hasOwn(own, key) ? Reflect.get(own, key) : read(key)),
  });
}
