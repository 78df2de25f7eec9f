import { type defineJob, type defineLimit, type JobDefinition } from 'nestjs-ratchet';

export interface LimitedPayload {
  /** Rises with each enqueue of the run. */
  readonly n: number;
  readonly customer: string;
  readonly tenant: string;
  /** How long each execution takes. */
  readonly ms: number;
  /** What its first execution ends with, unless it succeeds. */
  readonly first?: 'failure' | 'snooze' | undefined;
}

export function defineLimitedJobs(
  library: {
    defineJob: typeof defineJob;
    defineLimit: typeof defineLimit;
  },
  isOrderedOnly?: boolean,
): JobDefinition<LimitedPayload>[];
