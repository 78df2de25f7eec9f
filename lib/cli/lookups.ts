/** Says how to check whether an instance has a given id. The commands that take an id pass these checks to instances.ts. */
import { Operator } from '../admin/operator/operator.js';
import { JobScheduler } from '../client/job-scheduler.js';
import { RatchetBuckets } from '../client/control/ratchet-buckets.js';
import { RecurringScheduler } from '../client/schedules/recurring-scheduler.js';
import { describeError } from '../errors/describe-error.js';
import { RatchetMonitor } from '../events/ratchet-monitor.js';
import type { Lookup } from './command.js';
import type { App } from './session.js';
import { findLooseMatch } from './text.js';

type Check = (app: App, id: string) => Promise<boolean>;

const isListed = (id: string, listed: readonly { readonly id: string }[]): boolean =>
  findLooseMatch(
    id,
    listed.map((one) => one.id),
  ) !== undefined;

const CHECKS = {
  job: async (app, id) => (await app.get(JobScheduler).count({ id })) > 0,
  batch: (app, id) =>
    app
      .get(Operator)
      .batch(id)
      .then(
        () => true,
        (error: unknown) => {
          if (describeError(error).code === 'BATCH_NOT_FOUND') return false;
          throw error;
        },
      ),
  bucket: async (app, id) => isListed(id, await app.get(RatchetBuckets).list()),
  node: async (app, id) => isListed(id, await app.get(RatchetMonitor).nodes()),
  async schedule(app, id) {
    const recurring = app.get(RecurringScheduler);
    return ((await recurring.get(id)) ?? (await recurring.get(id.trim()))) !== undefined;
  },
} satisfies Record<string, Check>;

export function lookupOf(thing: keyof typeof CHECKS, id: string): Lookup {
  // Users choose the ids of nodes and schedules, so several instances can have the same id.
  const isUnique = thing !== 'node' && thing !== 'schedule';
  return { thing, id, isUnique, isIn: (app) => CHECKS[thing](app, id) };
}
