/**
 * Declares the attributes of a job: the values that are set at enqueue and stored with the job. `NewJob`, `ClaimedJob`,
 * `JobView` and the options of `enqueue` all extend these types. So when you add an attribute here, the compiler shows
 * which other code must handle it. See docs/architecture.md.
 */
import type { ResolvedBackoff } from './backoff.js';

/**
 * The attributes that have the same name and value in the options of `enqueue`, in every store and in `find`. Add new
 * attributes here. An attribute must be JSON, and must be optional so that custom stores still compile.
 */
export interface PlainAttributes {
  /**
   * How many times this job is retried after a failure.
   *
   * @defaultValue the definition's `maxRetries` at the time of the failure
   */
  maxRetries?: number | undefined;
}

/** All attributes of a job, as a store returns them for a claimed job. */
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

/**
 * The attributes that `get` and `find` return. The other attributes are only needed to run the job, and are not kept in
 * the history.
 */
export type ShownAttributes = Omit<JobAttributes, 'backoff' | 'timeoutMs' | 'idempotencyKey'>;

/** The attributes that a handler reads from `ctx`. */
export type ContextAttribute = Exclude<
  keyof JobAttributes,
  'maxRetries' | 'backoff' | 'timeoutMs' | 'parentId'
>;

export const PLAIN_ATTRIBUTES = Object.keys({
  maxRetries: true,
} satisfies Record<keyof PlainAttributes, true>) as readonly (keyof PlainAttributes)[];
