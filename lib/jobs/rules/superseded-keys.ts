/**
 * Says how a job stores its business key after `onConflict: 'interrupt'` has given that key to a successor. Such a job is
 * still live until its undo has finished, and two live jobs cannot store the same key. The job gets the plain key back when
 * it ends, so only live jobs have this form.
 */

/** This text is stored, so it must never change. */
export const SUPERSEDED_MARK = '\u001esuperseded\u001e';

/** Returns the first form of the key that `isTaken` does not reject. Several superseded jobs of one key are rarely live at once. */
export function supersededKey(stored: string, isTaken: (form: string) => boolean = () => false): string {
  let form = stored + SUPERSEDED_MARK;
  while (isTaken(form)) form += SUPERSEDED_MARK;
  return form;
}

/** Reverses `supersededKey`, and keeps the key's tenant. */
export function withoutSupersededMark<Key extends string | null | undefined>(stored: Key): Key {
  const end = stored?.indexOf(SUPERSEDED_MARK) ?? -1;
  return end < 0 ? stored : (stored?.slice(0, end) as Key);
}

/** Returns the forms under which a search finds the live jobs of these keys. */
export function withSupersededKeys(keys: readonly string[]): string[] {
  return keys.flatMap((key) => [key, key + SUPERSEDED_MARK, key + SUPERSEDED_MARK.repeat(2)]);
}
