/**
 * Decides which of a job's open waits may take a signal. `JobSteps` reports each wait, and `OpenWaits` asks before it
 * matches signals. A wait that has lost a race must leave the signal to a later wait. The wait stays open, because the
 * handler may use its promise again. Every replay makes the same calls in the same order, so nothing here is stored.
 */
import { IN_INBOX } from '../../store/steps/inbox.js';
import type { OpenBranch } from '../../store/steps/step-store.js';
import type { AnyCall } from './handler-calls.js';
import type { Role } from './promise-uses.js';
import type { Branch } from './step-arguments.js';
import type { Turn } from './turns.js';

interface SignalWait {
  readonly name: string;
  readonly call: AnyCall;
  /** Each source is a signal's name with a key. */
  readonly sources: readonly string[];
}

/** A call that was answered while a wait from the same turn was still open. */
interface Overtaker {
  readonly answerNo: number;
  readonly sources: readonly string[];
  /** True if the call was passed to a function such as `Promise.race`. Otherwise an async function has awaited it. */
  readonly isInCombinator: boolean;
  /** True if no other `ctx` call was passed to that function directly. */
  readonly hasHiddenRival: boolean;
}

export class LostWaits {
  readonly #byName = new Map<string, SignalWait>();
  readonly #byCall = new Map<AnyCall, SignalWait>();
  readonly #bySource = new Map<string, SignalWait[]>();
  readonly #overtakers = new Map<Turn, Overtaker>();

  /** Notes a wait, even if its result is recorded, because a later wait can show that an earlier wait has lost. */
  add(name: string, call: AnyCall, branches: readonly Branch[]): void {
    const sources = branches.flatMap(({ signal, key }) => (signal === undefined ? [] : `${signal}\n${key}`));
    if (sources.length === 0) return;
    const wait = { name, call, sources };
    this.#byName.set(name, wait);
    this.#byCall.set(call, wait);
    for (const source of sources) {
      const waits = this.#bySource.get(source) ?? [];
      this.#bySource.set(source, waits);
      waits.push(wait);
    }
  }

  noteAnswer(call: AnyCall, roles: ReadonlySet<Role>, answerNo: number): void {
    const isInCombinator = roles.has('race') || roles.has('combinator');
    const mayOvertake = isInCombinator || (call.kind.isWait && roles.has('await'));
    if (!mayOvertake || call.turn.callCount < 2 || this.#overtakers.has(call.turn)) return;
    const sources = this.#byCall.get(call)?.sources ?? [];
    this.#overtakers.set(call.turn, {
      answerNo,
      sources,
      isInCombinator,
      hasHiddenRival: roles.has('combinator'),
    });
  }

  /** True if an answer that is on its way to the handler can still make this wait lose. */
  isRacing(name: string): boolean {
    const roles = this.#byName.get(name)?.call.uses.roles;
    return roles !== undefined && (roles.has('race') || roles.has('combinator'));
  }

  hasLost(name: string): boolean {
    return this.#byName.get(name)?.call.uses.hasLost === true;
  }

  /**
   * Removes the branches that must take no signal now. A wait whose own timer has come is about to end, and its promise may
   * still be used. So that wait may take a signal, but only one that no other wait takes.
   *
   * @param lastTurnNo - The latest turn with a call that the handler waits for. Infinity while a step is running.
   */
  select(branches: readonly OpenBranch[], lastTurnNo: () => number): OpenBranch[] {
    const ending = new Set(branches.flatMap(({ step, came }) => (came ? step : [])));
    const [first, last]: [OpenBranch[], OpenBranch[]] = [[], []];
    let turnNo: number | undefined;
    const awaitedTurnNo = (): number => (turnNo ??= lastTurnNo());
    for (const branch of branches) {
      const wait = branch.source === undefined ? undefined : this.#byName.get(branch.step);
      // A signal that stays in its inbox is never lost, so a loser does not take one on the chance that it is still used.
      if (wait?.call.uses.hasLost && branch.source?.startsWith(IN_INBOX)) continue;
      if (!wait || this.#mayTakeSignal(wait, awaitedTurnNo)) first.push(branch);
      // A wait that only seems to have lost gets the signal if the job would otherwise wait for ever.
      else if (
        ending.has(wait.name)
          ? this.#mayBeUsed(wait, branch)
          : !wait.call.uses.hasLost && wait.call.turn.no >= awaitedTurnNo()
      )
        last.push(branch);
    }
    return [...first, ...last];
  }

  /**
   * A wait that may be a loser leaves the signal alone while a step runs, because the next round of a loop may follow that
   * step. If the handler then waits for something else, the wait is still in use.
   */
  #mayTakeSignal(wait: SignalWait, awaitedTurnNo: () => number): boolean {
    const { uses, turn } = wait.call;
    if (uses.hasLost) {
      // A callback such as `() => (isApproved = true)` is still meant to run after the race.
      return (
        uses.hasCallback && this.#isLatest(wait) && awaitedTurnNo() > turn.no && awaitedTurnNo() < Infinity
      );
    }
    const overtaker = this.#overtakerOf(wait);
    if (!overtaker) return true;
    if (overtaker.hasHiddenRival && awaitedTurnNo() === Infinity) return false;
    return !this.#isWaitedForAgain(wait, overtaker);
  }

  /** For a wait that seems to have lost, and whose timer has come. In a loop, the next round has replaced the wait. */
  #mayBeUsed(wait: SignalWait, { source }: OpenBranch): boolean {
    if (source?.startsWith(IN_INBOX)) return false;
    return !wait.call.uses.hasLost || this.#isLatest(wait);
  }

  #isLatest(wait: SignalWait): boolean {
    return wait.sources.every((source) => this.#bySource.get(source)?.at(-1) === wait);
  }

  /** A race between async functions is not visible. A wait may have lost one if a call that started together with it was answered first. */
  #overtakerOf({ call, sources }: SignalWait): Overtaker | undefined {
    const overtaker = this.#overtakers.get(call.turn);
    if (!overtaker || overtaker.sources.some((source) => sources.includes(source))) return undefined;
    const { roles } = call.uses;
    return roles.size === 0 || roles.has('race') || call.usedAtAnswerNo >= overtaker.answerNo
      ? undefined
      : overtaker;
  }

  /**
   * True if the handler has begun another wait for the same signal since the overtaker's answer. A parallel branch can do the
   * same. In doubt the later wait comes first: parallel branches then only swap their signals, while a loser would lose one.
   */
  #isWaitedForAgain({ sources }: SignalWait, { answerNo, isInCombinator }: Overtaker): boolean {
    for (const source of sources) {
      const waits = this.#bySource.get(source) ?? [];
      for (let index = waits.length - 1; index >= 0; index -= 1) {
        const { turn } = (waits[index] as SignalWait).call;
        if (turn.no < answerNo) break;
        if (isInCombinator || turn.callCount > 1 || mayFollowRace(turn, answerNo)) return true;
      }
    }
    return false;
  }
}

/** True if the turn descends from this answer, and the answer may have decided a race on the way. */
function mayFollowRace(turn: Turn, answerNo: number): boolean {
  let first = turn;
  while (first.parent && first.parent.no >= answerNo) first = first.parent;
  return first.no === answerNo && first.link !== 'direct';
}
