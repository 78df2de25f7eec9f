/** Example values for every attribute of a job, which the contract cases and Ratchet's own specs loop over. */
import { DEFAULT_BACKOFF } from '../../../jobs/definition/backoff.js';
import type { JobAttributes } from '../../../jobs/definition/job-attributes.js';

/** The attributes that the caller chooses. `parentId` follows from the way in which a job is created. */
export type GivenAttribute = Exclude<keyof JobAttributes, 'parentId'>;

type TwoOf<Value> = readonly [Value, Value];

/** Two different values for each attribute, as a claim returns them. A new attribute does not compile until it is here. */
export const EXAMPLES: { readonly [Name in GivenAttribute]: TwoOf<NonNullable<JobAttributes[Name]>> } = {
  maxRetries: [7, 0],
  backoff: [DEFAULT_BACKOFF, { ...DEFAULT_BACKOFF, delayMs: 1_234 }],
  timeoutMs: [9_000, 1],
  businessKey: ['first', 'second'],
  idempotencyKey: ['once', 'only once'],
  tags: [['a', 'b'], ['{b,"c"}']],
  metadata: [{ a: [1] }, { b: 'c' }],
};
