/**
 * Finishes the `ctx` calls that are still pending when a handler returns, as after `items.forEach(async …)`. `JobSteps`
 * creates this object at the return, and reports the handler's end only afterwards. Forgotten work must be done before the
 * job succeeds, but a call that has lost a race must not delay the job.
 */
import { realTime, within } from '../../support/timing/clock.js';
import type { AnyCall } from './handler-calls.js';
import type { Replay } from './replay.js';
import type { Link, Turn } from './turns.js';

/** What the job still does for a branch of the handler. The less certain it is that the branch was forgotten, the less. */
const Duty = {
  /** The branch has lost a race. A running step ends, and no other starts. */
  nothing: 0,
  /** The branch's steps run, but the job does not wait for a long retry. */
  steps: 1,
  /** The job also waits for retries and batches. A wait may be that of a listener, which is meant to end with the handler. */
  retries: 2,
  /** The handler has awaited no call since it started the branch, so the job also waits for sleeps and signals. */
  waits: 3,
} as const;

const DUTY_BESIDE: Record<Link, number> = { direct: Duty.retries, unseen: Duty.steps, race: Duty.nothing };

/** A forgotten branch gets this long for work outside a step, such as a query, before its next step. */
const LINGER_MS = 1_000;

export class UnawaitedWork {
  readonly #duties = new Map<AnyCall, number>();
  #highestDuty: number = Duty.nothing;
  /** The duty of the call that was answered last. */
  #answeredDuty: number = Duty.nothing;
  #mayContinue = false;

  /**
   * @param returnedIn - The turn in which the handler has returned.
   * @param outwaited - Waits that may have lost a race which no `ctx` call has won, and that could hold the job for ever.
   */
  constructor(
    private readonly replay: Replay,
    returnedIn: Turn,
    outwaited: ReadonlySet<AnyCall>,
  ) {
    const besideTurn = dutiesBeside(returnedIn);
    for (const call of replay.calls.pending) {
      const isUntouched = call.uses.roles.size === 0 && call.kind.stepKind !== 'wait';
      const duty = isUntouched ? Duty.waits : dutyIn(call.turn, besideTurn);
      // The call may have lost against a promise that is not a `ctx` call.
      const mayHaveLost = call.uses.roles.has('combinator') || outwaited.has(call);
      this.#assign(call, mayHaveLost ? Math.min(duty, Duty.steps) : duty);
    }
  }

  /** True if the job has a step to run, or something to wait for. */
  get exists(): boolean {
    return this.#pending().some((call) => call.kind.stepKind !== 'wait' || this.holdsJob(call));
  }

  /** A call that the job ends without, although it may be forgotten work. */
  get leftBehind(): string | undefined {
    const isSuspect = (call: AnyCall): boolean => {
      const duty = this.#duties.get(call) ?? Duty.nothing;
      const isListener = call.uses.roles.size === 1 && call.uses.roles.has('listener');
      return !call.uses.isUsed || duty >= (isListener ? Duty.waits : Duty.steps);
    };
    return [...this.replay.calls.pending].find(
      (call) => call.kind.stepKind !== 'commit' && !call.uses.hasLost && isSuspect(call),
    )?.kind.label;
  }

  /** True if the job must not end before this call, even if it has to be suspended. */
  holdsJob(call: AnyCall): boolean {
    const duty = this.#duties.get(call) ?? Duty.nothing;
    if (duty < Duty.retries || call.uses.hasLost) return false;
    if (call.kind.stepKind !== 'wait') return true;
    // A callback for a signal may be meant to end with the handler. The callback of a sleep is the branch's next work.
    return (
      duty === Duty.waits && [...call.uses.roles].some((role) => role !== 'listener' || call.kind.isSleep)
    );
  }

  /** Decides whether a new call may start. The call continues the branch whose answer has led to it. */
  admit(call: AnyCall): boolean {
    this.#assign(call, this.replay.calls.turns.isCausedByAnswer ? this.#answeredDuty : this.#highestDuty);
    return this.#duties.has(call);
  }

  noteAnswer(call: AnyCall): void {
    this.#answeredDuty = this.#duties.get(call) ?? Duty.nothing;
    this.#mayContinue ||= this.#answeredDuty >= Duty.retries;
    this.#duties.delete(call);
  }

  /** Resolves when the work is done, or the execution is ending. */
  async finish(): Promise<void> {
    const { replay } = this;
    while (!replay.isEnding) {
      const changed = replay.whenChanged();
      const lingerMs = this.#mayContinue ? Math.min(LINGER_MS, replay.patienceMs / 2) : 0;
      if (!replay.isIdle || this.#pending().some((call) => this.holdsJob(call))) await changed;
      else if (!(await within(realTime, lingerMs, changed))) return;
    }
  }

  #assign(call: AnyCall, duty: number): void {
    // The transaction around a call has ended with the handler, and a commit needs no await.
    const isExempt =
      call.kind.transaction !== undefined || call.kind.stepKind === 'commit' || call.uses.hasLost;
    if (duty === Duty.nothing || isExempt) return;
    this.#duties.set(call, duty);
    if (call.kind.stepKind !== 'wait' || this.holdsJob(call))
      this.#highestDuty = Math.max(this.#highestDuty, duty);
  }

  #pending(): AnyCall[] {
    return [...this.#duties.keys()];
  }
}

/** For each turn that has led to the handler's return, gives the duty for the other branches that the turn has started. */
function dutiesBeside(returnedIn: Turn): Map<Turn, number> {
  const duties = new Map<Turn, number>();
  let duty: number = Duty.waits;
  for (let turn: Turn | undefined = returnedIn; turn; turn = turn.parent) {
    duties.set(turn, duty);
    duty = Math.min(duty, DUTY_BESIDE[turn.link]);
  }
  return duties;
}

/** Returns the duty of the nearest ancestor in `duties`, and adds the turns on the way, so that no turn is visited twice. */
function dutyIn(start: Turn, duties: Map<Turn, number>): number {
  const path: Turn[] = [];
  let turn: Turn | undefined = start;
  for (; turn && !duties.has(turn); turn = turn.parent) path.push(turn);
  const duty = (turn && duties.get(turn)) ?? Duty.nothing;
  for (const passed of path) duties.set(passed, duty);
  return duty;
}
