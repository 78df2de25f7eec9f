/**
 * Declares the types of the stored results of steps and jobs. The types must match what `JsonWriter` and `httpFormOf`
 * store, so they check the cases in the same order.
 */
import type { NODE_RESPONSE_KEYS, SUPERAGENT_RESPONSE_KEYS } from './http-values.js';
import type { ObservableLike } from './lazy-values.js';

/**
 * The type of a step's result after a round trip through JSON. For an Observable, the result is its last value.
 *
 * - A `Date` and a `bigint` become strings. A `Set` becomes an array, and a `Map` an array of entries.
 * - An `Error` keeps its name and message. An HTTP response keeps its status, headers and parsed body, but never its
 *   request.
 * - A promise becomes its value. Methods are left out. In an array, `undefined` becomes `null`.
 * - An instance of a class keeps its own fields, or becomes what its `toJSON` returns. A `Buffer` or a typed array becomes a
 *   plain object. `NaN` and `Infinity` are kept.
 * - A response of axios loses `config` and `request`, which may contain credentials. A `Response` of `fetch` keeps only `ok`,
 *   `status`, `statusText` and `headers`. An HTTP request, config or agent becomes `null`.
 *
 * The type cannot show that the getters of a class are lost. Ratchet does not call them, because they can start a query or
 * reveal a secret. Reading a getter or method of a class, another field of an error, or a circular reference throws
 * `VALUE_NOT_STORED`, also in a job that gets the result as its payload. Copying, comparing or logging the result does not
 * throw, and the copy lacks those members. `get`, `find` and the dashboard show the plain JSON, in which `NaN` is `null`.
 *
 * A step fails with `INVALID_STEP` if its result is too large, has more than 1 000 levels, contains a MongoDB cursor or client,
 * or has a `toJSON` that throws. It fails with `LAZY_VALUE` if the result is work that has not started, such as a function.
 */
export type Recorded<T> = unknown extends T
  ? T
  : T extends ObservableLike<infer Emitted>
    ? [Emitted] extends [never]
      ? undefined
      : Stored<Awaited<Emitted>>
    : Stored<T>;

/**
 * The type of a job's result when you read it, where `Result` is the type that the handler returns. The type is converted
 * as by {@link Recorded}, so a `Date` is a string.
 */
export type StoredResult<Result> =
  // This condition is always true. It makes the type covariant, so that every handle still fits `JobHandle<unknown>`.
  [Result] extends [infer Returned] ? Recorded<Awaited<Returned>> : Result;

/* oxlint-disable typescript/no-invalid-void-type, typescript/no-wrapper-object-types -- these are among the values to describe */
type Nothing = undefined | void;
type Boxed = String | Number | Boolean;
type BoxedBigInt = BigInt;
/* oxlint-enable typescript/no-invalid-void-type, typescript/no-wrapper-object-types */

type AnyFunction = (...parameters: never) => unknown;
type LeftOut = AnyFunction | (abstract new (...parameters: never) => unknown) | symbol;

/** The objects whose content is lost in JSON, because it is not held in ordinary properties. */
type Opaque =
  | RegExp
  | ArrayBufferLike
  | DataView
  | WeakMap<never, unknown>
  | WeakSet<never>
  | ObservableLike<unknown>
  | Blob;

type Stored<T> = unknown extends T
  ? T
  : T extends string | number | boolean | null | Nothing
    ? T
    : T extends bigint | BoxedBigInt
      ? string
      : T extends LeftOut
        ? null
        : T extends PromiseLike<infer Value>
          ? Stored<Value>
          : T extends HttpObject
            ? StoredHttp<T>
            : StoredObject<T>;

