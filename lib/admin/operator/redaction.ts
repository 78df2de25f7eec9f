/** Applies the app's `redact` hook to what people are shown. A hook that fails hides the value: it must never fail open. */
import { REDACTED, withoutUrlCredentials } from '../../errors/credentials.js';
import { describeError } from '../../errors/describe-error.js';
import { isDate, isPlainObject } from '../../support/input/reader.js';
import { FAILURE_SUFFIX } from '../../jobs/define-job.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import { redactErrorText } from '../../support/logging/redact-error.js';
import { type Redact, type RedactContext, redactSecrets } from '../../support/logging/redact-secrets.js';
import { Throttle } from '../../support/logging/throttle.js';
import { mapInSlices } from '../../support/timing/slices.js';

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

/** How the message of a `JobFailedError` begins, which goes on to quote the error of that job. */
const QUOTED_FAILURE = /JOB_FAILED: (.{1,250}?): job [\da-f-]{36} /g;
const MAX_QUOTED_JOBS = 10;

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
    // A schedule has a name of its own, and its job's name one level down.
    const named = isPlainObject(record['job']) ? record['job'] : record;
    const about = typeof named['name'] === 'string' ? named['name'] : name;
    return Object.fromEntries(
      Object.entries(record).map(([key, value]) => {
        const field = FIELD_OF_KEY.get(key);
        return [key, field ? this.#field(value, field, about) : this.of(value, about)];
      }),
    ) as T;
  }

  /** The same for a list that may be large. Other work of the app can run between two records. */
  ofEach<T>(records: readonly T[], name?: string): Promise<T[]> {
    return mapInSlices(records, (record) => this.of(record, name));
  }

  /** What Ratchet has copied from another job passes the hook under that job's name first, and then under its own. */
  #field(value: unknown, field: RedactContext['field'], name: string | undefined): unknown {
    const failedJob = name?.endsWith(FAILURE_SUFFIX) ? name.slice(0, -FAILURE_SUFFIX.length) : undefined;
    if (failedJob !== undefined && field === 'payload') return this.#failurePayload(value, failedJob);
    const sources = new Set(field === 'error' || field === 'log' ? jobsQuotedIn(value) : []);
    if (failedJob !== undefined && field !== 'result' && field !== 'progress') sources.add(failedJob);
    const names = [...new Set([...sources, name])];
    return names.reduce((rest, one) => this.#shown(rest, { field, name: one }), value);
  }

  /** The payload of a job `<name>#failed` holds the payload, the error and the metadata of the job that failed. */
  #failurePayload(stored: unknown, failedJob: string): unknown {
    const context = { field: 'payload', name: failedJob + FAILURE_SUFFIX } as const;
    if (!isPlainObject(stored) || !isPlainObject(stored['job'])) return this.#shown(stored, context);
    const shown = this.#shown(this.of(stored, failedJob), context);
    if (!isPlainObject(shown) || !isPlainObject(shown['job'])) return shown;
    // The default takes a name such as `password:reset` for a secret. What the app's hook has changed in another way stays changed.
    for (const key of ['name', 'lane', 'businessKey', 'tags']) {
      const original = stored['job'][key];
      if (JSON.stringify(shown['job'][key]) === JSON.stringify(redactSecrets(original)))
        Object.assign(shown['job'], { [key]: original });
    }
    return shown;
  }

  #shown(value: unknown, context: RedactContext): unknown {
    if (value === undefined || value === null) return value;
    const shown = this.#ask(value, context);
    if (typeof value !== 'string' || DATA_FIELDS.includes(context.field)) return shown;
    // The hook sees the whole text. If it has done just what the default does, the names that the default takes for secrets come back.
    if (shown === value || shown !== redactSecrets(value)) return shown;
    // Sentences are made of our own words, names, and errors or queries that `lib/client/reasons` has redacted already.
    return context.field === 'sentence' ? withoutUrlCredentials(value) : redactErrorText(value);
  }

  #ask(value: unknown, context: RedactContext): unknown {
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

function jobsQuotedIn(text: unknown): string[] {
  if (typeof text !== 'string') return [];
  const names = new Set(Array.from(text.matchAll(QUOTED_FAILURE), ([, name = '']) => name));
  return [...names].slice(0, MAX_QUOTED_JOBS);
}
