/**
 * Reads the option `transaction`. Every call that takes the option uses this rule, so that `false` and `null` mean the
 * same everywhere. After the rule, the option is a handle, `false` for no transaction, or `undefined` for the call's
 * default.
 */
import type { InputRule } from '../../support/input/reader.js';
import type { Intake } from './intake/intake.js';

/**
 * Sequelize's hooks and Mongoose's `$session()` pass `null` when they have no transaction. Inside a transaction, `null`
 * may also be a variable that was never set, and either guess could separate a row from its job.
 *
 * @param isInTransaction - Returns true if the calling code has an open transaction that Ratchet can find by itself.
 */
export function transactionRule(isInTransaction: () => boolean): InputRule<unknown> {
  return (input) => {
    if (input.value !== null) return input.value;
    if (!isInTransaction()) return false;
    return input.refuse(
      'cannot be null while a transaction is open. To work outside any transaction, pass transaction: false. ' +
        'To join the open transaction, pass that transaction.',
    );
  };
}

/** True if the option is a transaction. */
export function isPassed(transaction: unknown): boolean {
  return transaction !== undefined && transaction !== false;
}

/**
 * Makes a change in the transaction that was passed.
 *
 * @param notify - Gets the result of `change` once the change is committed, and never after a rollback. Must not throw.
 */
export function changeWithin<T>(
  intake: Pick<Intake, 'within'>,
  transaction: unknown,
  change: (inside: unknown) => Promise<T>,
  notify: (result: T) => void,
): Promise<T> {
  let notifyResult: (() => void) | undefined;
  const work = async (inside: unknown): Promise<T> => {
    const result = await change(inside);
    notifyResult = () => notify(result);
    return result;
  };
  return intake.within(transaction, work, () => notifyResult?.(), { followsSavepoints: true });
}
