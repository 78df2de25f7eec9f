/** Applies the patch of `RecurringScheduler.update` to a schedule, for `ScheduleControl`. This file does no I/O. */
import type { JobTemplate, ScheduleSpec } from '../../jobs/definition/recurrence.js';
import { resolveDates } from '../../schedules/schedule-dates.js';
import {
  refuseLongJitter,
  scheduleRefusal,
  refuseRetries,
  templateOf,
  withOptions,
} from '../../schedules/schedule-options.js';
import { parseRule } from '../../schedules/time/recurrence-rule.js';
import type { ReadPatch } from './schedule-arguments.js';

/**
 * Returns the schedule with a patch applied. This function has no side effects.
 *
 * @param payload - The new payload as JSON, or `undefined` to keep the current payload.
 * @param version - The version of the definition that the new payload is for.
 * @throws `RECURRING_BAD_EXPRESSION`, `RECURRING_BAD_TIME_ZONE`, `INVALID_RECURRING_OPTION`
 */
export function patchedSpec(
  spec: ScheduleSpec,
  patch: ReadPatch,
  payload: string | undefined,
  version: number,
): ScheduleSpec {
  const { source, options, businessKey, clears } = patch;
  const isTimed = source !== undefined || options.timeZone !== undefined;
  const parsed =
    isTimed || options.jitterMs !== undefined
      ? parseRule(source ?? spec.expression, options.timeZone ?? spec.timeZone, {
          hashSeed: spec.id,
          owner: patch.label,
          // A form may send the stored expression back together with another change.
          isStored: source === undefined || source === spec.expression,
          isZoneStored: options.timeZone === undefined || options.timeZone === spec.timeZone,
        })
      : undefined;
  if (parsed) refuseLongJitter(patch.label, options.jitterMs ?? spec.jitterMs, parsed);
  if (patch.job) refuseRetries(patch.label, patch.job, options);
  const rule = (isTimed && parsed) || spec;
  const changed = withOptions(
    { ...spec, template: withJob(spec.template, patch, payload, version) },
    options,
  );
  const { template } = changed;
  return {
    ...changed,
    expression: rule.expression,
    timeZone: rule.timeZone,
    ...resolveDates(patch.dates, rule.timeZone, scheduleRefusal(patch.label), spec),
    businessKey: businessKey === undefined ? spec.businessKey : (businessKey ?? undefined),
    template: {
      ...template,
      backoff: clears.backoff ? undefined : template.backoff,
      timeoutMs: clears.timeout ? undefined : template.timeoutMs,
    },
  };
}

/**
 * Applies a new payload or job definition to the schedule's job template. A caller may pass the current definition
 * again just to get a typed payload, so the other job settings are replaced only if the job name changes.
 */
function withJob(
  template: JobTemplate,
  { job }: ReadPatch,
  payload: string | undefined,
  version: number,
): JobTemplate {
  if (payload === undefined) return template;
  if (!job || job.name === template.name)
    return { ...template, payload, version, ...(job?.encrypted === false && { isPlain: true }) };
  return { ...templateOf(job, payload), tags: template.tags };
}
