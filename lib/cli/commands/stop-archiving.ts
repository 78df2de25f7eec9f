/**
 * The command `stop-archiving`, which execute.ts registers. Retention then deletes jobs that are not archived, so the
 * command must only show a preview unless `--yes` is given.
 */
import { Operator } from '../../admin/operator/operator.js';
import { nodesNamed } from '../../store/findings/words.js';
import type { Command } from '../command.js';
import { Failure } from '../failure.js';
import { ACTION_APP_OPTIONS } from './actions.js';

export const stopArchiving: Command = {
  async run({ flags, session }) {
    const operator = (await session.app(ACTION_APP_OPTIONS)).get(Operator);
    const { isOn, nodes } = await operator.archiving();
    if (nodes.length > 0)
      throw new Failure(
        'refused',
        `The option retention.archive is still set on ${nodesNamed(nodes)}, which would turn archiving on again.`,
        'Deploy your app without that option, and then run this command again.',
      );
    if (!isOn) return { json: { changed: false }, lines: ['Archiving is already off.'] };
    if (!flags.has('yes'))
      return {
        json: { changed: false, preview: true },
        lines: [
          'Retention would delete all expired jobs within an hour, including those that are not archived.',
          'This is a preview, and nothing was changed. Add --yes to turn archiving off.',
        ],
        exit: 'unconfirmed',
      };
    const sentence = await operator.stopArchiving({ actor: await session.actor(), via: 'cli' });
    return { json: { changed: true }, lines: [sentence] };
  },
};
