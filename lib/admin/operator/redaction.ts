/**
 * Applies the app's `redact` hook to data before it is shown to people. Used by `Operator` and by tracing.
 * If the hook fails, the whole value is hidden, so that a broken hook can never reveal a secret.
 */
import { REDACTED, withoutUrlCredentials } from '../../errors/credentials.js';
import { describeError } from '../../errors/describe-error.js';
import { redactErrorText } from '../../errors/secret-text.js';
import { isDate, isPlainObject } from '../../support/input/reader.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import { FAILURE_SUFFIX } from '../../jobs/definition/define-job.js';
import { type Quote, sentenceWith, type Statement } from '../../store/findings/quotes.js';
import { firstLine } from '../../store/findings/words.js';
import { ENTRY_JOB_PREFIX } from '../../store/jobs/spooled-job.js';
import { type Redact, type RedactContext, redactSecrets } from '../../support/logging/redact-secrets.js';
import { mapInSlices } from '../../support/timing/slices.js';

/** The fields that hold JSON data of the app. All other redacted fields are strings. */
export const DATA_FIELDS: readonly string[] = ['payload', 'result', 'progress', 'metadata'];

/**
 * Lists the properties that can hold user data, each with the `field` name that the app's `redact` hook receives for
 * it.
 */
const FIELD_OF_KEY = new Map<string, RedactContext['field']>([
  ['payload', 'payload'],
  ['result', 'result'],
  ['progress', 'progress'],
  ['metadata', 'metadata'],
  ['context', 'metadata'],
  ['error', 'error'],
  ['lateError', 'error'],
  ['cancelReason', 'error'],
  ['fault', 'error'],
  ['problem', 'error'],
  ['message', 'log'],
  ['sentence', 'sentence'],
  ['query', 'sentence'],
]);

/** The properties that can hold user data. The dashboard hides them from users who may not see that data. */
export const USER_DATA_KEYS: readonly string[] = [...FIELD_OF_KEY.keys()];

/**
 * Matches the start of a `JobFailedError` message and captures the job name. The rest of that message quotes the failed
 * job's error.
 */
const QUOTED_FAILURE = /JOB_FAILED: (.{1,250}?): job [\da-f-]{36} /g;
const MAX_QUOTED_JOBS = 10;

/** The key of a function that returns the sentence with a mark in place of each quoted value. JSON leaves this key out. */
export const WITHOUT_VALUES = Symbol('sentence without values');

export type Redacted<T> = T & { readonly [WITHOUT_VALUES]?: (mark: string) => string };

export class Redaction {
  constructor(
    private readonly hook: Redact,
    private readonly logger: EngineLogger,
  ) {}

