/**
 * Adds to a new job what its definition derives from the payload, and what the job carries from its caller: permits,
 * tags, debouncing, expiry, pins and context. `JobMaker` calls this file only for jobs that need any of that.
 *
 * The work is synchronous, so that a job can join a transaction in the tick of its call.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { showValue } from '../../errors/wording.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { type JobExtras, type SavedOrigin, withExtras } from '../../jobs/values/job-extras.js';
import { type AllTags, combineTags, contextTags, derivedTags } from '../../jobs/definition/job-tags.js';
import { jsonText } from '../../jobs/values/json-writer.js';
import type { Validated } from '../../jobs/values/payload-schema.js';
import { decodeTemplate } from '../../jobs/values/stored-payload.js';
import {
  mayHaveOwnKey,
  needsPayloadForPermits,
  takesLimitKey,
  permitsOf,
  statedPermits,
} from '../../jobs/rules/permits.js';
import { AT_MOST_ONCE, reserveFor } from '../../jobs/rules/features.js';
import { type NewJob, scopedKeysOf } from '../../store/jobs/new-job.js';
import { parsed } from '../../store/rules/claims.js';
import type { JobOrigin, OriginOptions } from './job-origin.js';

/** A job as the options of its call describe it. */
export type DraftJob = NewJob & { readonly expiresInMs?: number; readonly orderKey?: string };

export interface CheckedPayload {
  readonly validated: Validated | undefined;
  /** The JSON text of the job's `Pins`. */
  readonly pins: string | undefined;
}

export class JobCompleter {
  constructor(private readonly options: OriginOptions) {}

  /**
   * Returns the job as the store needs it.
   *
   * @param isKnown - False if this process does not have the job's real definition. The node that claims the job then
   * computes its permits.
   */
  complete(
    definition: JobDefinition,
    draft: DraftJob,
    origin: JobOrigin | undefined,
    isKnown: boolean,
    { validated, pins }: CheckedPayload,
  ): NewJob {
    const { name, limitKey } = draft;
    if (definition.perTenant && origin?.tenant === undefined)
      throw ratchetError('TENANT_REQUIRED', `The job ${showValue(name)}`);
    for (const limit of definition.limits ?? []) {
      if (!limit.perTenant) continue;
      if (origin?.tenant === undefined)
        throw ratchetError(
          'TENANT_REQUIRED',
          `The limit ${showValue(limit.name)} of the job ${showValue(name)}`,
        );
      if (limitKey === undefined || limit.breaker?.scope !== 'all' || !mayHaveOwnKey(definition, limit))
        continue;
      const why =
        "cannot be combined with perTenant and breaker.scope: 'all'. Give the breaker a limit of its own.";
      throw ratchetError('INVALID_ENQUEUE_OPTION', name, 'limitKey', limitKey, why);
    }
    if (isKnown && limitKey !== undefined && !takesLimitKey(definition)) {
      const allowed =
        'cannot be used for this job. The job needs its own concurrency or rateLimit, or a limit with a key function.';
      throw ratchetError('INVALID_ENQUEUE_OPTION', name, 'limitKey', limitKey, allowed);
    }
    // The functions of the definition see the same value as the handler.
    const needsPayload =
      typeof definition.tags === 'function' || needsPayloadForPermits(definition, limitKey);
    const payload = validated ? validated.output : needsPayload ? parsed(draft.payload) : undefined;
    return this.#build(definition, draft, origin, { payload, pins }, isKnown);
  }

  /** Returns the tags for the jobs of a schedule, which do not pass through `complete`. */
  async tagsOf(
    definition: JobDefinition,
    payloadJson: string,
    given: readonly string[],
    origin?: SavedOrigin,
  ): Promise<AllTags> {
    const { name, tags } = definition;
    const payload = typeof tags === 'function' ? await decodeTemplate(definition, payloadJson) : undefined;
    return combineTags(given, derivedTags(name, tags, payload, origin));
  }

  #build(
    definition: JobDefinition,
    draft: DraftJob,
    origin: JobOrigin | undefined,
    { payload, pins }: { readonly payload: unknown; readonly pins: string | undefined },
    isKnown: boolean,
  ): NewJob {
    const { debounce } = definition;
    const { expiresInMs, orderKey, ...job } = draft;
    const hooks = this.options.context;
    const tenant = origin?.tenant;
    const context =
      (definition.limits ?? definition.tags ?? hooks?.tags) ? parsed(origin?.context) : undefined;
    const fromContext = contextTags(job.name, hooks?.tags, context);
    const derived = derivedTags(job.name, definition.tags, payload, { tenant, context });
    // A job without its definition must pass on no tags yet, or it would never get the tags of that definition.
    const { tags, inheritedTags } = isKnown
      ? combineTags(job.tags, [...derived, ...fromContext], origin?.inheritedTags)
      : combineTags([...new Set([...fromContext, ...job.tags])], derived, origin?.inheritedTags);
    // The empty list shows that the function has returned no tags. Without it, each filter by tag would load the job.
    const none = typeof definition.tags === 'function' ? [] : undefined;
    const extras = extrasText(origin?.context, {
      tenant,
      cleanupDepth: origin?.cleanupDepth,
      expiresInMs,
      pins,
      inheritedTags: inheritedTags ?? none,
    });

    const permits =
      isKnown || orderKey === undefined
        ? permitsOf(definition, payload, job.limitKey, { tenant, context })
        : statedPermits(job, orderKey);
    const limits = definition.atMostOnce ? reserveFor([AT_MOST_ONCE], permits) : permits;

    const tenantField = debounce && hooks?.tenant;
    const hasTenantKeys = definition.perTenant !== false && !job.isScopeUnknown;
    const added: Partial<NewJob> = {
      tags,
      ...(tenantField && { tenantField }),
      ...(hasTenantKeys && tenant !== undefined && scopedKeysOf(job, tenant)),
      ...(limits && { limits }),
      ...(extras !== undefined && { metadata: withExtras(job.metadata, extras) }),
      ...(debounce && { debounce, delayMs: debounce.periodMs }),
      ...(debounce && definition.perTenant === undefined && { followsTenant: true }),
    };
    return Object.assign(job, added);
  }
}

/**
 * Returns a job's extras as JSON text, or undefined if there are none.
 *
 * @param context - JSON text.
 */
function extrasText(context: string | undefined, others: Omit<JobExtras, 'context'>): string | undefined {
  const fields = [context && `"context":${context}`, jsonText(others).slice(1, -1)].filter(Boolean);
  return fields.length > 0 ? `{${fields.join()}}` : undefined;
}
