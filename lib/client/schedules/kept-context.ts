/**
 * Cuts a context down to the fields that a schedule keeps, for `ScheduleControl`. A schedule outlives the request that
 * has saved it, so its jobs must not carry that request's id or user for ever.
 */
import { ratchetError } from '../../errors/catalogue.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import type { JobContextOptions } from '../../jobs/definition/job-hooks.js';
import { derivedTags } from '../../jobs/definition/job-tags.js';
import { jsonText } from '../../jobs/values/json-writer.js';
import { decodeTemplate } from '../../jobs/values/stored-payload.js';
import { permitsOf } from '../../jobs/rules/permits.js';
import { tenantField, tenantText } from '../../jobs/rules/tenants.js';
import { isPlainObject } from '../../support/input/reader.js';

/** @throws `INVALID_RECURRING_OPTION` if the keys or tags of the job depend on a field that is not kept. */
export async function keptContext(
  label: string,
  definition: JobDefinition | undefined,
  payloadJson: string,
  context: unknown,
  { tenant, keepInSchedules }: Pick<JobContextOptions, 'tenant' | 'keepInSchedules'> = {},
): Promise<unknown> {
  if ((tenant ?? keepInSchedules) === undefined || !isPlainObject(context)) return context;
  const isKept = (field: string) => field === tenant || keepInSchedules?.includes(field);
  const entries = Object.entries(context).filter(([field]) => isKept(field));
  const kept = entries.length > 0 ? Object.fromEntries(entries) : undefined;
  if (!definition || !(definition.limits ?? definition.tags)) return kept;

  const { name, tags } = definition;
  const payload = await decodeTemplate(definition, payloadJson);
  const owner = tenantText(tenantField(context, tenant));
  const derive = (saved: unknown): string =>
    jsonText([
      permitsOf(definition, payload, undefined, { tenant: owner, context: saved })?.turns ?? [],
      derivedTags(name, tags, payload, { tenant: owner, context: saved }),
    ]);
  // The fields that were read go into the message. They also show that a different result is not just a random key.
  const needed = new Set<string>();
  const get = (_: object, field: string): unknown => {
    if (Object.hasOwn(context, field) && !isKept(field)) needed.add(field);
    return context[field];
  };
  const expected = derive(new Proxy(context, { get }));
  try {
    if (derive(kept) === expected || needed.size === 0) return kept;
  } catch (error) {
    if (needed.size === 0) throw error;
  }
  const problem =
    'has a key or tag function that needs fields of the context which a schedule does not keep. ' +
    `Add ${jsonText([...needed])} to the module option context.keepInSchedules.`;
  throw ratchetError('INVALID_RECURRING_OPTION', label, 'job', name, problem);
}
