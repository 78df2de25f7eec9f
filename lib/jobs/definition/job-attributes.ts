/**
 * Declares the attributes of a job: the values that are set at enqueue and stored with the job. `NewJob`, `ClaimedJob`,
 * `JobView` and the options of `enqueue` all extend these types. So when you add an attribute here, the compiler shows
 * which other code must handle it.
 */
import type { ResolvedBackoff } from './backoff.js';

/**
 * The attributes that have the same name and value in the options of `enqueue`, in every store and in `find`. Add new
 * attributes here. An attribute must be JSON, and must be optional, because stored jobs lack it. It must also be
 * small and not secret, because it does not count towards the size of a job and is never encrypted.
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

/**
 * Says whether the jobs that do not pass through `enqueue` inherit an attribute. `derived` means that a store computes the
 * value by a rule of its own, which a plain attribute cannot have.
 */
interface Inheritance<Value> {
  /** Whether a schedule stores the attribute in its `JobTemplate`, and gives it to each of its jobs. */
  readonly fromSchedule: Value;
  /** Whether the job of an `@OnJobFailure` handler takes the attribute from the job that has failed. */
  readonly fromFailedJob: Value;
}

type Declaration<Name> = Name extends keyof PlainAttributes
  ? Inheritance<boolean> & { readonly isPlain: true }
  : Inheritance<boolean | 'derived'> & { readonly isPlain: false };

/** The stores copy the plain attributes as this table says. The store contract checks every row. */
export const ATTRIBUTES = {
  maxRetries: { isPlain: true, fromSchedule: true, fromFailedJob: false },
  backoff: { isPlain: false, fromSchedule: true, fromFailedJob: false },
  timeoutMs: { isPlain: false, fromSchedule: true, fromFailedJob: false },
  businessKey: { isPlain: false, fromSchedule: 'derived', fromFailedJob: false },
  idempotencyKey: { isPlain: false, fromSchedule: false, fromFailedJob: false },
  tags: { isPlain: false, fromSchedule: true, fromFailedJob: 'derived' },
  metadata: { isPlain: false, fromSchedule: 'derived', fromFailedJob: true },
  parentId: { isPlain: false, fromSchedule: false, fromFailedJob: 'derived' },
} as const satisfies { readonly [Name in keyof Required<JobAttributes>]: Declaration<Name> };

type PlainName = keyof PlainAttributes;

export type ScheduleAttribute = {
  [Name in PlainName]: (typeof ATTRIBUTES)[Name]['fromSchedule'] extends true ? Name : never;
}[PlainName];

export const PLAIN_ATTRIBUTES = (Object.keys(ATTRIBUTES) as (keyof JobAttributes)[]).filter(
  (name): name is PlainName => ATTRIBUTES[name].isPlain,
);

const isInherited = (name: PlainName, from: keyof Inheritance<boolean>): boolean => ATTRIBUTES[name][from];

/** The plain attributes that the jobs of a schedule inherit. */
export const SCHEDULE_ATTRIBUTES = PLAIN_ATTRIBUTES.filter((name): name is ScheduleAttribute =>
  isInherited(name, 'fromSchedule'),
);

/** The plain attributes that the job of a failure handler inherits. */
export const FAILURE_ATTRIBUTES = PLAIN_ATTRIBUTES.filter((name) => isInherited(name, 'fromFailedJob'));

/** The plain attributes that every kind of `ctx` copies from its job. */
export const CONTEXT_ATTRIBUTES = PLAIN_ATTRIBUTES.filter(
  (name: string) => name !== 'maxRetries',
) as PlainContextAttribute[];

export type PlainContextAttribute = Extract<ContextAttribute, PlainName>;
