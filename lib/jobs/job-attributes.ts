/**
 * Declares the attributes of a job: the values that it gets at its enqueue and keeps. The options of `enqueue`, `NewJob`, `ClaimedJob`
 * and `JobView` extend these types, and the compiler names every other place that a new attribute needs. See docs/architecture.md.
 */
import type { ResolvedBackoff } from './backoff.js';

/**
 * The attributes that have the same name and value in the options of `enqueue`, in every store and in `find`. A new attribute belongs
 * here. It must be optional, because apps implement the ports, and its value must be JSON.
 */
export interface PlainAttributes {
  /** Failures that are followed by another execution, for this job. @defaultValue the definition's, at the time of the failure */
  maxRetries?: number | undefined;
}

/** All attributes, as a store returns them with a claim. */
export interface JobAttributes extends Readonly<PlainAttributes> {
  readonly maxRetries: number | undefined;
  readonly backoff: ResolvedBackoff | undefined;
  readonly timeoutMs: number | undefined;
  readonly businessKey: string | undefined;
  readonly idempotencyKey?: string | undefined;
  readonly tags: readonly string[];
  readonly metadata: unknown;
  readonly parentId: string | undefined;
}

/** The attributes that `get` and `find` show. The others are only needed to run the job, and history does not keep them. */
export type ShownAttributes = Omit<JobAttributes, 'backoff' | 'timeoutMs' | 'idempotencyKey'>;

/** The attributes that a handler reads from `ctx`. */
export type ContextAttribute = Exclude<
  keyof JobAttributes,
  'maxRetries' | 'backoff' | 'timeoutMs' | 'parentId'
>;

export const PLAIN_ATTRIBUTES = Object.keys({
  maxRetries: true,
} satisfies Record<keyof PlainAttributes, true>) as readonly (keyof PlainAttributes)[];
