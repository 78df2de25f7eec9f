/** Returns an object with only these keys. A key that `source` lacks gets the value `undefined`. */
export function pick<Source, Key extends keyof Source & string>(
  source: Source,
  keys: readonly Key[],
): Picked<Source, Key> {
  const picked = {} as Pick<Source, Key>;
  for (const key of keys) picked[key] = source[key];
  return picked;
}

/** Works like `Pick`, but an optional key becomes required. The intersection keeps TypeScript from copying the `?`. */
type Picked<Source, Key extends keyof Source> = { [Name in Key & string]: Source[Name] };
