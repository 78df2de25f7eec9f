import { randomBytes, randomUUID } from 'node:crypto';
import { afterEach, describe, expect, it, jest } from '@jest/globals';
import type { StandardSchemaV1 } from '@standard-schema/spec';
import { z } from 'zod';
import { makeDefinition } from '../../../lib/jobs/definition/define-job.js';
import type { JobDefinition } from '../../../lib/jobs/definition/job-definition.js';
import { STEPS_MARK } from '../../../lib/jobs/definition/steps.js';
import { EXTRAS_KEY } from '../../../lib/jobs/values/job-extras.js';
import type { Pins } from '../../../lib/jobs/values/pins.js';
import { decodeStored } from '../../../lib/jobs/values/stored-payload.js';

const key = z.string().default(() => randomUUID());
const DAY_MS = 86_400_000;

async function decode(definition: JobDefinition, payload: unknown, pins?: Pins, version = 1) {
  const metadata = { [EXTRAS_KEY]: { pins: pins && JSON.stringify(pins) } };
  return await decodeStored(definition, { payload: structuredClone(payload), version, metadata });
}

describe('a payload with generated values', () => {
  afterEach(() => void jest.useRealTimers());

  class OrderId {
    constructor(readonly text: string) {}
  }

  it.each<[string, StandardSchemaV1, unknown]>([
    ['a missing payload', key, null],
    [
      'a default object',
      z.object({ auth: z.object({ key, realm: z.string().default('a') }).prefault({}) }),
      {},
    ],
    [
      'a record',
      z.record(z.string(), z.object({ key })),
      Object.fromEntries(Array.from({ length: 300 }, (_, n) => [`k${n}`, {}])),
    ],
    ['a timestamp', z.object({ until: z.number().default(() => Date.now() + DAY_MS) }), {}],
    ['a day', z.object({ day: z.string().default(() => new Date().toISOString().slice(0, 10)) }), {}],
    ['a coerced Date', z.object({ at: z.coerce.date().default(() => new Date()) }), {}],
    [
      'a time that becomes a Date',
      z.object({
        at: z
          .number()
          .default(() => Date.now() + DAY_MS)
          .transform((ms) => new Date(ms)),
      }),
      {},
    ],
    ['a default that is renamed', z.object({ key }).transform((input) => ({ token: input.key })), {}],
    [
      'a value that is derived from a default',
      z
        .object({ key })
        .transform((input) => ({ ...input, url: new URL(`https://example.com/${input.key}`) })),
      {},
    ],
    ['a time that a transform adds', z.strictObject({}).transform(() => ({ at: new Date() })), {}],
    [
      'a value in place of null',
      z.object({
        id: z
          .string()
          .nullable()
          .transform((id) => id ?? randomUUID()),
      }),
      { id: null },
    ],
    [
      'a default that becomes an instance',
      z.object({ id: key.transform((text) => new OrderId(text)) }).readonly(),
      {},
    ],
    ['a frozen output', z.object({ id: key.transform((text) => `x${text}`) }).readonly(), {}],
    [
      'bytes and a bigint',
      z.object({}).transform(() => ({ salt: randomBytes(8), n: randomBytes(8).readBigUInt64BE() })),
      {},
    ],
    [
      'an asynchronous schema',
      z.object({ key, n: z.number().transform((n) => Promise.resolve(n + 1)) }),
      { n: 1 },
    ],
  ])('is decoded alike two days later, for %s', async (_, schema, payload) => {
    jest.useFakeTimers({ now: new Date('2031-05-05T12:00:00Z') });
    const definition = makeDefinition('work', { schema });
    const first = await decode(definition, payload);
    jest.setSystemTime(Date.now() + 2 * DAY_MS);
    expect(await decode(definition, payload, first.newPins)).toStrictEqual({
      payload: first.payload,
      newPins: undefined,
    });
  });

  it('pins nothing of a record that a transform loads, nor of a renamed field', async () => {
    const user = { password: 'secret', seenAt: new Date('2026-01-01') };
    const schema = z
      .object({ created_at: z.coerce.date() })
      .transform((row) => ({ createdAt: row.created_at, user: { ...user } }));
    const { newPins } = await decode(makeDefinition('work', { schema }), { created_at: '2026-02-02' });
    expect(newPins).toBeUndefined();
  });

  it('runs the schema once for a constant default that was seen before', async () => {
    let runs = 0;
    const schema = z.object({ size: z.number().default(20) }).refine(() => ++runs);
    const definition = makeDefinition('work', { schema });
    await decode(definition, {});
    runs = 0;
    expect([await decode(definition, {}), runs]).toEqual([{ payload: { size: 20 } }, 1]);
  });

  it('is refused if the value cannot be stored', async () => {
    const schema = z.object({ link: key.transform((id) => new URL(`https://example.com/${id}`)) });
    await expect(decode(makeDefinition('work', { schema }), {})).rejects.toMatchObject({
      code: 'PAYLOAD_NOT_JSON',
      path: 'payload.link',
    });
  });

  it('keeps its default after a deploy that renames the field, or that removes another default', async () => {
    const first = await decode(makeDefinition('work', { schema: z.object({ key, trace: key }) }), {});
    const used = (first.payload as { key: string }).key;
    const upcast = (stored: { key: string }) => ({ token: stored.key });
    const renamed = makeDefinition('work', { version: 2, upcast, schema: z.object({ token: key }) });
    const strict = makeDefinition('work', { schema: z.strictObject({ key }) });
    expect((await decode(renamed, {}, first.newPins)).payload).toEqual({ token: used });
    expect((await decode(strict, {}, first.newPins)).payload).toEqual({ key: used });
  });
});

