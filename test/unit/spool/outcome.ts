/** Resolves to true if the call was spooled, and to the error's code if the call fails. */
export const outcomeOf = (call: Promise<unknown>) =>
  call.then(
    (handle) => (handle as { spooled?: true } | undefined)?.spooled,
    (error: unknown) => (error as { code: string }).code,
  );
