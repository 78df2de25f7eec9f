/** Declares how a request names a claim. Outcomes and steps both need this, and their files must not import each other. */

/** Identifies one claim of a job. Each new claim of the same job has a higher `claimSeq`. */
export interface ClaimRef {
  readonly id: string;
  readonly claimSeq: string;
}