describe('a payload without a version', () => {
  type Old = Record<string, never>;
  const toCents = (old: Old) => ({ cents: old['euros']! * 100 });
  const split = (old: { name: string }) => ({ names: old.name.split(' ') });
  const names = z.object({ names: z.array(z.string()) });
  const metadata = { [EXTRAS_KEY]: { hasNoVersion: true } };

  it.each<[string, unknown, unknown, StandardSchemaV1 | undefined, number | string]>([
    ['upcast renames its field', { euros: 1 }, toCents, undefined, 1],
    ['upcast would make NaN of its field', { cents: 1 }, toCents, undefined, 2],
    [
      'upcast would put "undefined" into its field',
      { to: 'a' },
      (old: Old) => ({ to: `${old['user']}@x` }),
      undefined,
      2,
    ],
    ['upcast only adds a field', { n: 1 }, (old: Old) => ({ ...old, unit: 'px' }), undefined, 1],
    ['upcast leaves it alone', { n: 1 }, (old: Old) => old, undefined, 2],
    [
      'upcast would overwrite a field',
      { unit: 'em' },
      () => ({ unit: 'px' }),
      undefined,
      'PAYLOAD_UPCAST_FAILED',
    ],
    [
      'upcast would add one field and ruin another',
      { cents: 1 },
      (old: Old) => ({ ...toCents(old), unit: 'EUR' }),
      undefined,
      'PAYLOAD_UPCAST_FAILED',
    ],
    ['upcast misses a field, and the schema accepts it', { names: [] }, split, names, 2],
    [
      'upcast misses a field, and there is no schema',
      { names: [] },
      split,
      undefined,
      'PAYLOAD_UPCAST_FAILED',
    ],
    [
      'upcast has an outage',
      { names: [] },
      () => Promise.reject(new Error('down')),
      names,
      'PAYLOAD_UPCAST_FAILED',
    ],
    ['the schema accepts it only after upcast', { name: 'a b' }, split, names, 1],
    ['the schema accepts neither reading', { names: 1 }, (old: Old) => old, names, 'PAYLOAD_INVALID'],
  ])('is read by what fits if %s', async (_, payload, upcast, schema, expected) => {
    const definition = makeDefinition('work', { version: 2, upcast, schema });
    const found = await Promise.resolve(decodeStored(definition, { payload, version: 1, metadata })).then(
      ({ newPins }) => newPins?.version,
      (error: unknown) => (error as { code: string }).code,
    );
    expect(found).toBe(expected);
  });

  it('stays version 1 if a handler without upcast has started its workflow', async () => {
    const definition = makeDefinition('work', { version: 2, upcast: (n: number) => n * 100 });
    expect((await decodeStored(definition, { payload: 3, version: STEPS_MARK + 1, metadata })).payload).toBe(
      300,
    );
  });
});
