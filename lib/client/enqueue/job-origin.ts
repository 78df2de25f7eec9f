/**
 * Works out what a new job takes over from its caller and its parent: the context, the tenant and the inherited tags.
 * `JobMaker` calls this file before the first `await` of an enqueue. A job's context never names another tenant than the job's.
 */
import { types } from 'node:util';
import { ratchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import { jobStorage } from '../../jobs/current-job.js';
import { FAILURE_SUFFIX } from '../../jobs/definition/define-job.js';
import type { StepsAwareContext } from '../../jobs/handler-registry.js';
import type { JobExtras } from '../../jobs/values/job-extras.js';
import { type JobContextOptions, lastCapture } from '../../jobs/definition/job-hooks.js';
import { jsonText } from '../../jobs/values/json-writer.js';
import { encodeOptionValue } from '../../jobs/values/payload-codec.js';
import {
  areOtherTenants,
  contextAs,
  requireTenant,
  tenantField,
  type TenantId,
  tenantText,
} from '../../jobs/rules/tenants.js';
import { parsed } from '../../store/rules/claims.js';
import { NOTES } from '../../store/steps/step-store.js';
import { isPlainObject } from '../../support/input/reader.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';

export interface OriginOptions {
  /** Logs the warnings about `context`. */
  readonly logger?: EngineLogger;
  /** The module option `context`. */
  readonly context?: Omit<JobContextOptions, 'run'> | undefined;
  /** The tenant of `forTenant`, which takes precedence over the caller's tenant. */
  readonly asTenant?: TenantId | undefined;
  /** True for `forAllTenants`, which ignores the caller's tenant. */
  readonly isForAllTenants?: boolean | undefined;
}

export interface JobOrigin {
  /** The captured context, as JSON text. */
  readonly context: string | undefined;
  readonly tenant?: string | undefined;
  readonly cleanupDepth?: number | undefined;
  readonly inheritedTags?: readonly string[] | undefined;
}

/** The JSON of a captured context that holds nothing, such as `{ tenant: undefined }` outside a request. */
const EMPTY_CONTEXTS: readonly (string | undefined)[] = [undefined, 'null', '{}'];

export class JobOrigins {
  #isFieldChecked = false;

  constructor(private readonly options: OriginOptions) {}

  /**
   * Captures the caller's context. Returns undefined if the job takes over nothing.
   *
   * @param parent - For a child job, the extras of its parent.
   * @throws `INVALID_ENQUEUE_OPTION` if `capture` throws, or returns a value that cannot be stored. `INVALID_TENANT`.
   */
  of(jobName: string, parent?: JobExtras): JobOrigin | undefined {
    const context = parent?.isInChunk ? undefined : this.#capture(jobName);
    const { asTenant, isForAllTenants, context: hooks } = this.options;
    // A job without a tenant must not keep a tenant's context, because the job would run as that tenant.
    const isDropped = isForAllTenants && tenantField(parsed(context), hooks?.tenant) !== undefined;
    return this.inherit(isDropped ? undefined : this.#withTenant(context, asTenant), parent);
  }

  /**
   * Returns the tenant for which the caller acts, or undefined outside a tenant's context. Unlike `of`, this method does not
   * encode the context, so it also suits calls that store nothing.
   *
   * @throws `INVALID_TENANT` if the tenant's field has an invalid value, or if `capture` throws.
   */
  callerTenant(): string | undefined {
    const { context, asTenant, isForAllTenants } = this.options;
    if (context?.tenant === undefined || isForAllTenants) return undefined;
    const value = asTenant ?? tenantField(captureForTenant(context), context.tenant);
    return value === undefined
      ? undefined
      : requireTenant(`The field ${context.tenant} of context.capture()`, value);
  }

  /** Adds what a child inherits. The parent's context and tenant each apply only if the caller has none. */
  inherit(captured: JobOrigin | undefined, parent: JobExtras | undefined): JobOrigin | undefined {
    if (!parent || areOtherTenants(captured?.tenant, parent.tenant)) return captured;
    const { tenant, inheritedTags } = parent;
    const cleanupDepth = captured?.cleanupDepth ?? (parent.cleanupDepth && parent.cleanupDepth + 1);
    const context =
      captured?.context ?? (parent.context === undefined ? undefined : jsonText(parent.context));
    if (captured?.tenant !== undefined || tenant === undefined)
      return { ...captured, context, inheritedTags, cleanupDepth };
    const spelling = tenantField(parent.context, this.options.context?.tenant) as TenantId | undefined;
    return { context, cleanupDepth, ...this.#withTenant(context, spelling ?? tenant), tenant, inheritedTags };
  }

  #withTenant(context: string | undefined, forced: TenantId | undefined): JobOrigin | undefined {
    const field = this.options.context?.tenant;
    const value = forced ?? (field === undefined ? undefined : tenantField(parsed(context), field));
    if (field === undefined || value === undefined) return context === undefined ? undefined : { context };
    return {
      context: forced === undefined ? context : jsonText(contextAs(forced, parsed(context), field)),
      tenant: requireTenant(`The field ${field} of context.capture()`, value),
      cleanupDepth: cleanupDepthOfCall(),
    };
  }

  #capture(jobName: string): string | undefined {
    const { context, asTenant, logger } = this.options;
    if (!context) return undefined;
    const option = 'context.capture()';
    const capture = (): unknown => context.capture();
    let value: unknown;
    lastCapture.missingClsKey = undefined;
    try {
      value = capture();
    } catch (cause) {
      const problem =
        `cannot be stored, because the function threw: ${describeError(cause).message}. ` +
        'Outside a request, the function must return undefined.';
      throw ratchetError('INVALID_ENQUEUE_OPTION', jobName, option, capture, problem, { cause });
    }
    if (types.isPromise(value)) {
      value.catch(() => undefined);
      throw ratchetError(
        'INVALID_ENQUEUE_OPTION',
        jobName,
        option,
        value,
        'JSON. The function must not be async.',
      );
    }
    const key = lastCapture.missingClsKey as string | undefined;
    if (key !== undefined && asTenant === undefined) logger?.warn('CLS_TENANT_MISSING', { key });
    // JSON has no ObjectId and no bigint, so such a tenant is saved as its string.
    const id = context.tenant && tenantField(value, context.tenant);
    if (context.tenant && (typeof id === 'object' || typeof id === 'bigint'))
      value = { ...(value as object), [context.tenant]: tenantText(id) ?? id };
    const text = encodeOptionValue(jobName, value, option);
    if (EMPTY_CONTEXTS.includes(text)) return undefined;
    if (context.tenant !== undefined) this.#checkField(jobName, value, context.tenant);
    return text;
  }

  /** With a wrong field name, no job would have a tenant, and nothing else would show that. */
  #checkField(jobName: string, value: unknown, field: string): void {
    if (!isPlainObject(value)) {
      const allowed = `an object such as { ${field}: 7 }, because the module option context.tenant names that field`;
      throw ratchetError('INVALID_ENQUEUE_OPTION', jobName, 'context.capture()', value, allowed);
    }
    if (this.#isFieldChecked || this.options.asTenant !== undefined) return;
    this.#isFieldChecked = true;
    if (!(field in value))
      this.options.logger?.warn('TENANT_FIELD_MISSING', {
        jobName,
        field,
        fields: Object.keys(value).join(', '),
      });
  }
}

/** A caller whose tenant is unknown must not count as a caller without a tenant, who sees all jobs. */
function captureForTenant(context: Pick<JobContextOptions, 'capture'>): unknown {
  try {
    return context.capture();
  } catch (cause) {
    throw ratchetError(
      'INVALID_TENANT',
      `The caller's tenant is unknown, because context.capture() threw: ${describeError(cause).message}. ` +
        'Outside a request, the function must return undefined.',
    );
  }
}

function cleanupDepthOfCall(): number | undefined {
  const { job, step } = jobStorage.getStore() ?? {};
  if ((step as { readonly name?: string } | undefined)?.name?.startsWith(`${NOTES.undo} `)) return 1;
  const own = (job as Partial<StepsAwareContext> | undefined)?.cleanupDepth?.();
  if (own !== undefined) return own + 1;
  return job?.name.endsWith(FAILURE_SUFFIX) ? 1 : undefined;
}
