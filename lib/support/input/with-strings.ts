/** The type that lets options come from environment variables. `OptionSection` reads such strings at run time. */

/**
 * The options `T`, in which each number, boolean and duration may also be a string, at any depth. The exported option types stay
 * narrow, so that code which reads them needs no conversion.
 *
 * @typeParam Kept - the keys whose values are not options but objects of the app, which stay as they are.
 */
export type WithStrings<T, Kept extends PropertyKey = never> = {
  [Key in keyof T]: Key extends Kept ? T[Key] : ValueOrString<T[Key], Kept>;
};

/** `string & {}` accepts any string, and still lets an editor suggest literals such as `'drain'`. */
type ValueOrString<Value, Kept extends PropertyKey> = Value extends number | boolean
  ? Value | (string & {})
  : Value extends string | undefined | readonly unknown[] | ((...parameters: never) => unknown)
    ? Value
    : WithStrings<Value, Kept>;
