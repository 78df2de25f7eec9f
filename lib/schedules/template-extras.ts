/**
 * Adds to a schedule's job template what an enqueued job gets from its caller and its definition: the context, the
 * tenant and the derived tags. The jobs of a schedule do not pass through `enqueue`, so these
 * values are computed when the schedule is written.
 */
import { ratchetError } from '../errors/catalogue.js';
import { showValue } from '../errors/wording.js';
import type { JobDefinition } from '../jobs/definition/job-definition.js';
import type { JobExtras } from '../jobs/values/job-extras.js';
import type { AllTags } from '../jobs/definition/job-tags.js';
import { jsonText } from '../jobs/values/json-writer.js';
import type { JobTemplate } from '../jobs/definition/recurrence.js';
import { needsTenant } from '../jobs/rules/tenants.js';

export interface TemplateAdditions extends AllTags {
  readonly context?: unknown;
  readonly tenant?: string | undefined;
}

export function withAdditions(template: JobTemplate, additions: TemplateAdditions): JobTemplate {
  const { tags, inheritedTags, context, tenant } = additions;
  const hasExtras = context !== undefined || (tenant ?? inheritedTags) !== undefined;
  return {
    ...template,
    tags,
    // The tenant comes first, because MongoDB filters by the start of this text.
    extras: hasExtras ? jsonText({ tenant, context, inheritedTags }) : undefined,
  };
}

/** A payload that was given without its definition may have a newer format than the schedule's version says. */
export function withoutVersion({ tags, extras }: JobTemplate): Pick<JobTemplate, 'tags' | 'extras'> {
  const stored = parseExtras(extras);
  // The tenant must stay first, as in `withAdditions`.
  return { tags, extras: jsonText({ tenant: stored.tenant, ...stored, hasNoVersion: true }) };
}

/** Call this for a schedule without a tenant. Throws `TENANT_REQUIRED` if the job or one of its limits is `perTenant`. */
export function refusePerTenant(label: string, job: JobDefinition): void {
  if (!needsTenant(job)) return;
  throw ratchetError(
    'TENANT_REQUIRED',
    `${label}: ${job.perTenant ? 'The' : 'A limit of the'} job ${showValue(job.name)}`,
    'the schedule has no tenant. Call RecurringScheduler.create() for each tenant, in its context or with the ' +
      'option tenant. Or schedule another job, which enqueues this job with forTenant(id).',
  );
}

/** Parses the extras of a template. */
export function parseExtras(text: string | undefined): JobExtras {
  return (JSON.parse(text ?? 'null') as JobExtras | null) ?? {};
}

/** Returns the tags that were given to the schedule, without those that its job's definition has added. */
export function givenTags({ tags, extras }: JobTemplate): readonly string[] {
  const { inheritedTags = [] } = parseExtras(extras);
  return tags.filter((tag) => !inheritedTags.includes(tag));
}
