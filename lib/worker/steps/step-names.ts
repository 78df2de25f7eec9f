/**
 * Keeps track of the names that a handler uses in one execution, and finds the record that each name stands for.
 * `JobSteps` creates the instance.
 *
 * A record never changes its name, because its compensation, its waits and its idempotency key depend on that name. So a
 * call with the option `formerly` uses the record that the job has under the new name or under a former name. If there is
 * no record, the call takes its new name, and first stores a note with the former names. That note gives the step the idempotency key
 * of its former name, under which it may have started without a record. The note also lets the code from before the
 * rename find the record, in a rolling deploy or after a rollback.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { usedTwice } from '../../errors/step-errors.js';
import type { StepKind } from '../../jobs/definition/steps.js';
import { isPlainObject } from '../../support/input/reader.js';
import { FORMERLY, type StepRecord } from '../../store/steps/step-store.js';
import type { JobWarnings } from '../../support/logging/engine-logger.js';
import { formerlyOf } from './records.js';
import type { Replay } from './replay.js';

/** A warning is logged when a job has this many step records, because they are all read each time the job resumes. */
const MANY_RECORDS = 1_000;
const MAX_RECORDS = 10_000;
const FEWER_RECORDS = 'Use ctx.all, or hand the remaining work to a new job with ctx.continue.';

/** The names of one call from the handler, after validation. */
export interface CallNames {
  readonly method: string;
  /** The call as messages show it, such as `ctx.step("charge")`. */
  readonly label: string;
  /** The name in the handler's code. */
  readonly calledAs: string;
  /** The names from the option `formerly`, the oldest first. */
  readonly formerly: readonly string[];
}

export class StepNames {
  /** The method that has used each name in this execution, such as `step`. */
  readonly #methods = new Map<string, string>();
  /** For the calls whose record has another name, the name of that record. */
  #recordNames: Map<string, string> | undefined;
  /** Maps each name in the job's notes to the renamed calls that have or had that name. */
  #renamed: Map<string, string[]> | undefined;
  /** The job's number of step records: those loaded from the store, plus those that this execution has added. */
  #recordCount = 0;
  #callCount = 0;

  constructor(
    private readonly replay: Replay,
    private readonly log: JobWarnings,
  ) {}

  /** Called when the records of earlier executions have been loaded. */
  loaded(): void {
    const { records } = this.replay;
    this.#recordCount = records.limitedCount;
    for (const note of records.namesWith(FORMERLY)) {
      const current = note.slice(FORMERLY.length);
      const renamed = (this.#renamed ??= new Map<string, string[]>());
      for (const name of [current, ...(records.valueOf(note) as string[])])
        renamed.set(name, [...(renamed.get(name) ?? []), current]);
    }
  }

  /** Returns the name of the record that a call has, or will get. */
  find(calledAs: string, formerly: readonly string[]): string {
    const { records } = this.replay;
    if (formerly.length === 0 && !this.#renamed) return calledAs;
    const known = this.#recordNames?.get(calledAs);
    if (known !== undefined) return known;
    const own = [calledAs, ...formerly];
    const others = this.#renamedFrom(own).filter((name) => !this.#methods.has(name));
    return [...own, ...others].find((name) => records.get(name)) ?? calledAs;
  }

  /** Returns the name of the record of a call that the handler has made. */
  recordNameOf(calledAs: string): string {
    return this.#recordNames?.get(calledAs) ?? calledAs;
  }

  /**
   * Notes that the handler has used these names, of which `name` is that of the record.
   *
   * @throws `INVALID_STEP` if another call has used one of the names.
   */
  use(name: string, { method, label, calledAs, formerly }: CallNames): void {
    const firstMethod = this.#methods.get(calledAs);
    if (firstMethod)
      throw ratchetError('INVALID_STEP', label, 'name', calledAs, usedTwice(calledAs, firstMethod, method));
    requireUnused(label, formerly, this.#methods);
    this.#methods.set(calledAs, method);
    for (const former of formerly) this.#methods.set(former, method);
    if (name !== calledAs) {
      this.#methods.set(name, method);
      (this.#recordNames ??= new Map()).set(calledAs, name);
    }
    this.#callCount += 1;
  }

  /** @throws `INVALID_STEP` if the job has too many steps for another record. */
  countNewRecord({ label, calledAs }: CallNames): void {
    if (this.#recordCount >= MAX_RECORDS) {
      const allowed = `cannot be added, because a job can have at most ${MAX_RECORDS} steps. ${FEWER_RECORDS}`;
      throw ratchetError('INVALID_STEP', label, 'name', calledAs, allowed);
    }
    this.#recordCount += 1;
    if (this.#callCount === MANY_RECORDS)
      this.log.warn('STEPS_MANY', { count: MANY_RECORDS, fix: FEWER_RECORDS });
  }

  /** Notes a call that comes after the execution has stopped. Its arguments have not been validated. */
  noteLateCall(calledAs: unknown, options: unknown): void {
    const given = [calledAs, isPlainObject(options) ? options['formerly'] : undefined].flat();
    const names = given.filter((name) => typeof name === 'string');
    for (const name of [...names, ...this.#renamedFrom(names)]) this.replay.noteLateCall(name);
  }

  /** Returns the work of a call that has no record yet. For a renamed call, that work first stores the note. */
  afterNote<T>(names: CallNames, kind: StepKind, work: () => Promise<T>): () => Promise<T> {
    const { replay } = this;
    if (names.formerly.length === 0 || replay.records.get(formerlyOf(names.calledAs))) return work;
    const write = (): Promise<void> => replay.write({ records: [this.#noteOf(names)] });
    // The function of a step must not start before its key is stored.
    if (kind === 'step') return () => replay.busy(write).then(work);
    // A job's writes stay in order, and a wait that began later could lose a race.
    return () => (replay.inBackground(write), work());
  }

  #noteOf({ calledAs, formerly }: CallNames): StepRecord {
    const { records } = this.replay;
    const own = [calledAs, ...formerly];
    // The first name gives the idempotency key. A step keeps the key that it is known to have had.
    const [earlier = own.find((name) => records.wasForgottenByRedrive(name))] = this.#renamedFrom(own);
    const names = new Set(earlier === undefined ? formerly : [records.keyNameOf(earlier), ...formerly]);
    const note = records.begin(formerlyOf(calledAs), 'note');
    return { ...note, state: 'succeeded', value: JSON.stringify([...names]) };
  }

  #renamedFrom(names: readonly string[]): string[] {
    return names.flatMap((name) => this.#renamed?.get(name) ?? []);
  }
}

/** @throws `INVALID_STEP` if another call has used one of these former names. Both would get the same record and key. */
export function requireUnused(
  label: string,
  formerly: readonly string[],
  methods: ReadonlyMap<string, string>,
): void {
  const used = formerly.find((name) => methods.has(name));
  if (used === undefined) return;
  const allowed =
    `cannot be ${JSON.stringify(used)}, because an earlier ctx.${methods.get(used)} has or had that name. ` +
    'Only one call can continue a recorded step. Guard the other call with ctx.changed, and give it a name of its own.';
  throw ratchetError('INVALID_STEP', label, 'options.formerly', used, allowed);
}
