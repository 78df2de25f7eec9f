/**
 * Lists, for each record of the `Store` interface, the fields that hold users' data, and converts them. The wrappers of
 * the store call these functions. A new field with users' data must be added here, or it is stored plain.
 */
import { tenantInText } from '../jobs/values/job-extras.js';
import { FAILURE_SUFFIX } from '../jobs/definition/define-job.js';
import type { StoredFailure } from '../jobs/definition/job-failure.js';
import type { JobTemplate } from '../jobs/definition/recurrence.js';
import type { StepInfo } from '../jobs/definition/steps.js';
import type { ClaimedJob, Settlement } from '../store/queue/exchange.js';
import type { EndedAnswer, ExecutionView, JobView } from '../store/jobs/job-control.js';
import type { NewJob } from '../store/jobs/new-job.js';
import type { JobFacts } from '../store/operations/reason-store.js';
import { NOTES, type StepRecord } from '../store/steps/step-store.js';
import type { StreamEntry } from '../store/streams/stream-entry.js';
import type { LiveJob } from '../store/jobs/watched-jobs.js';
import { isPlainObject } from '../support/input/reader.js';
import { payloadLabel, PLAIN_WRITER, type ValueReader, type ValueWriter } from './values.js';

const INCOMPLETE_MARK = 'incomplete';

type Mutable<T> = { -readonly [Key in keyof T]: T[Key] };

export function storedJob(forAll: ValueWriter, job: NewJob): NewJob {
  const writer = job.isPlain ? PLAIN_WRITER : forAll;
  const stored: Mutable<NewJob> = { ...job, payload: writer.json(payloadLabel(job.name), job.payload) };
  if (job.metadata !== undefined)
    stored.metadata = writer.metadata(job.metadata, !!job.tenantField && !tenantInText(job.metadata));
  if (job.trace !== undefined) stored.trace = withBaggage(job.trace, (text) => writer.text('baggage', text));
  if (job.fork) {
    const added = job.fork.added.map((record) => storedRecord(record.isSecret ? forAll : writer, record));
    stored.fork = { ...job.fork, added, stream: job.fork.stream?.map((entry) => storedEntry(writer, entry)) };
  }
  return stored;
}

/** The changes stay plain. They hold only counts and the names of steps. */
export function storedEntry(writer: ValueWriter, entry: StreamEntry): StreamEntry {
  return { ...entry, values: writer.text('stream values', entry.values) };
}

/** Converts the baggage of a trace context, which follows the ids after a space. The ids stay readable. */
function withBaggage(trace: string, convert: (baggage: string) => string): string {
  const start = trace.indexOf(' ') + 1;
  return start === 0 ? trace : trace.slice(0, start) + convert(trace.slice(start));
}

export function storedSettlement<Outcome extends Settlement>(
  writer: ValueWriter,
  settlement: Outcome,
): Outcome {
  const { result, error, progress, successor, isKeyFault, isHeld } = settlement;
  if ((result ?? error ?? progress ?? successor) === undefined) return settlement;
  return {
    ...settlement,
    ...(result !== undefined && { result: writer.json('result', result) }),
    ...(successor && { successor: { ...successor, job: storedJob(writer, successor.job) } }),
    // `explain` must be able to read the text of a key fault while keys are missing, and stores search for held jobs.
    ...(error !== undefined && !isKeyFault && !isHeld && { error: writer.error(error) }),
    ...(progress !== undefined && { progress: writer.json('progress', progress) }),
  };
}

/**
 * The value of a batch and the list of uncaught steps stay plain, because a redrive reads them without a key. They hold
 * only an id, counts and the names of steps.
 */
export function storedRecord(writer: ValueWriter, record: StepRecord): StepRecord {
  const { name, kind, value, error } = record;
  const isPlain = kind === 'batch' || name === NOTES.escaped;
  return {
    ...record,
    ...(value !== undefined && !isPlain && { value: writer.json('step value', value) }),
    ...(error !== undefined && { error: writer.error(error) }),
  };
}

export function storedTemplate(writer: ValueWriter, template: JobTemplate): JobTemplate {
  const { name, payload, extras } = template;
  return {
    ...template,
    payload: writer.json(payloadLabel(name), payload),
    ...(extras !== undefined && { extras: writer.extras(extras) }),
  };
}

/** Adds the field `unreadable` if the reader has failed to decrypt a value since the last record. */
export function withFault<Record extends object>(reader: ValueReader, record: Record): Record {
  const unreadable = reader.takeFault();
  return unreadable ? { ...record, unreadable } : record;
}

/** The payload of a failure handler's job is built by the store, from the stored values of the failed job. */
export function readPayload(reader: ValueReader, name: string, stored: unknown): unknown {
  if (!name.endsWith(FAILURE_SUFFIX) || !isPlainObject(stored))
    return reader.json(payloadLabel(name), stored);
  const { payload, error, job } = stored as Partial<StoredFailure>;
  return {
    ...stored,
    payload: reader.json(payloadLabel(name.slice(0, -FAILURE_SUFFIX.length)), payload),
    error: typeof error === 'string' ? reader.error(error) : error,
    job: job && { ...job, metadata: reader.metadata(job.metadata) },
  };
}

