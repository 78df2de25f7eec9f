/**
 * Time for specs that run whole nodes. The helpers follow the time that the engine runs on, so one spec text works on virtual time and on
 * real time. `setup.ts` chooses virtual time for the behaviour specs on the memory store. Any other spec can call `useVirtualTime`.
 *
 * A test's timeout also applies to virtual time. Otherwise a lost wakeup would pass, because the next poll costs nothing to wait for.
 */
import { beforeEach } from '@jest/globals';
import { sleep as sleepOn, SystemClock, wallClockMs } from '../../lib/support/timing/clock.js';
import { VirtualTime } from './virtual-time.js';

/** This is not `realTime`, because some specs spy on that object. */
const clock = new SystemClock();

/** Resolves after `ms`, or rejects as soon as `signal` is aborted. With `background`, the wait does not keep the process alive. */
export async function sleep(
  ms: number,
  { signal, background = false }: { signal?: AbortSignal; background?: boolean } = {},
): Promise<void> {
  await sleepOn(clock, ms, signal, { background });
  signal?.throwIfAborted();
}

/** Takes the place of `Date.now()`. */
export function nowMs(): number {
  return wallClockMs();
}

/** Takes the place of `performance.now()`. */
export function monotonicMs(): number {
  return clock.monotonicMs();
}

/** Returns the milliseconds from now until `work` resolves. */
export async function tookMs(work: Promise<unknown>): Promise<number> {
  const beganMs = monotonicMs();
  await work;
  return monotonicMs() - beganMs;
}

/** Assert an upper bound of elapsed time only if this is true. On real time, such a bound measures the load of the machine. */
export function isVirtualTime(): boolean {
  return installed !== undefined;
}

/** Runs the tests of the surrounding file or `describe` on virtual time. They must use no socket, child process or thread. */
export function useVirtualTime(): void {
  beforeEach(VIRTUAL_MARK);
}

/** Keeps the tests of the surrounding file or `describe` on real time, because they do real I/O or block the event loop. */
export function useRealTime(): void {
  beforeEach(REAL_MARK);
}

/** These hooks do nothing. Jest stores them with their `describe`, where `wantsVirtualTime` finds them. */
const VIRTUAL_MARK = (): void => undefined;
const REAL_MARK = (): void => undefined;

/** The parts of jest-circus's objects that this file uses. */
interface Block {
  readonly parent?: Block;
  readonly hooks: readonly Runnable[];
}
interface Runnable {
  readonly type: 'test' | 'beforeAll' | 'beforeEach' | 'afterEach' | 'afterAll';
  readonly parent: Block;
  readonly timeout?: number;
  fn: () => unknown;
}
interface JestEvent {
  readonly name: string;
  readonly test?: Runnable;
  readonly hook?: Runnable;
  readonly describeBlock?: Block;
}
interface JestState {
  readonly currentlyRunningTest: Runnable | null;
  readonly testTimeout: number;
}

/** The owner is a test, so that each test repeats exactly when it runs alone. A `beforeAll` makes its whole block the owner. */
let installed: { readonly time: VirtualTime; readonly owner: Runnable | Block } | undefined;
const limited = new WeakSet<Runnable>();

// This is the list behind `addEventHandler` of jest-circus. Importing that function would load a second copy of the runner.
(Reflect.get(globalThis, Symbol.for('EVENT_HANDLERS')) as unknown[]).push(onJestEvent);

function onJestEvent({ name, test, hook, describeBlock }: JestEvent, state: JestState): void {
  if (name === 'hook_start' || name === 'test_fn_start') {
    const runnable = (hook ?? test)!;
    const runningTest = runnable.type.endsWith('All') ? null : state.currentlyRunningTest;
    chooseTime(runningTest ?? runnable.parent, wantsVirtualTime((runningTest ?? runnable).parent));
    if (installed) limitVirtualTime(runnable, runnable.timeout ?? state.testTimeout);
  } else if (name === 'test_done' || name === 'run_describe_finish') {
    if (installed?.owner === (test ?? describeBlock)) chooseTime(undefined, false);
  }
}

function wantsVirtualTime(block: Block | undefined): boolean {
  if (!block) return false;
  const mark = block.hooks.findLast(({ fn }) => fn === VIRTUAL_MARK || fn === REAL_MARK);
  return mark ? mark.fn === VIRTUAL_MARK : wantsVirtualTime(block.parent);
}

function chooseTime(owner: Runnable | Block | undefined, isVirtual: boolean): void {
  if (isVirtual && owner) {
    installed ??= { time: new VirtualTime().install(), owner };
  } else {
    installed?.time.uninstall();
    installed = undefined;
  }
}

/** Makes a test or a hook fail as soon as its timeout has passed in virtual time. */
function limitVirtualTime(runnable: Runnable, timeoutMs: number): void {
  const { fn } = runnable;
  if (limited.has(runnable) || fn === VIRTUAL_MARK || fn === REAL_MARK || fn.length > 0) return;
  limited.add(runnable);
  runnable.fn = function (this: unknown) {
    const result = fn.call(this);
    const time = installed?.time;
    if (!time || !result) return result;
    return new Promise((resolve, reject) => {
      const cancel = time.timer(timeoutMs, () => reject(timeoutError(runnable, timeoutMs)));
      Promise.resolve(result).finally(cancel).then(resolve, reject);
    });
  };
}

function timeoutError({ type }: Runnable, timeoutMs: number): Error {
  return new Error(
    `The ${type === 'test' ? 'test' : `${type} hook`} was still waiting after ${timeoutMs} ms of virtual time. ` +
      'If it waits for a socket, a child process or a timer of Node.js, call useRealTime() or use the helpers of test/support/time.ts. ' +
      'If it needs more time, pass a timeout to Jest as usual.',
  );
}