type StoredObject<T> =
  T extends ReadonlyMap<infer Key, infer Value>
    ? [Item<Key>, Item<Value>][]
    : T extends ReadonlySet<infer Value>
      ? Item<Value>[]
      : T extends Boxed
        ? ReturnType<T['valueOf']>
        : IsError<T> extends true
          ? { name: string; message: string }
          : T extends { toJSON(...parameters: never): infer Json }
            ? OwnForm<T, MongooseJson<T, Json>>
            : T extends readonly unknown[]
              ? Items<T>
              : T extends Opaque
                ? object
                : T extends ArrayBufferView & { readonly [index: number]: infer Element }
                  ? Record<number, Stored<Element>>
                  : Fields<T>;

/**
 * True for an `Error`. The type must also have a `stack`, because other data, such as a contact form, can have a name
 * and a message too.
 */
type IsError<T> = T extends Error ? (keyof Error extends keyof T ? true : false) : false;

/**
 * The stored form of a type with `toJSON`. If `toJSON` is declared to return the same class, the type uses the fields
 * of that class instead, to avoid endless recursion.
 */
type OwnForm<T, Json> = unknown extends Json ? Json : [Json, T] extends [T, Json] ? Fields<T> : Item<Json>;

/** The last overload of `toJSON` in Mongoose 9 is generic and so loses the fields. The overload before it has them. */
type MongooseJson<T, Json> =
  T extends Having<'$session' | '$isDeleted'>
    ? keyof Json extends '_id' | '__v'
      ? T extends { toJSON(...parameters: never): infer WithFields; toJSON(...parameters: never): unknown }
        ? WithFields
        : Json
      : Json
    : Json;

/**
 * The stored form of an array. A mapped type is used for tuples only. For other arrays, the compiler would expand a
 * mapped type eagerly, and would never finish with a recursive type such as `JsonValue`.
 */
type Items<T extends readonly unknown[]> = T[number][] extends T
  ? T extends unknown[]
    ? Item<T[number]>[]
    : readonly Item<T[number]>[]
  : { [Index in keyof T]: Item<T[Index]> };

type Item<T> = unknown extends T
  ? T
  : T extends PromiseLike<infer Value>
    ? Item<Value>
    : T extends Nothing
      ? null
      : Stored<T>;

type Fields<T> = { [Key in keyof T as StoredKey<Key, T[Key]>]: Field<T[Key]> };

type Field<T> = unknown extends T ? T : T extends LeftOut ? undefined : Stored<T>;

type StoredKey<Key, Value> = Key extends symbol
  ? never
  : unknown extends Value
    ? Key
    : [Value] extends [undefined]
      ? Key
      : [Value] extends [LeftOut | undefined]
        ? never
        : Key;

type Having<Key extends string> = Record<Key, unknown>;

type FetchMessage = Having<'bodyUsed' | 'arrayBuffer'>;
type AxiosResponse = Having<'config' | 'data' | 'status' | 'statusText' | 'headers'>;
type NodeRequest = Having<'pipe' | 'setHeader'> | Having<'freeSockets' | 'maxSockets'>;
type SuperagentResponse = Having<'pipe' | 'statusType' | 'header'>;
type NodeResponse = Having<'pipe' | 'rawHeaders'>;
type HttpObject = FetchMessage | NodeRequest | SuperagentResponse | NodeResponse | Having<'headers'>;

type Kept<T, Key> = Fields<Pick<T, Key & keyof T>>;

type StoredHttp<T> = T extends FetchMessage
  ? T extends Having<'ok'>
    ? Kept<T, 'ok' | 'status' | 'statusText' | 'data'> & { headers: Record<string, string> }
    : null
  : T extends AxiosResponse
    ? Fields<Omit<T, 'config' | 'request'>>
    : T extends NodeRequest
      ? null
      : T extends SuperagentResponse
        ? Kept<T, (typeof SUPERAGENT_RESPONSE_KEYS)[number]>
        : T extends NodeResponse
          ? Kept<T, (typeof NODE_RESPONSE_KEYS)[number]>
          : IsAxiosConfig<T> extends true
            ? null
            : StoredObject<T>;

type IsAxiosConfig<T> = string extends keyof T ? false : 'transformRequest' extends keyof T ? true : false;
