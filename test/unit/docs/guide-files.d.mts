/** The pages of the guide's second part, in their order. Their app needs a generated Prisma client, so only its fixture compiles it. */
export const SECOND_PART: readonly string[];

/**
 * Returns the file after a `diff` block, whose first line names the file. A line `…` separates the hunks.
 *
 * @param where - The position of the block, for the error if a hunk does not fit.
 */
export function applyDiff(source: string, diff: string, where: string): string;
