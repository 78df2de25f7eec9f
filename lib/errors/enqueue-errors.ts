/** Declares `BusinessKeyHeldError`, which an enqueue or a redrive throws. */
import { RatchetError } from './ratchet-error.js';
import { showValue } from './wording.js';

export const CONTINUE_INSTEAD =
  'To hand the key to a successor, end the handler with return ctx.continue(payload).';

/**
 * A live job (`error.holder`) already has this business key, or two items of one `enqueueMany` call (`error.items`)
 * share the key. See docs/enqueueing.md#keys.
 *
 * This error does not abort a transaction that you passed.
 */
export class BusinessKeyHeldError extends RatchetError {
  override readonly code = 'BUSINESS_KEY_HELD';

  constructor(
    readonly businessKey: string,
    /**
     * The id of the job that has the key. `undefined` if that job has just ended, or is not visible to your
     * transaction.
     */
    readonly holder: string | undefined,
    /**
     * True if `onConflict: 'replace'` could not replace the other job, because that job is running or has steps to
     * undo.
     */
    readonly running = false,
    /** The indexes of two items in one `enqueueMany` call that share the key. In this case there is no `holder`. */
    readonly items?: readonly [number, number],
    /** The id of the job that could not be redriven because of the key. That job stays in the dead letter. */
    readonly redriven?: string,
    isIrreplaceable = running,
    /** The name of the job that has the key, if an enqueue has found a job of another name. */
    readonly holderName?: string,
    /** Selects the fix that the message suggests. */
    holderIs?: 'without tenant' | 'caller',
  ) {
    super(
      `BUSINESS_KEY_HELD: businessKey ${showValue(businessKey, 200)} is ` +
        (items
          ? describeDuplicateItems(items)
          : heldBy(holder) +
            (holderName === undefined
              ? describeFix(holder, isIrreplaceable, redriven, holderIs)
              : describeOtherName(holderName))),
    );
  }
}

function heldBy(holder: string | undefined): string {
  return `held by ${holder === undefined ? 'another live job' : `job ${holder}`}`;
}

function describeFix(
  holder: string | undefined,
  running: boolean,
  redriven: string | undefined,
  holderIs: 'without tenant' | 'caller' | undefined,
): string {
  if (holderIs === 'caller') return `, which is the job that makes this call. ${CONTINUE_INSTEAD}`;
  if (redriven !== undefined) {
    const call = holderIs ? 'The holder has no tenant, so call forAllTenants().cancel' : 'Call cancel';
    const stop = holder === undefined ? 'Cancel the job that holds the key' : `${call}('${holder}')`;
    return (
      `, so job ${redriven} stays in the dead letter. ${stop} or wait until that job has ended, ` +
      'and then redrive again.'
    );
  }
  return running
    ? '. That job cannot be replaced, because it is running or has steps to undo. ' +
        "To cancel it anyway, and start your job when it has stopped, set onConflict to 'interrupt'."
    : ". To get that job instead of this error, set onConflict to 'return'. " +
        "To cancel that job and enqueue yours, set onConflict to 'replace'.";
}

function describeOtherName(holderName: string): string {
  return (
    `, which has another name: ${showValue(holderName, 200)}. onConflict returns or replaces only a job of the same name. ` +
    'If the two jobs may be live together, start each key with a prefix for its job. Otherwise cancel that job, ' +
    'or let it finish, and enqueue again.'
  );
}

function describeDuplicateItems([first, second]: readonly [number, number]): string {
  return (
    `used by both items[${first}] and items[${second}] of the same call. Remove one of the two items, ` +
    `or set onConflict of items[${second}] to 'return' to get the job of items[${first}] for both.`
  );
}
