/**
 * Declares the types that let `defineJob` reject, at compile time, a payload that would not survive JSON serialization.
 * The real check happens at run time, in `payload-codec.ts`.
 *
 * The work is split between two types, because a single type would be slow or give unreadable errors. `JsonForm`
 * decides whether a payload type is valid, and is cheap for recursive types. `PayloadFault` builds the error text, and
 * is evaluated only for an invalid type.
 */

/** A primitive value that survives a round trip through JSON unchanged. */
export type JsonPrimitive = string | number | boolean | null;
/** Any value that survives a round trip through JSON. */
export type JsonValue =
  | JsonPrimitive
  | readonly JsonValue[]
  | { readonly [key: string]: JsonValue | undefined };

type AnyFunction = (...parameters: never) => unknown;
type AnyConstructor = abstract new (...parameters: never) => unknown;

/**
 * True only for the type `Error` itself. Other types can have a `name` and a `message` too, such as the data of a
 * contact form.
 */
type IsError<T> = (<G>() => G extends T ? 1 : 2) extends <G>() => G extends Error ? 1 : 2 ? true : false;

type MapLike = { readonly [Symbol.toStringTag]: string; get: AnyFunction; forEach: AnyFunction };
type SetLike = { readonly [Symbol.toStringTag]: string; has: AnyFunction; forEach: AnyFunction };

type Changed =
  | bigint
  | symbol
  | AnyFunction
  | AnyConstructor
  | Date
  | RegExp
  | MapLike
  | SetLike
  | WeakMap<never, unknown>
  | PromiseLike<unknown>
  | ArrayBuffer
  | ArrayBufferView;

/**
 * `T` with every part that JSON would change replaced by `never`. A payload type is valid if it is assignable to this
 * type.
 */
export type JsonForm<T> = unknown extends T
  ? T
  : T extends JsonPrimitive
    ? T
    : T extends Changed
      ? never
      : IsError<T> extends true
        ? never
        : T extends readonly unknown[]
          ? // A mapped array type would not work here, because the compiler would expand a recursive union forever.
            // An index signature is resolved only when it is needed.
            { readonly [index: number]: JsonForm<T[number]> }
          : T extends object
            ? {
                [K in keyof T]: K extends symbol
                  ? never
                  : JsonForm<Exclude<T[K], undefined>> | Extract<T[K], undefined>;
              }
            : never;

type KindOf<T> = T extends bigint
  ? 'a bigint'
  : T extends symbol
    ? 'a symbol'
    : T extends AnyFunction | AnyConstructor
      ? 'a function'
      : T extends Date
        ? 'a Date'
        : T extends MapLike
          ? 'a Map'
          : T extends SetLike
            ? 'a Set'
            : T extends undefined
              ? 'undefined'
              : T extends Changed
                ? 'an instance of a class'
                : IsError<T> extends true
                  ? 'an Error'
                  : never;

type KeyText<K> = K extends string | number ? `${K}` : 'symbol';

/**
 * A string literal type that names the invalid part of a payload, so that the compiler's error shows it:
 * `"payload.dueAt is a Date: JSON would change it"`.
 */
export type PayloadFault<T, Path extends string = 'payload', Depth extends 1[] = []> = unknown extends T
  ? never
  : Depth['length'] extends 5
    ? `${Path} holds something that JSON would change: if you never pass that, declare the field as unknown`
    : T extends JsonPrimitive
      ? never
      : [KindOf<T>] extends [never]
        ? T extends readonly unknown[]
          ? PayloadFault<T[number], `${Path}[]`, [...Depth, 1]>
          : T extends object
            ? {
                [K in keyof T]-?: [Exclude<T[K], undefined>] extends [JsonForm<Exclude<T[K], undefined>>]
                  ? never
                  : PayloadFault<Exclude<T[K], undefined>, `${Path}.${KeyText<K>}`, [...Depth, 1]>;
              }[keyof T]
            : never
        : `${Path} is ${KindOf<T>}: JSON would change it`;

type Fits<P, Bound> = [P] extends [Bound] ? true : false;

/**
 * Resolves to `Then` if the payload type is valid JSON or `void`. Otherwise it resolves to a string literal that
 * describes the problem.
 */
export type IfJson<P, Then> =
  Fits<P, void> extends true ? Then : [P] extends [JsonForm<P>] ? Then : PayloadFault<P>;
