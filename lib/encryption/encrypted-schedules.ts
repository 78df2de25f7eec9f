/**
 * Wraps a `ScheduleStore`, so that the payload and the context of a schedule are stored encrypted. The engine compares
 * the decrypted values, so a new nonce does not make a schedule look changed. The store copies the envelopes into the
 * schedule's jobs, so firing needs no key.
 */
import { type JobTemplate, needsDataKey } from '../jobs/definition/recurrence.js';
import {
  mapWrittenRows,
  type OccurrenceOutcome,
  type ScheduleSpec,
  type ScheduleStore,
  type SchedulesWithin,
  type ScheduleWrite,
  type StoredSchedule,
  type TriggerRequest,
  type WriteOutcome,
} from '../store/schedules/schedule-store.js';
import { withMembers } from '../support/with-members.js';
import type { Cipher, EncryptedStoreParts } from './cipher.js';
import { ENVELOPE_PREFIX } from '../store/data-keys/data-key-store.js';
import { readTemplate, storedTemplate } from './records.js';
import { payloadLabel, PLAIN_WRITER, type ValueWriter } from './values.js';
import type { ScheduleWrappers, WithinWrappers, Wrapped } from './wrap-store.js';

export function encryptedSchedules(given: ScheduleStore, parts: EncryptedStoreParts): ScheduleStore {
  const { cipher, optionCheck } = parts;
  const store = optionCheck?.guardSchedules(given) ?? given;
  const within = store.within?.bind(store);
  return withMembers(store, {
    ...valueWrappers(store, parts),
    within:
      within &&
      (async (transaction) => {
        const inside = await within(transaction);
        return withMembers(inside, {
          ...valueWrappers(inside, parts, transaction),
          trigger: (request) => trigger(inside, request, parts, transaction),
        } satisfies WithinWrappers<Wrapped>);
      }),
    trigger: (request) => trigger(store, request, parts),
    async due(request) {
      const answer = await store.due(request);
      const hasChanged = cipher.keys.isConfigured && (await encryptOlder(store, answer.due, parts));
      return hasChanged ? store.due(request) : answer;
    },
  } satisfies ScheduleWrappers<Wrapped>);
}

async function trigger(
  store: SchedulesWithin,
  request: TriggerRequest,
  parts: EncryptedStoreParts,
  transaction?: unknown,
): Promise<OccurrenceOutcome | undefined> {
  const { cipher, guardsWrites } = parts;
  if (!guardsWrites) return store.trigger(request);
  const { id, payload, derived } = request;
  const found = await store.find({ id });
  const schedules = found.row ? [found.row] : [];
  await encryptOlder(store, schedules, parts);
  const [row] = await readRows(cipher, schedules);
  if (!row || payload === undefined) return store.trigger(request);
  // The run would inherit the schedule's context, which must not be lost.
  if (derived && row.template.unreadable) throw row.template.unreadable;
  return cipher.write((forAll) => {
    const writer = writerFor(row.template, forAll, parts);
    return store.trigger({
      ...request,
      payload: writer.json(payloadLabel(row.template.name), payload),
      ...(derived?.extras && { derived: { ...derived, extras: writer.extras(derived.extras) } }),
    });
  }, transaction);
}

function valueWrappers(
  store: SchedulesWithin,
  parts: EncryptedStoreParts,
  transaction?: unknown,
): Omit<WithinWrappers<Wrapped>, 'trigger'> {
  const { cipher } = parts;
  return {
    async byIds(ids) {
      const found = await store.byIds(ids);
      return { ...found, schedules: await readRows(cipher, found.schedules) };
    },
    async find(key) {
      const { now, row } = await store.find(key);
      return { now, row: row && (await readRows(cipher, [row]))[0] };
    },
    list: async (request) => readRows(cipher, await store.list(request)),
    async write(writes) {
      const outcomes = await write(store, writes, parts, transaction);
      if (!writes.some(({ wantsRow }) => wantsRow)) return outcomes;
      return cipher.read((reader) =>
        mapWrittenRows(outcomes, (row) => ({ ...row, template: readTemplate(reader, row.template) })),
      );
    },
  };
}

async function write(
  store: SchedulesWithin,
  writes: readonly ScheduleWrite[],
  parts: EncryptedStoreParts,
  transaction: unknown,
): Promise<readonly WriteOutcome[]> {
  // Such a template holds placeholders, which would replace the real payload and context.
  for (const { spec } of writes) if (spec.template.unreadable) throw spec.template.unreadable;
  if (!parts.guardsWrites) return store.write(writes);
  const send = (forAll: ValueWriter) => {
    const stored = writes.map(({ spec, ...rest }) => {
      const template = storedTemplate(writerFor(spec.template, forAll, parts), spec.template);
      return { ...rest, spec: { ...spec, template } };
    });
    return store.write(stored);
  };
  return writes.some(({ spec }) => needsDataKey(spec.template))
    ? parts.cipher.write(send, transaction)
    : send(PLAIN_WRITER);
}

async function readRows<Row extends StoredSchedule>(
  cipher: Cipher,
  rows: readonly Row[],
): Promise<readonly Row[]> {
  return cipher.read((reader) =>
    rows.map((row) => ({ ...row, template: readTemplate(reader, row.template) })),
  );
}

function writerFor(
  template: JobTemplate,
  forAll: ValueWriter,
  { handlers }: EncryptedStoreParts,
): ValueWriter {
  const isPlain = template.isPlain ?? handlers.find(template.name)?.definition.encrypted === false;
  return isPlain ? PLAIN_WRITER : forAll;
}

/**
 * Encrypts the schedules that are about to create a job, if they were stored before encryption started. They would
 * otherwise create plain jobs for ever. Only a process with the job's handler does this, because no other process knows
 * whether the definition opts out. Returns true if a schedule was written.
 */
async function encryptOlder(
  store: SchedulesWithin,
  firing: readonly ScheduleSpec[],
  { cipher, handlers }: EncryptedStoreParts,
): Promise<boolean> {
  const older = firing.filter(({ template }) => {
    const definition = handlers.find(template.name)?.definition;
    return definition !== undefined && definition.encrypted !== false && hasPlainValue(template);
  });
  const writer = older.length > 0 ? cipher.writerNow() : undefined;
  if (!writer?.encrypts) return false;
  const { schedules } = await store.byIds(older.map(({ id }) => id));
  const rows = await readRows(cipher, schedules);
  const writes = rows
    .filter(({ template, fault }) => !template.unreadable && fault === undefined)
    .map((row) => ({
      spec: { ...row, template: storedTemplate(writer, row.template) },
      revision: row.revision,
      anchor: row.anchor,
      nextAt: 'keep' as const,
    }));
  return writes.length > 0 && (await store.write(writes)).includes('written');
}

function hasPlainValue({ payload, extras }: JobTemplate): boolean {
  const isPayloadPlain = payload !== 'null' && !payload.startsWith(`"${ENVELOPE_PREFIX}`);
  return isPayloadPlain || (extras !== undefined && 'context' in (JSON.parse(extras) as object));
}
