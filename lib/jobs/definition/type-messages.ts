/**
 * Declares the types that word the compiler's errors about handlers. These types only explain a mistake that the plain
 * signature rejects anyway. They must never reject a program themselves, least of all a generic one.
 */
import type { Observed } from '../values/lazy-values.js';

/**
 * The type of a decorator's parameter `key`. For a wrong method, the type is a message. The compiler reports only the
 * first wrong argument, so the message replaces a long comparison of property descriptors.
 *
 * `Given` is the type of the method. `Method` is the same type if the method fits, and otherwise the required type.
 * The arrays make the compiler compare the two at once, even if they are generic.
 */
export type HandlerKey<Given, Method, Fault> = Given[] extends Method[]
  ? string | symbol
  : [Fault] extends [never]
    ? string | symbol
    : Fault & string;

/** Lets the compiler infer `Given` from a descriptor. For every method, the type is `unknown` and requires nothing. */
export type InferMethod<Given> = [Given] extends [symbol] ? TypedPropertyDescriptor<Given> : unknown;

/** Says what is wrong with a handler's payload or result. The type is `never` if both fit. */
export type HandlerFault<Given, Payload, Result> = Given extends (
  payload: infer Taken,
  ...rest: never[]
) => infer Returned
  ? [Payload] extends [Taken]
    ? ResultFault<Returned, Result>
    : PayloadMismatch<Payload, Taken>
  : never;

/** Like `HandlerFault`, for a handler that takes an array of items. */
export type ChunkHandlerFault<Given, Payload, Results> = Given extends (
  items: infer Items,
  ...rest: never[]
) => infer Returned
  ? [Items] extends [readonly { readonly payload: infer Taken }[]]
    ? HandlerFault<(payload: Taken) => Returned, Payload, Results>
    : never
  : never;

type ResultFault<Returned, Result> = [Returned] extends [Result | Observed<Result>]
  ? never
  : 'The handler returns the wrong result' & { expected: Result; returned: Awaited<Returned> };

type PayloadMismatch<Payload, Taken> = [FieldFault<Payload, Taken>] extends [never]
  ? 'The handler takes the wrong payload' & { job: Payload; handler: Taken }
  : FieldFault<Payload, Taken>;

/** Has one message for each wrong field. Arrays and primitives have no fields that are worth naming. */
type FieldFault<Payload, Taken, Field = keyof Taken> = Field extends keyof Taken & string
  ? [Taken] extends [readonly unknown[] | string | number | boolean]
    ? never
    : [Payload] extends [Pick<Taken, Field> & object]
      ? never
      : Field extends keyof Payload
        ? `The handler has the wrong type for payload.${Field}` & {
            job: Payload[Field];
            handler: Taken[Field];
          }
        : `The handler needs payload.${Field}, which the job's payload lacks`
  : never;
