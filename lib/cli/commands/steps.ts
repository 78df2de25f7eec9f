/**
 * The commands for jobs with steps, which execute.ts registers. `steps` shows the steps of a job, `batch` shows the
 * progress of a batch, `fork` runs a job again from a step, and `signal` sends a signal to waiting jobs.
 */
import { type ActionOutcome, readAction } from '../../admin/operator/action.js';
import { Operator } from '../../admin/operator/operator.js';
import { countsText } from '../../admin/operator/step-words.js';
import { DEFAULTS } from '../../settings/defaults.js';
import type { Command } from '../command.js';
import { lookupOf } from '../lookups.js';
import { refusePadded } from '../padded-values.js';
import { readPayloadText } from '../payload.js';
import { timelineLines } from '../step-text.js';
import { facts } from '../text.js';
import { act, ACTION_APP_OPTIONS } from './actions.js';
import { readIdArgument } from './jobs.js';

export const steps: Command = {
  lookup: (call) => lookupOf('job', readIdArgument(call, 'job')),
  async run(call) {
    const id = readIdArgument(call, 'job');
    const { limit } = call.flags;
    const timeline = await (await call.session.app()).get(Operator).steps(id, limit);
    return {
      json: timeline,
      lines: timeline.steps.length > 0 ? timelineLines(timeline) : ['No steps found.'],
    };
  },
};

export const batch: Command = {
  lookup: (call) => lookupOf('batch', readIdArgument(call, 'batch')),
  async run(call) {
    const id = readIdArgument(call, 'batch');
    const progress = await (await call.session.app()).get(Operator).batch(id);
    const { name, status, parentId: parent, failed } = progress;
    const list = call.session.suggest('jobs', '--batch', id, ...(failed > 0 ? ['--status', 'failed'] : []));
    return {
      json: progress,
      lines: facts({ name, status, jobs: countsText(progress), parent }),
      hints: [`To list the ${failed > 0 ? 'failed ' : ''}jobs of this batch, run: ${list}`],
    };
  },
};

export const fork: Command = {
  lookup: (call) => lookupOf('job', readIdArgument(call, 'job')),
  async run(call) {
    const { flags, session, throwUsageError: misused } = call;
    const id = readIdArgument(call, 'job');
    const from =
      flags.text('from') ??
      misused(
        `Specify the first step to run again with --from. To list the steps, run: ${session.suggest('steps', id)}`,
      );
    const action = readAction({ kind: 'fork', id, from });
    const result = await act(call, await session.app(ACTION_APP_OPTIONS), action);
    const { jobId = '' } = result.json as ActionOutcome;
    return { ...result, hints: [`To see the job, run: ${session.suggest('explain', jobId)}`] };
  },
};

export const signal: Command = {
  needsOneMember: 'The signal belongs on the member that has the job, which "jobs" shows.',
  async run(call) {
    const {
      exactWords: [name = ''],
      flags,
      session,
    } = call;
    const [key, id] = [flags.text('key'), flags.text('id')];
    const payload = await readPayloadText(
      call,
      DEFAULTS.limits.payloadBytes,
      'Send this signal from your app.',
    );
    const action = readAction({
      kind: 'signal',
      signal: name,
      key,
      id,
      payload,
      tenant: flags.text('tenant'),
    });
    const app = await session.app(ACTION_APP_OPTIONS);
    await refusePadded(call, [name, key, flags.text('tenant')], () => app.get(Operator).isAwaited(action));
    return { ...(await act(call, app, action)), isEmpty: false };
  },
};
