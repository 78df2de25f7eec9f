/**
 * The command `rotate-key`, which execute.ts registers. The output must say that the old key can go only if no data key
 * still needs it.
 */
import { Operator } from '../../admin/operator/operator.js';
import type { Command } from '../command.js';
import { ACTION_APP_OPTIONS } from './actions.js';

export const rotateKey: Command = {
  async run({ flags, session }) {
    const app = await session.app({ ...ACTION_APP_OPTIONS, needsKeys: true });
    const by = { actor: await session.actor(), via: 'cli' } as const;
    const rotation = await app.get(Operator).rotateKey({ skipUnreadable: flags.has('skipUnreadable') }, by);
    const isComplete = rotation.skipped.length === 0;
    const removal = session.isOneOfSeveral
      ? 'This instance no longer needs your older keys. Remove a key only after you have rotated every instance that uses it. '
      : 'This database no longer needs your older keys, so you can remove them from your configuration. ';
    const advice = isComplete
      ? removal + 'Backups from before this rotation still need them.'
      : 'Do not delete an older key that you still have. Values that were encrypted with a skipped data key ' +
        'stay unreadable until you restore the key that wraps it.';
    return { json: { ...rotation, canRemoveOlderKeys: isComplete }, lines: [rotation.sentence, advice] };
  },
};
