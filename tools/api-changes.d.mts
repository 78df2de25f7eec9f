/** A change of a released signature that is made on purpose. */
export interface AcceptedChange {
  readonly declaration: string;
  readonly was: string;
  readonly now: string;
  readonly reason: string;
}

/** Compares two outputs of public-api.mjs, and returns a sentence for each promise of the release that is not kept. */
export function findBreakingChanges(
  releasedText: string,
  currentText: string,
  accepted?: readonly AcceptedChange[],
  acceptedLater?: readonly AcceptedChange[],
): string[];