  /**
   * Returns a redacted copy of a record. Nested jobs, executions, log lines and findings are redacted at any depth.
   *
   * @param name - The name of the job that the record is about. A name in the record itself takes precedence.
   */
  of<T>(record: T, name?: string): T {
    if (Array.isArray(record)) return record.map((item: unknown) => this.of(item, name)) as T;
    if (!isPlainObject(record) || isDate(record)) return record;
    // For a schedule, the hook needs the job name (`job.name`), not the schedule's own `name`.
    const named = isPlainObject(record['job']) ? record['job'] : record;
    const jobName = typeof named['name'] === 'string' ? named['name'] : name;
    return Object.fromEntries(
      Object.entries(record).map(([key, value]) => {
        const field = FIELD_OF_KEY.get(key);
        return [key, field ? this.#redactField(value, field, jobName) : this.of(value, jobName)];
      }),
    ) as T;
  }

  /**
   * Redacts an explanation or a finding, as `JobScheduler` has returned it. Each quoted value passes the hook by itself
   * first. Otherwise the sentence could reveal text that the hook hides elsewhere.
   */
  ofStatement<T extends Statement>(statement: T, name?: string): Redacted<T> {
    const redactQuote = ({ value, text, kind }: Quote): string => {
      const shown = this.#redactField(value, FIELD_OF_KEY.get(kind) ?? 'error', name) as string;
      return shown === value ? text : firstLine(shown);
    };
    const sentence = sentenceWith(statement, redactQuote);
    const withoutValues = (mark: string): string =>
      this.of({ sentence: sentenceWith(statement, () => mark) }, name).sentence;
    return { ...this.of({ ...statement, sentence }, name), [WITHOUT_VALUES]: withoutValues };
  }

  /** Redacts a list that may be large. The event loop can run other work between two records. */
  ofEach<T>(records: readonly T[], name?: string): Promise<T[]> {
    return mapInSlices(records, (record) => this.of(record, name));
  }

  /**
   * Redacts one field. Data that Ratchet copied from another job, such as a quoted error, is passed to the `redact`
   * hook twice: first with the name of that other job, and then with `name`.
   */
  #redactField(value: unknown, field: RedactContext['field'], name: string | undefined): unknown {
    // An entry of the spool holds the payloads of other jobs as text, where no `redact` hook would recognize them.
    if (field === 'payload' && name?.startsWith(ENTRY_JOB_PREFIX) && isPlainObject(value))
      return { ids: value['ids'], entry: REDACTED };
    const failedJob = name?.endsWith(FAILURE_SUFFIX) ? name.slice(0, -FAILURE_SUFFIX.length) : undefined;
    if (failedJob !== undefined && field === 'payload') return this.#redactFailurePayload(value, failedJob);
    const sources = new Set(field === 'error' || field === 'log' ? jobsQuotedIn(value) : []);
    if (failedJob !== undefined && field !== 'result' && field !== 'progress') sources.add(failedJob);
    const names = [...new Set([...sources, name])];
    return names.reduce((rest, one) => this.#redactValue(rest, { field, name: one }), value);
  }

  /**
   * Redacts the payload of a failure handler's job (`<name>#failed`), which contains the payload, error and metadata of
   * the failed job.
   */
  #redactFailurePayload(stored: unknown, failedJob: string): unknown {
    const context = { field: 'payload', name: failedJob + FAILURE_SUFFIX } as const;
    if (!isPlainObject(stored) || !isPlainObject(stored['job'])) return this.#redactValue(stored, context);
    const shown = this.#redactValue(this.of(stored, failedJob), context);
    if (!isPlainObject(shown) || !isPlainObject(shown['job'])) return shown;
    // The default redaction mistakes a name such as `password:reset` for a secret. So restore the original value if the
    // `redact` hook changed it exactly as the default would. If the hook made a different change, keep that change.
    for (const key of ['name', 'lane', 'businessKey', 'tags']) {
      const original = stored['job'][key];
      if (JSON.stringify(shown['job'][key]) === JSON.stringify(redactSecrets(original)))
        Object.assign(shown['job'], { [key]: original });
    }
    return shown;
  }

  #redactValue(value: unknown, context: RedactContext): unknown {
    if (value === undefined || value === null) return value;
    const shown = this.#callHook(value, context);
    if (typeof value !== 'string' || DATA_FIELDS.includes(context.field)) return shown;
    // If the hook returned the same result as the default redaction (`redactSecrets`), use the more precise redaction
    // below instead. The default would also hide harmless names such as `password:reset`.
    if (shown === value || shown !== redactSecrets(value)) return shown;
    // The `sentence` field needs little redaction. Ratchet writes that text itself, and any error or query that the
    // text quotes has already been redacted.
    return context.field === 'sentence' ? withoutUrlCredentials(value) : redactErrorText(value);
  }

  #callHook(value: unknown, context: RedactContext): unknown {
    try {
      const shown = this.hook(value, context);
      if (isPlainObject(shown) && typeof shown['then'] === 'function') {
        Promise.resolve(shown).catch(() => undefined);
        return this.#reportHookFailure(context, 'returned a promise');
      }
      if (shown === undefined || shown === null) return REDACTED;
      if (DATA_FIELDS.includes(context.field)) return JSON.parse(JSON.stringify(shown));
      // The app's `redact` hook may have been written for payloads, and return an object even when it is given a
      // string. Use the default redaction in that case.
      return typeof shown === 'string' ? shown : redactSecrets(value);
    } catch (error) {
      // Only the error's name is logged, because its message may quote the secret value.
      return this.#reportHookFailure(context, `threw an error (${describeError(error).name})`);
    }
  }

  #reportHookFailure({ field }: RedactContext, how: string): string {
    this.logger.warn('REDACT_HOOK_FAILED', { how, field });
    return REDACTED;
  }
}

function jobsQuotedIn(text: unknown): string[] {
  if (typeof text !== 'string') return [];
  const names = new Set(Array.from(text.matchAll(QUOTED_FAILURE), ([, name = '']) => name));
  return [...names].slice(0, MAX_QUOTED_JOBS);
}
