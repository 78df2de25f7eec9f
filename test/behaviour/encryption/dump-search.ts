/** Searches the dump of a database for marked strings, as the reader of a backup could. dump.spec.ts uses this. */

/** True if the text holds the mark as it is, in hex, or in base64 at any offset. */
export function reveals(text: string, mark: string): boolean {
  const inBase64 = [0, 1, 2].flatMap((skipped) => {
    const bytes = Buffer.from(mark).subarray(skipped);
    const whole = bytes.subarray(0, bytes.length - (bytes.length % 3));
    return [whole.toString('base64'), whole.toString('base64url')];
  });
  return [mark, Buffer.from(mark).toString('hex'), ...inBase64].some((form) => text.includes(form));
}
