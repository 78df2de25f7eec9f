/**
 * Names the features with which a node registers, and reserves a job for the nodes that have a feature. See "Rolling deploys"
 * in docs/architecture.md.
 */
import { RATE_COST } from './costs.js';
import { FEATURE_LIMIT } from './job-rules.js';
import type { JobPermits, Permit } from './permits.js';

/**
 * Every node registers with these features. Stored jobs can be reserved for them, and a process of 0.4.0 activates them, after
 * which a node without them could not register. So the names must never change.
 */
export const FEATURES = ['context', 'debounce', 'expiry', 'schedule-dates', 'tenant', 'archive'] as const;

/**
 * Only a node with the module option `encryption` registers with this feature. Jobs are never reserved for it, because a
 * node without the option would still read results, signals and the jobs of failure handlers.
 */
export const ENCRYPTION_FEATURE = 'encryption';

/** A node has this feature only if it sets the option `retention.archive`. The feature is never activated. */
export const ARCHIVE_OPTION = 'archive-option';

/**
 * Nodes of 0.4.0 lack this feature, and would run a job again after a crash. Every job with `atMostOnce` is reserved for
 * it, so the reservation also tells a node with an older definition that the job runs at most once.
 */
export const AT_MOST_ONCE = 'at-most-once';

/** Returns the features that a node with these settings registers with. */
export function featuresOf(settings: {
  readonly context?: { readonly tenant?: string | undefined } | undefined;
  readonly encryption?: unknown;
  readonly archives?: boolean | undefined;
}): string[] {
  return [
    ...FEATURES,
    AT_MOST_ONCE,
    RATE_COST,
    ...(settings.archives ? [ARCHIVE_OPTION] : []),
    ...(settings.context ? [CONTEXT_OPTION] : []),
    ...(settings.context?.tenant ? [TENANT_OPTION] : []),
    ...(settings.encryption ? [ENCRYPTION_FEATURE] : []),
    AWAITS_PREDECESSOR,
    SUPERSEDED,
  ];
}

/**
 * A node has this feature only if it sets the module option `context`. The feature is never activated, so a node without
 * the option can always start. Such a node reserves each job with a context that it claims (worker/execution/claim-gate.ts).
 */
export const CONTEXT_OPTION = 'context-option';

/** Works like `CONTEXT_OPTION`, for the module option `context.tenant` and the jobs that have a tenant. */
export const TENANT_OPTION = 'tenant-option';

/**
 * A successor of `onConflict: 'interrupt'` is reserved for this feature until its wait is over, because a node of 0.4.0 would
 * start it at once. No handler is called under a claim with this reservation.
 */
export const AWAITS_PREDECESSOR = 'awaits-predecessor';

/** An interrupted job that stays live for its undo is reserved for this feature, because a node of 0.4.0 cannot read its key. */
export const SUPERSEDED = 'superseded';

/** Adds the permits that reserve a job for the nodes that have all of the features. These permits always come last. */
export function reserveFor(features: readonly string[], limits: JobPermits | undefined): JobPermits {
  const reserved = reservedFor(limits?.turns);
  const permits = features
    .filter((key) => !reserved.includes(key))
    .map((key): Permit => ({ limit: FEATURE_LIMIT, key, rateKey: key }));
  return { ...limits, turns: [...(limits?.turns ?? []), ...permits], order: limits?.order ?? 'none' };
}

/** Returns the features that a job with these permits is reserved for. */
export function reservedFor(permits: readonly Permit[] = []): string[] {
  return permits.flatMap(({ limit, key }) => (limit === FEATURE_LIMIT ? key : []));
}

/** True if the job's handler must never start twice. */
export function isAtMostOnce(
  { permits }: { readonly permits?: readonly Permit[] | undefined },
  { atMostOnce }: { readonly atMostOnce?: boolean | undefined },
): boolean {
  return atMostOnce === true || (permits !== undefined && reservedFor(permits).includes(AT_MOST_ONCE));
}

/** True if a job with these permits has a real limit, and is not only reserved. */
export function hasRealLimit(permits: readonly Permit[] = []): boolean {
  return permits.some(({ limit }) => limit !== FEATURE_LIMIT);
}
