/**
 * Checks that jobs end, and that each has one outcome, which comes from its latest claim. These rules need so little of a history
 * that the chaos tests use them too.
 */
import { duplicatesIn } from './lists.js';

/** What was recorded about a job, and what its handlers noted. */
export interface ClaimHistory {
  readonly isEnded: boolean;
  /** The claim whose success was recorded. */
  readonly succeededClaimSeq: number | undefined;
  readonly recordedClaimSeqs: readonly number[];
  readonly calls: readonly {
    readonly claimSeq: number;
    readonly hasReturned: boolean;
    /** True if the job's stored result is what this call has returned. */
    readonly hasStoredResult: boolean;
    /** False if the store cannot know that the call began, as after a cancel of a job that was claimed ahead. */
    readonly needsRecord: boolean;
  }[];
}

/** Each function returns the claims that violate the rule. */
export const CLAIM_RULES: Readonly<Record<string, (job: ClaimHistory) => readonly number[]>> = {
  'every job ends': ({ isEnded, calls }) => (isEnded ? [] : [calls.at(-1)?.claimSeq ?? 0]),
  'a claim is executed by one process': ({ calls }) => duplicatesIn(calls.map(({ claimSeq }) => claimSeq)),
  'a recorded success finished its body': ({ succeededClaimSeq, calls }) =>
    succeededClaimSeq === undefined ||
    calls.some((call) => call.claimSeq === succeededClaimSeq && call.hasReturned)
      ? []
      : [succeededClaimSeq],
  'a recorded result is that of the recorded claim': ({ succeededClaimSeq, calls }) =>
    calls
      .filter((call) => call.claimSeq === succeededClaimSeq && !call.hasStoredResult)
      .map(({ claimSeq }) => claimSeq),
  'every execution has a record': ({ calls, recordedClaimSeqs }) =>
    calls
      .filter((call) => call.needsRecord && !recordedClaimSeqs.includes(call.claimSeq))
      .map(({ claimSeq }) => claimSeq),
  'no execution is recorded twice': ({ recordedClaimSeqs }) => duplicatesIn(recordedClaimSeqs),
};