export function readClaimedJob(reader: ValueReader, job: ClaimedJob): ClaimedJob {
  return withFault(reader, {
    ...job,
    payload: readPayload(reader, job.name, job.payload),
    metadata: reader.metadata(job.metadata),
    lastError: reader.error(job.lastError),
    ...(job.trace && { trace: withBaggage(job.trace, (text) => reader.text('baggage', text)) }),
  });
}

export function readJobView(reader: ValueReader, job: JobView): JobView {
  return withFault(reader, {
    ...job,
    payload: readPayload(reader, job.name, job.payload),
    metadata: reader.metadata(job.metadata),
    ...reader.result(job.result),
    progress: reader.json('progress', job.progress),
    error: reader.error(job.error),
  });
}

export function readEnded<Answer extends EndedAnswer>(reader: ValueReader, answer: Answer): Answer {
  if (answer.ended.length === 0) return answer;
  const ended = answer.ended.map((job) => {
    const progress = unlessFault(reader, reader.json('progress', job.progress));
    return withFault(reader, {
      ...job,
      ...reader.result(job.result),
      error: reader.error(job.error),
      ...(job.progress !== undefined && { progress }),
    });
  });
  return { ...answer, ended };
}

/**
 * Leaves out the values that cannot be decrypted. The job then gets a mark that no store returns, so that the next poll
 * reads the job again.
 */
export function readLiveJob(reader: ValueReader, job: LiveJob): LiveJob {
  const progress = unlessFault(reader, reader.json('progress', job.progress));
  const error = unlessFault(reader, reader.headline(job.error));
  const isWhole = (progress === undefined) === (job.progress === undefined) && !error === !job.error;
  return { ...job, progress, error, mark: isWhole ? job.mark : INCOMPLETE_MARK };
}

function unlessFault<Value>(reader: ValueReader, value: Value): Value | undefined {
  return reader.takeFault() ? undefined : value;
}

export function readExecution(reader: ValueReader, execution: ExecutionView): ExecutionView {
  const [error, lateError] = [reader.error(execution.error), reader.error(execution.lateError)];
  return withFault(reader, { ...execution, error, lateError });
}

export function readRecord(reader: ValueReader, record: StepRecord): StepRecord {
  const { value, error } = record;
  return {
    ...record,
    ...(value !== undefined && { value: readRecordValue(reader, record, value) }),
    ...(error !== undefined && { error: reader.error(error) }),
  };
}

/** The argument and the result are JSON text. */
export function readRecordValue(
  reader: ValueReader,
  step: Pick<StepRecord, 'name' | 'kind'>,
  stored: string,
): string {
  if (!isWrittenByStore(step) || !stored.startsWith('{')) return reader.jsonText('step value', stored);
  const value: unknown = JSON.parse(stored);
  const read = readStepValue(reader, step, value);
  return read === value ? stored : JSON.stringify(read);
}

/** Works like `readRecordValue` if the record's kind is unknown. A store writes an ended wait as `{ key, value }`. */
export function readResult(reader: ValueReader, name: string, stored: string): string {
  return readRecordValue(reader, { name, kind: /^\{"key" ?:/.test(stored) ? 'wait' : 'step' }, stored);
}

export function readStepInfo(reader: ValueReader, step: StepInfo): StepInfo {
  const value = readStepValue(reader, step, step.value);
  return withFault(reader, { ...step, value, error: reader.error(step.error) });
}

/** A store builds two kinds of value itself: it copies a signal into a wait, and a job's error into the note `@undo`. */
function isWrittenByStore({ name, kind }: Pick<StepRecord, 'name' | 'kind'>): boolean {
  return kind === 'wait' || name === NOTES.undo;
}

function readStepValue(
  reader: ValueReader,
  step: Pick<StepRecord, 'name' | 'kind'>,
  stored: unknown,
): unknown {
  if (!isWrittenByStore(step) || !isPlainObject(stored)) return reader.json('step value', stored);
  const field = step.kind === 'wait' ? 'value' : 'error';
  const copied = stored[field];
  if (typeof copied !== 'string') return stored;
  return { ...stored, [field]: field === 'value' ? reader.json('signal', copied) : reader.error(copied) };
}

export function readTemplate(reader: ValueReader, template: JobTemplate): JobTemplate {
  const { name, payload, extras } = template;
  return withFault(reader, {
    ...template,
    payload: reader.jsonText(payloadLabel(name), payload),
    ...(extras !== undefined && { extras: reader.extras(extras) }),
  });
}

export function readFacts(reader: ValueReader, facts: JobFacts): JobFacts {
  const withError = <Fact extends { readonly error?: string | undefined }>(fact: Fact): Fact =>
    typeof fact.error === 'string' ? { ...fact, error: reader.error(fact.error) } : fact;
  const { job, steps, lastExecution } = facts;
  const undo = steps?.undo && { undo: withError(steps.undo) };
  return {
    ...facts,
    job: withError(job),
    ...(lastExecution && { lastExecution: withError(lastExecution) }),
    ...(steps && { steps: { ...steps, ...undo, records: steps.records.map(withError) } }),
  };
}
