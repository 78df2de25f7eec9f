/** The command `remove-tenant`, which execute.ts registers. The command must only show a preview unless `--yes` is given. */
import { Operator } from '../../admin/operator/operator.js';
import { JobScheduler } from '../../client/job-scheduler.js';
import { counted, showValue } from '../../errors/wording.js';
import type { Command } from '../command.js';
import { ACTION_APP_OPTIONS } from './actions.js';

export const removeTenant: Command = {
  hasExactWord: true,
  async run({ exactWords: [tenant = ''], flags, session, progress }) {
    const app = await session.app(ACTION_APP_OPTIONS);
    progress.watch(app);
    const field = flags.text('tenantField');
    const scope =
      field === undefined
        ? 'Jobs and schedules from before the option context.tenant are not checked. Add --tenant-field NAME for those.'
        : `The removal also covers older jobs and schedules whose context has this id in ${showValue(field)}.`;
    if (!flags.has('yes')) {
      const jobs = await app.get(JobScheduler).count({ tenant });
      const lines = [
        `Would remove the tenant ${showValue(tenant)} with ${counted(jobs, 'job')}, and its other data.`,
        scope,
        'This is a preview, and nothing was changed. Add --yes to remove the tenant.',
      ];
      // The preview counts only jobs, and the tenant may have other data.
      return { json: { jobs, preview: true }, counts: { jobs }, isEmpty: false, lines, exit: 'unconfirmed' };
    }
    const by = { actor: await session.actor(), via: 'cli' } as const;
    const json = await app.get(Operator).removeTenant(tenant, by, field);
    const hints = [
      ...json.leftIds.map((id) => `Job ${id} is left.`),
      ...json.failedUndos.map((id) => `Job ${id} has failed to undo or clean up. Redrive or discard it.`),
      ...json.globalLimits.map((name) => `The global limit ${showValue(name)} keeps a key with this id.`),
      ...(json.uncheckedLimits ?? []).map(
        (name) =>
          `The global limit ${showValue(name)} may keep keys of this tenant, because Ratchet cannot tell whose keys they are.`,
      ),
    ];
    const counts = { schedules: json.schedules, jobs: json.jobs, records: json.records, left: json.left };
    return { json, counts, lines: [json.sentence, scope], hints, exit: json.left > 0 ? 'refused' : 'done' };
  },
};
