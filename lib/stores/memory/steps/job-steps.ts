/** What one job of the memory store has recorded, and what it waits for. */
import { performance } from 'node:perf_hooks';
import { replacesRecord } from '../../../store/rules/waits.js';
import type { StepRecord, WaitBranch } from '../../../store/step-store.js';

export interface StoredRecord {
  readonly record: StepRecord;
  readonly beganAt: Date;
  readonly endedAt: Date | undefined;
}

/** A timer has its `until`. */
export interface StoredBranch extends WaitBranch {
  /** The monotonic time of its write. It orders a timer and a signal that have the same time. */
  readonly rank: number;
}

export class JobSteps {
  /** Both maps are by the name of the record, in the order of the first writes. */
  readonly stored = new Map<string, StoredRecord>();
  readonly waits = new Map<string, StoredBranch[]>();
  /** The identities of the signals that have ended its waits. */
  readonly taken = new Set<string>();
  /** It has opened a wait since it became live. */
  hasWaited = false;

  get records(): StepRecord[] {
    return [...this.stored.values()].map(({ record }) => record);
  }

  get branches(): StoredBranch[] {
    return [...this.waits.values()].flat();
  }

  get firstTimer(): Date | undefined {
    return earliest(this.branches.flatMap(({ until }) => until ?? []));
  }

  get firstStepAt(): Date | undefined {
    return earliest([...this.stored.values()].map(({ beganAt }) => beganAt));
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

  /** Changes a record that exists. */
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
    this.put(
      { name, no: 0, kind: 'note', state: 'succeeded', value, tries: 0, failures: 0, compensates: false },
      now,
    );
  }

  /** Adds the branches that are not there yet. */
  open(branches: readonly WaitBranch[], now: Date): void {
    const rank = performance.now();
    for (const branch of branches) {
      const known = this.waits.get(branch.step) ?? [];
      if (known.some((one) => one.branch === branch.branch)) continue;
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

/** Signals are listed before timers. */
function compareBranches(one: WaitBranch, other: WaitBranch): number {
  return Number(one.until ?? 0) - Number(other.until ?? 0) || (one.branch < other.branch ? -1 : 1);
}
