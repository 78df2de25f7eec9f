/**
 * Finds the methods of a class that are decorated with `@Job`, `@OnJobFailure` or `@Recurring`, by reading the metadata
 * that those decorators store (see marks.ts). `JobExplorer` calls this for each provider and controller.
 */
import 'reflect-metadata';
import { ratchetError } from '../../errors/catalogue.js';
import { cronOptionsOf } from './adopted-cron.js';
import {
  decoratorOf,
  JOB_MARK,
  type JobMark,
  RECURRING_MARK,
  recurringDecoratorOf,
  type RecurringMark,
} from './marks.js';

/** A method with `@Job`, `@OnJobFailure` or `@Recurring`, or with a `@Cron` that `adoptCron` takes over. */
export interface MarkedMethod {
  readonly key: string | symbol;
  /** The metadata of `@Job` or `@OnJobFailure`. */
  readonly mark: JobMark | undefined;
  readonly recurring: RecurringMark | undefined;
  /** The options of `@Cron`. These options are only read if `adoptCron` is enabled. */
  readonly cron: object | undefined;
}

/** A method, and the prototype and key under which it was found. */
interface MethodLocation {
  readonly prototype: object;
  readonly key: string | symbol;
  readonly method: unknown;
  /** The class that declares the method and the name of the method, such as `InvoiceJobs.send`. */
  readonly found: string;
}

/**
 * Reads the metadata of Ratchet's decorators for discovery. This class walks the prototype chain by property
 * descriptors, because Nest's own scanner misses methods with symbol keys, and because reading a property could run a
 * getter of the app.
 */
export class JobMetadataAccessor {
  /** @param cron - Whether to also find methods with the `@Cron` decorator of @nestjs/schedule. */
  constructor(private readonly cron = false) {}

  /**
   * Returns the decorated methods of a prototype, including inherited ones.
   *
   * @throws `HANDLER_HIDDEN` if a decorated method was replaced by a function without the metadata.
   */
  markedMethods(prototype: object): MarkedMethod[] {
    const found: MarkedMethod[] = [];
    const seen = new Set<string | symbol>(['constructor']);
    for (
      let at: object | null = prototype;
      at !== null && at !== Object.prototype;
      at = Reflect.getPrototypeOf(at)
    ) {
      for (const key of Reflect.ownKeys(at)) {
        if (seen.has(key)) continue;
        seen.add(key);
        const method: unknown = Object.getOwnPropertyDescriptor(at, key)?.value;
        const location = { prototype, key, method, found: `${classNameOf(at)}.${String(key)}` };
        const cron = this.cron ? cronOptionsOf(method) : undefined;
        const marked = { key, mark: jobMark(location), recurring: recurringMark(location), cron };
        if (marked.mark ?? marked.recurring ?? marked.cron) found.push(marked);
      }
    }
    return found;
  }
}

function jobMark(location: MethodLocation): JobMark | undefined {
  const { onFunction, onPrototype } = marksAt<JobMark>(JOB_MARK, location);
  if (onFunction || !onPrototype) return onFunction;
  throw ratchetError('HANDLER_HIDDEN', onPrototype.owner, location.found, decoratorOf(onPrototype));
}

/**
 * Returns the metadata of all `@Recurring` decorators on a method. An unrelated decorator between two of them may
 * replace the method, which loses the metadata of the lower `@Recurring` only. So each `@Recurring` is checked
 * separately.
 */
function recurringMark(location: MethodLocation): RecurringMark | undefined {
  const { onFunction, onPrototype } = marksAt<RecurringMark>(RECURRING_MARK, location);
  const hidden = onPrototype?.declarations.find(
    (declaration) => !onFunction?.declarations.includes(declaration),
  );
  if (onPrototype && hidden) {
    throw ratchetError('HANDLER_HIDDEN', onPrototype.owner, location.found, recurringDecoratorOf(hidden));
  }
  return onFunction;
}

function marksAt<Mark>(mark: symbol, { method, prototype, key }: MethodLocation) {
  const own: unknown = typeof method === 'function' ? Reflect.getOwnMetadata(mark, method) : undefined;
  const onPrototype = Reflect.getMetadata(mark, prototype, key) as Mark | undefined;
  return { onFunction: own as Mark | undefined, onPrototype };
}

/** Returns the class name of a prototype, for messages. */
export function classNameOf(prototype: object): string {
  const ownClass: unknown = Object.getOwnPropertyDescriptor(prototype, 'constructor')?.value;
  return typeof ownClass === 'function' && ownClass.name !== '' ? ownClass.name : 'an anonymous class';
}
