/**
 * Adds to a schedule's job template what an enqueued job gets from its caller and its definition: the context, the
 * tenant, the derived tags, and the features that the job needs. The jobs of a schedule do not pass through `enqueue`, so these
 * values are computed when the schedule is written.
 */
import { ratchetError } from '../errors/catalogue.js';
import { showValue } from '../errors/wording.js';
import { type Feature, type FeatureGate, FEATURES } from '../jobs/features.js';
import type { JobDefinition } from '../jobs/job-definition.js';
import type { JobExtras } from '../jobs/job-extras.js';
import type { AllTags } from '../jobs/job-tags.js';
import { jsonText } from '../jobs/json-writer.js';
import type { JobTemplate, ScheduleSpec } from '../jobs/recurrence.js';
import { needsTenant } from '../jobs/tenants.js';

export interface TemplateAdditions extends AllTags {
  readonly context?: unknown;
  readonly tenant?: string | undefined;
  /** Undefined if this process does not have the job's definition. The template then keeps its features. */
  readonly definition: JobDefinition | undefined;
}

export function withAdditions(template: JobTemplate, additions: TemplateAdditions): JobTemplate {
  const { tags, inheritedTags, context, tenant, definition } = additions;
  const hasExtras = context !== undefined || (tenant ?? inheritedTags) !== undefined;
  const features = new Set(definition ? [] : template.features);
  if (hasExtras || definition?.tags) features.add('context' satisfies Feature);
  if (tenant !== undefined) features.add('tenant' satisfies Feature);
  if (definition?.debounce) features.add('debounce' satisfies Feature);
  if (definition?.expiresInMs !== undefined) features.add('expiry' satisfies Feature);
  return {
    ...template,
    tags,
    // The tenant comes first, because MongoDB filters by the start of this text.
    extras: hasExtras ? jsonText({ tenant, context, inheritedTags }) : undefined,
    features: features.size > 0 ? [...features].sort() : undefined,
  };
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

/**
 * Starts the activation of the features that a schedule uses. The store itself keeps older nodes from mishandling the
 * schedule, so nothing depends on the gate's answer.
 */
export function activateFeatures(
  { from, until, template }: ScheduleSpec,
  gate: FeatureGate | undefined,
): void {
  if (from ?? until) gate?.isActive('schedule-dates');
  for (const feature of FEATURES) if (template.features?.includes(feature)) gate?.isActive(feature);
}
