/**
 * Holds the step records and open waits of a job in the memory store. `MemorySteps` and `StepTable` write this data.
 * Each wait is stored as a list of branches, one for each event that can end it: a signal, a timer or the end of a
 * batch.
 */
import { type OpenRecord, openRecordOf } from '../../../store/rules/shown-steps.js';
import { compareBranches, replacesRecord } from '../../../store/rules/waits.js';
import { noteRecord } from '../../../store/rules/workflows.js';
import { copyOf, isCopied, recordsToCopy } from '../../../store/steps/copied-steps.js';
import type { CopiedSteps, StepRecord, WaitBranch } from '../../../store/steps/step-store.js';
import { realTime } from '../../../support/timing/clock.js';

export interface StoredRecord {
  readonly record: StepRecord;
  readonly beganAt: Date;
  readonly endedAt: Date | undefined;
}

/**
 * One of the events that can end a wait, as it is stored. For a timer, `until` is always set, even if the timer was
 * given as a delay.
 */
export interface StoredBranch extends WaitBranch {
  /**
   * The value of `performance.now()` when the branch was written. It breaks the tie if a timer and a signal have the
   * same time.
   */
  readonly rank: number;
}

export class JobSteps {
  /** `stored` and `waits` are keyed by record name, in the order in which each name was first written. */
  readonly stored = new Map<string, StoredRecord>();
  readonly waits = new Map<string, StoredBranch[]>();
  /** The identities of the signals that have already ended a wait of this job. */
  readonly taken = new Set<string>();
  /**
   * True if the job has started to sleep, or to wait for a signal or a batch, since it was enqueued or last redriven.
   */
  hasWaited = false;

  /**
   * Returns the steps with which a fork starts.
   *
   * @throws The error of `originalChanged`.
   */
  static forked(original: JobSteps | undefined = new JobSteps(), given: CopiedSteps, now: Date): JobSteps {
    const steps = new JobSteps();
    for (const record of recordsToCopy(given, original.records)) {
      const stored = original.stored.get(record.name) as StoredRecord;
      steps.stored.set(record.name, { ...stored, record: copyOf(record, given) });
    }
    for (const record of given.added) steps.put(record, now);
    for (const identity of original.taken) steps.taken.add(identity);
    return steps;
  }

  get records(): StepRecord[] {
    return [...this.stored.values()].map(({ record }) => record);
  }

  get openRecords(): OpenRecord[] {
    return [...this.stored.values()]
      .filter(({ record }) => record.state === 'open')
      .sort((one, other) => one.beganAt.getTime() - other.beganAt.getTime())
      .map(({ record }) => openRecordOf(record));
  }

  get branches(): StoredBranch[] {
    return [...this.waits.values()].flat();
  }

  get firstTimer(): Date | undefined {
    return earliest(this.branches.flatMap(({ until }) => until ?? []));
  }

  get firstStepAt(): Date | undefined {
    return earliest(
      [...this.stored.values()].flatMap(({ record, beganAt }) => (isCopied(record) ? [] : beganAt)),
    );
  }

  put(record: StepRecord, now: Date, tookMs = 0): void {
    const known = this.stored.get(record.name);
    if (known && !replacesRecord(record, known.record)) return;
    this.stored.set(record.name, {
      record: { ...record, compensates: (known?.record ?? record).compensates, tookMs: undefined },
      beganAt: known?.beganAt ?? new Date(now.getTime() - Math.floor(tookMs)),
      endedAt: record.state === 'open' ? undefined : now,
    });
  }

  /** Changes fields of the stored step record with this name. Does nothing if there is no such record. */
  amend(name: string, fields: Partial<StepRecord>, endedAt?: Date): void {
    const known = this.stored.get(name);
    if (known)
      this.stored.set(name, {
        ...known,
        record: { ...known.record, ...fields },
        endedAt: endedAt ?? known.endedAt,
      });
  }

  note(name: string, value: string | undefined, now: Date): void {
    this.put(noteRecord(name, value), now);
  }

  /**
   * Stores the events that the job waits for, such as a signal or a timer. Each event is called a branch. A branch that
   * already exists only takes over the tenant and `perTenant`, so its timer does not restart.
   */
  open(branches: readonly WaitBranch[], now: Date): void {
    const rank = realTime.monotonicMs();
    for (const branch of branches) {
      const known = this.waits.get(branch.step) ?? [];
      const same = known.find((one) => one.branch === branch.branch);
      if (same) {
        Object.assign(same, { tenant: branch.tenant, perTenant: branch.perTenant });
        continue;
      }
      const until =
        branch.until ?? (branch.delayMs === undefined ? undefined : new Date(now.getTime() + branch.delayMs));
      this.waits.set(branch.step, [...known, { ...branch, until, rank }].sort(compareBranches));
      this.hasWaited = true;
    }
  }
}

function earliest(times: Date[]): Date | undefined {
  return times.sort((one, other) => one.getTime() - other.getTime())[0];
}
