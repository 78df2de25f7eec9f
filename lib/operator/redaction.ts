/** Applies the app's `redact` hook to what people are shown. A hook that fails hides the value: it must never fail open. */
import { describeError } from '../errors/describe-error.js';
import { isDate, isPlainObject } from '../input/reader.js';
import { loggerOf } from '../logging/line-logger.js';
import { type Redact, type RedactContext, REDACTED, redactSecrets } from '../logging/redact-secrets.js';
import { Throttle } from '../logging/throttle.js';

/** The fields that hold an app's data, as opposed to texts. */
export const DATA_FIELDS: readonly string[] = ['payload', 'result', 'progress', 'metadata'];

/** The keys of our records under which users' data or text stands, and what the hook is told of each. */
const FIELD_OF_KEY = new Map<string, RedactContext['field']>([
  ['payload', 'payload'],
  ['result', 'result'],
  ['progress', 'progress'],
  ['metadata', 'metadata'],
  ['error', 'error'],
  ['lateError', 'error'],
  ['fault', 'error'],
  ['message', 'log'],
  ['sentence', 'sentence'],
  ['query', 'sentence'],
]);

export class Redaction {
  readonly #once = new Throttle();

  constructor(private readonly hook: Redact) {}

  /**
   * A copy of one of our records, at whatever depth it has jobs, executions, lines or findings.
   *
   * @param name - of the job that it is about, unless it says so itself.
   */
  of<T>(record: T, name?: string): T {
    if (Array.isArray(record)) return record.map((item: unknown) => this.of(item, name)) as T;
    if (!isPlainObject(record) || isDate(record)) return record;
    const about = typeof record['name'] === 'string' ? record['name'] : name;
    return Object.fromEntries(
      Object.entries(record).map(([key, value]) => {
        const field = FIELD_OF_KEY.get(key);
        return [key, field ? this.#shown(value, { field, name: about }) : this.of(value, about)];
      }),
    ) as T;
  }

  #shown(value: unknown, context: RedactContext): unknown {
    if (value === undefined || value === null) return value;
    try {
      const shown = this.hook(value, context);
      if (isPlainObject(shown) && typeof shown['then'] === 'function') {
        Promise.resolve(shown).catch(() => undefined);
        return this.#failed(context, 'returned a promise');
      }
      if (shown === undefined || shown === null) return REDACTED;
      if (DATA_FIELDS.includes(context.field)) return JSON.parse(JSON.stringify(shown));
      // A hook that was written with payloads in mind makes an object of a text.
      return typeof shown === 'string' ? shown : redactSecrets(value);
    } catch (error) {
      // Not its message, which may quote the value.
      return this.#failed(context, `failed with ${describeError(error).name}`);
    }
  }

  #failed({ field }: RedactContext, how: string): string {
    if (this.#once.allows()) {
      loggerOf('RatchetOperator').warn(
        `redact ${how} for the field "${field}", which is hidden whole; it must return JSON for any value, synchronously (said once)`,
      );
    }
    return REDACTED;
  }
}
