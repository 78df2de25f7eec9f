/**
 * Names the features that nodes of an older release would handle wrongly, and reserves a job for the nodes that know
 * its features. The client reserves jobs while an older node may still run. See "Rolling deploys" in
 * docs/architecture.md.
 */
import { FEATURE_LIMIT } from './job-rules.js';
import type { JobPermits, Permit } from './permits.js';

/** Every node of this release registers with these features. The names are stored, so they must never change. */
export const FEATURES = ['context', 'debounce', 'expiry', 'schedule-dates', 'tenant'] as const;

/**
 * Only a node with the module option `encryption` registers with this feature. Jobs are never reserved for it, because an
 * older node would still read results, signals and the jobs of failure handlers.
 */
export const ENCRYPTION_FEATURE = 'encryption';

/** Every node of this release registers with this feature. Its retention deletes no job that is not archived yet. */
export const ARCHIVE_FEATURE = 'archive';

/** A node has this feature only if it sets the option `retention.archive`. The feature is never activated. */
export const ARCHIVE_OPTION = 'archive-option';

/** Returns the features that a node with these settings registers with. */
export function featuresOf(settings: {
  readonly context?: { readonly tenant?: string | undefined } | undefined;
  readonly encryption?: unknown;
  readonly archives?: boolean | undefined;
}): string[] {
  return [
    ...FEATURES,
    ARCHIVE_FEATURE,
    ...(settings.archives ? [ARCHIVE_OPTION] : []),
    ...(settings.context ? [CONTEXT_OPTION] : []),
    ...(settings.context?.tenant ? [TENANT_OPTION] : []),
    ...(settings.encryption ? [ENCRYPTION_FEATURE] : []),
  ];
}

export type Feature = (typeof FEATURES)[number];

/**
 * A node has this feature only if it sets the module option `context`. The feature is never activated, so a node without
 * the option can always start. Such a node reserves each job with a context that it claims (worker/execution/claim-gate.ts).
 */
export const CONTEXT_OPTION = 'context-option';

/** Works like `CONTEXT_OPTION`, for the module option `context.tenant` and the jobs that have a tenant. */
export const TENANT_OPTION = 'tenant-option';

/** Lets the client check whether the cluster can still have nodes that do not know a feature. */
export interface FeatureGate {
  /**
   * True if every node knows the feature, and nodes that do not know it can no longer register. Once true, the answer
   * never changes. The call does not wait for the database. A false answer starts the activation in the background,
   * and notifies the nodes that reserved jobs are coming.
   */
  isActive(feature: Feature): boolean;
}

/** Adds the permits that reserve a job for the nodes that know all of the features. These permits always come last. */
export function reserveFor(features: readonly string[], limits: JobPermits | undefined): JobPermits {
  const permits = features.map((key): Permit => ({ limit: FEATURE_LIMIT, key, rateKey: key }));
  return { ...limits, turns: [...(limits?.turns ?? []), ...permits], order: limits?.order ?? 'none' };
}

/** Returns the features that a job with these permits is reserved for. */
export function reservedFor(permits: readonly Permit[] = []): string[] {
  return permits.flatMap(({ limit, key }) => (limit === FEATURE_LIMIT ? key : []));
}

/** True if a job with these permits has a real limit, and is not only reserved. */
export function hasRealLimit(permits: readonly Permit[] = []): boolean {
  return permits.some(({ limit }) => limit !== FEATURE_LIMIT);
}
