/** `steps`, `batch` and `signal`. */
import { showValue } from '../../errors/wording.js';
import { readAction } from '../../admin/operator/action.js';
import { Operator } from '../../admin/operator/operator.js';
import { countsText } from '../../admin/operator/step-words.js';
import type { Command } from '../command.js';
import { timelineLines } from '../step-text.js';
import { facts } from '../text.js';
import { act, ACTING } from './actions.js';
import { idIn } from './jobs.js';

export const steps: Command = {
  summary: 'Show the steps of a job',
  forms: [['ID', 'its steps, waits, batches and undo, in the order in which they began']],
  flags: ['limit'],
  ownFlags: { limit: { value: 'N', help: 'the last so many, 1 to 1000 (default: 200)' } },
  maxWords: 1,
  async run(call) {
    const id = idIn(call, 'job');
    const { limit } = call.flags;
    const timeline = await (await call.session.app()).get(Operator).steps(id, limit);
    return { json: timeline, lines: timeline.steps.length > 0 ? timelineLines(timeline) : ['No steps.'] };
  },
};

export const batch: Command = {
  summary: 'Show how far a batch is',
  forms: [['ID', 'its status and counts; "jobs --batch ID" lists its jobs']],
  maxWords: 1,
  async run(call) {
    const id = idIn(call, 'batch');
    const progress = await (await call.session.app()).get(Operator).batch(id);
    const { name, status, parentId: parent, failed } = progress;
    const list = call.session.suggest('jobs', '--batch', id, ...(failed > 0 ? ['--status', 'failed'] : []));
    return {
      json: progress,
      lines: facts({ name, status, jobs: countsText(progress), parent }),
      hints: [`For its ${failed > 0 ? 'failed ' : ''}jobs: ${list}`],
    };
  },
};

export const signal: Command = {
  summary: 'Send a signal to the jobs that wait for it',
  forms: [['NAME', 'for example shipment.delivered --key 42 --payload \'{"signedBy":"Ann"}\'']],
  flags: ['key', 'id', 'payload'],
  ownFlags: {
    key: { value: 'KEY', help: 'whom it concerns (default: the jobs that wait without a key)' },
    id: { value: 'ID', help: 'signals of one key with the same id count once' },
  },
  maxWords: 1,
  async run(call) {
    const {
      exactWords: [name],
      flags,
      session,
      misused,
    } = call;
    if (!name) misused('Name a signal.');
    const [key, id, payload] = [flags.text('key'), flags.text('id'), flags.text('payload')];
    const action = readAction({ kind: 'signal', signal: name, key, id, payload });
    const hints = [name, key].flatMap((text) =>
      text?.endsWith('\r')
        ? `${showValue(text)} was sent with the carriage return at its end. Does your script have Windows line ends?`
        : [],
    );
    return { ...(await act(call, await session.app(ACTING), action)), hints };
  },
};
