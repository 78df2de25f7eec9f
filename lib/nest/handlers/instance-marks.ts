/**
 * Selects the decorators of a method that belong to one instance. `JobExplorer` calls this for each decorated method.
 * A handler or schedule that no instance would run must fail the boot.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { DEFAULT_INSTANCE, type InstanceRoute } from '../../jobs/rules/instance-route.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import type { MarkedMethod } from './job-metadata.accessor.js';

/**
 * Returns the method without the decorators of other instances. `@Cron` is always kept, because only the instance with
 * the option `adoptCron` finds it.
 *
 * @param owner - The class and the method, such as `InvoiceJobs.send`.
 */
export function marksOfInstance(route: InstanceRoute, owner: string, marked: MarkedMethod): MarkedMethod {
  const { mark, recurring } = marked;
  const job = mark?.failureOf ?? mark?.definition;
  if (job) route.requireKnown(`The job ${JSON.stringify(job.name)} of ${owner}`, job.instance);
  const declarations = recurring?.declarations.filter(({ instance }) =>
    route.owns(targetOfSchedule(route, `The @Recurring schedule of ${owner}`, instance, job)),
  );
  return {
    ...marked,
    mark: job && route.owns(job.instance) ? mark : undefined,
    recurring: recurring && declarations?.length ? { ...recurring, declarations } : undefined,
  };
}

/** @param named - The option `instance` of `@Recurring`. */
function targetOfSchedule(
  route: InstanceRoute,
  subject: string,
  named: string | undefined,
  job: JobDefinition | undefined,
): string | undefined {
  const target = named ?? job?.instance;
  route.requireKnown(subject, target);
  if (!job) return target;
  const ofJob = job.instance ?? DEFAULT_INSTANCE;
  if (named === undefined && route.isGroup(ofJob)) {
    throw ratchetError(
      'WRONG_INSTANCE',
      `${subject} must name its instance, because its job belongs to the group "${ofJob}". Set the option instance ` +
        'of @Recurring to one instance of that group, or to the group to run each occurrence once in every instance.',
    );
  }
  const allowed = route.membersOf(ofJob);
  if (route.membersOf(target).every((member) => allowed.includes(member))) return target;
  throw ratchetError(
    'WRONG_INSTANCE',
    `${subject} belongs to "${target ?? DEFAULT_INSTANCE}", but its job ${JSON.stringify(job.name)} belongs to ` +
      `"${ofJob}". Correct the option instance of @Recurring, or remove that option.`,
  );
}
