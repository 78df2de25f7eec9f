/**
 * Defines the type that lets module options come from environment variables. `OptionSection` converts the strings at
 * run time.
 */

/**
 * The options `T`, in which each number, boolean and duration may also be a string, at any depth. This lets you pass
 * environment variables directly. The exported option types stay narrow, so code that reads them needs no conversion.
 *
 * @typeParam Kept - The keys whose values are objects of your app instead of nested options. Their types are not
 * changed.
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
