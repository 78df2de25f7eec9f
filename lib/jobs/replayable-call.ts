/**
 * Declares how `client/` offers a writing call, such as `scheduler.enqueue`, to the job in which that call is made.
 * A workflow records the calls outside its steps, so that a replay gets their answers instead of repeating them.
 * `worker/steps/recorded-calls.ts` does the recording.
 */
import type { MaybePromise } from '../support/timing/maybe-promise.js';

/** The tenant that a call is made for. `null` means no tenant, and `undefined` that the app has no tenants. */
export type CallersTenant = string | null | undefined;

/** Says what a call asks for. Calls that differ in anything but `inputs` never stand for each other. */
export interface CallIdentity {
  /** `job`, `jobs`, `batch`, `signal`, or the method of an action, such as `scheduler.cancel`. */
  readonly kind: string;
  /** The name of the job or the signal, or the target of an action. */
  readonly name: string;
  readonly keys: string;
  readonly tenant: CallersTenant;
  /** The JSON of the caller's payloads or arguments. Undefined if they cannot be read in advance, as with a generator. */
  readonly inputs: readonly string[] | undefined;
  /** True for `ctx.enqueue`, whose records older releases read and write too. */
  readonly isChild?: boolean;
  /** True if a repeat creates no second job or signal, for example because of an idempotency key. */
  readonly isSafeToRepeat?: boolean;
}

/** What is stored of a call's answer, as JSON. Each kind of call adds its own fields. */
export interface CallNote {
  /** True if the call's payload may be stored without encryption. */
  readonly isPlain?: boolean | undefined;
  /** True if the call has joined a transaction whose commit has not been seen. `batchId` or `id` can prove that commit. */
  needsCommit?: boolean | undefined;
  readonly id?: string | undefined;
  readonly batchId?: string | undefined;
  readonly jobs?: readonly unknown[] | undefined;
}

/** Takes the note of a call that has succeeded. A call without a note is not recorded. */
export type KeepNote<Note> = (note: MaybePromise<Note | undefined>) => void;

export interface ReplayableCall<Answer, Note extends CallNote = CallNote> {
  readonly identity: CallIdentity;
  run(keep?: KeepNote<Note>): Promise<Answer>;
  /** Rebuilds the answer that an earlier execution got. */
  answerOf(note: Note): MaybePromise<Answer>;
}

export interface CallRecorder {
  /** Runs the call in the same tick, unless an earlier execution has made that call. */
  makeOnce<Answer, Note extends CallNote>(call: ReplayableCall<Answer, Note>): Promise<Answer>;
}

/**
 * Removes the keys from the group of a recorded call. A fork matches the calls that it has copied without their keys, because
 * a key that is built from `ctx.jobId` or `ctx.idempotencyKey` differs from that of the original.
 */
export function keylessGroup(group: string): string {
  return JSON.stringify((JSON.parse(group) as unknown[]).with(2, ''));
}
