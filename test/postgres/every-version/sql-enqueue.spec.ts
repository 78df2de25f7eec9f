import { describe, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import { defineJob, defineLimit, type JobContext, RatchetBuckets } from 'nestjs-ratchet';
import type pg from 'pg';
import { z } from 'zod';
import { decode } from '../../../lib/cluster/coordinators/coordinator-message.js';
import type { EnqueueItemOptions } from '../../../lib/jobs/definition/enqueue-options.js';
import { PLAIN_ATTRIBUTES } from '../../../lib/jobs/definition/job-attributes.js';
import { JOB_LIMITS } from '../../../lib/jobs/rules/job-rules.js';
import { RECURRENCE_KEYS } from '../../../lib/jobs/definition/recurrence.js';
import { DEFAULTS } from '../../../lib/settings/defaults.js';
import { STATUS, UNDO } from '../../../lib/stores/postgres/sql/job-codes.js';
import { MIGRATIONS } from '../../../lib/stores/postgres/migrations/index.js';
import {
  migrationSql,
  migrationTableSql,
  stepSql,
} from '../../../lib/stores/postgres/migrations/migration-sql.js';
import { quoteSchema } from '../../../lib/stores/postgres/sql/statements.js';
import { channelOf } from '../../../lib/stores/postgres/wakeups/postgres-coordinator.js';
import { MAX_DURATION_MS } from '../../../lib/support/input/values.js';
import { snippetsOf } from '../../unit/docs/markdown.js';
import { pollOption } from '../../support/poll.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { until } from '../../support/until.js';

const apps = new PostgresApps();

/** Selects one expression, which may be followed by `from (…)`. */
async function selectValue<T = string>(client: pg.Client, sql: string, parameters?: unknown[]): Promise<T> {
  return (await client.query<{ value: T }>(`select ${sql.replace(/$| from \(/, ' as value$&')}`, parameters))
    .rows[0]!.value;
}

interface Call {
  readonly name: string;
  readonly payload?: unknown;
  readonly options: Record<string, unknown>;
  /** An SQL statement that runs before the call, and changes who holds the keys. */
  readonly before?: string;
}

const longest = (length: number): string[] => [
  'x'.repeat(length),
  'é'.repeat(length),
  '🙂'.repeat(length / 2),
];
const tooLong = (length: number): unknown[] => [
  ...longest(length).map((text) => `${text}x`),
  '',
  5,
  true,
  ['a'],
];
/** Returns JSON of exactly this size, for which PostgreSQL prints further spaces. */
const sized = (bytes: number): unknown => ({ a: [1, 2], b: '", \\', c: 'x'.repeat(bytes - 31) });
const nested = (depth: number): unknown => JSON.parse('['.repeat(depth) + ']'.repeat(depth));

const DURATIONS = [
  1,
  1.5,
  90_000,
  MAX_DURATION_MS,
  '30s',
  ' 5 min ',
  '1.5H',
  '.5d',
  '2\u00a0Weeks',
  '1h30m',
  '1 hour, and 2 mins',
];
const NOT_DURATIONS = [
  -1,
  MAX_DURATION_MS + 1,
  '',
  '5',
  '1M',
  '1m 500m',
  '30m 1h',
  '-5s',
  '5s,',
  '5:30',
  '5-10',
  '@5',
  '@ 5 secs',
  'P5',
  '1e3s',
  '5300w',
  true,
  {},
];

/** The valid and the invalid values of each option. A new option does not compile until it is here. */
const VALUES: Record<
  keyof EnqueueItemOptions | 'orderKey' | 'version',
  [valid: unknown[], invalid: unknown[]]
> = {
  delay: [[0, '0', ...DURATIONS], NOT_DURATIONS],
  timeout: [DURATIONS, [0, 0.4, '0', '0s', ...NOT_DURATIONS]],
  expiresIn: [
    [1, 1.5, '1h30m', MAX_DURATION_MS],
    [0, '0s', '5', MAX_DURATION_MS + 1, true],
  ],
  runAt: [
    [new Date(0), new Date('2031-02-03T04:05:06.789Z')],
    [new Date(-1), new Date('2999-01-01'), 1_900_000_000, 'tomorrow'],
  ],
  lane: [['mail', 'a"\\b', ...longest(JOB_LIMITS.laneLength)], tooLong(JOB_LIMITS.laneLength)],
  priority: [
    ['lowest', 'low', 'normal', 'high', 'critical'],
    ['High', 3, ['high']],
  ],
  version: [
    [1, 7, JOB_LIMITS.version],
    [0, 1.5, '2', JOB_LIMITS.version + 1],
  ],
  maxRetries: [
    [0, 5, JOB_LIMITS.maxRetries],
    [-1, 0.5, '3', JOB_LIMITS.maxRetries + 1],
  ],
  backoff: [
    [
      {},
      { type: 'none' },
      { type: 'fixed', delay: '2h', jitter: 0 },
      { factor: 2 },
      { factor: 1.5, delay: 0, maxDelay: '1m', jitter: 1 },
    ],
    [
      '1s',
      { type: 'linear' },
      { type: 'fixed', factor: 2 },
      { maxDelay: 999 },
      { factor: 101 },
      { jitter: 1.1 },
      { delayMs: 1 },
    ],
  ],
  tags: [
    [[], ['b', 'a', 'b'], longest(JOB_LIMITS.tagLength), Array(JOB_LIMITS.tags).fill('t')],
    [
      'a',
      {},
      [null],
      Array(JOB_LIMITS.tags + 1).fill('t'),
      ...tooLong(JOB_LIMITS.tagLength).map((tag) => [tag]),
    ],
  ],
  metadata: [
    [{ a: null }, [RECURRENCE_KEYS.schedule], 'text', 0, false, sized(JOB_LIMITS.metadataBytes)],
    [
      sized(JOB_LIMITS.metadataBytes + 1),
      nested(1_001),
      ...Object.values(RECURRENCE_KEYS).map((key) => ({ [key]: null })),
    ],
  ],
  limitKey: [
    [42, -0.5, 1e20, 1e-6, 0, ...longest(JOB_LIMITS.keyLength)],
    ['', 'x'.repeat(JOB_LIMITS.keyLength + 1), true, {}],
  ],
  orderKey: [
    [42, 1e20, 'a\tb', ...longest(JOB_LIMITS.keyLength)],
    ['', 'x'.repeat(JOB_LIMITS.keyLength + 1), true, {}],
  ],
  businessKey: [longest(JOB_LIMITS.keyLength), tooLong(JOB_LIMITS.keyLength)],
  onConflict: [
    ['reject', 'return', 'replace'],
    ['ignore', true],
  ],
  idempotencyKey: [
    [...longest(JOB_LIMITS.keyLength), { key: 'a' }, { key: 'b', expiresIn: '30d' }],
    [...tooLong(JOB_LIMITS.keyLength), {}, { key: 1 }, { key: 'c', expiresIn: 0 }, { key: 'c', ttl: 1 }],
  ],
};

function singleValueCalls(): Call[] {
  const { payloadBytes } = DEFAULTS.limits;
  const payloads = [
    null,
    'text',
    1e21,
    1e23,
    -1.7976931348623157e308,
    1e18,
    -1e20,
    0.1 + 0.2,
    [{ a: null }],
    nested(1_000),
    nested(1_001),
  ];
  return [
    ...[
      '',
      'a#failed',
      'a#recurring',
      'a#b',
      ...longest(JOB_LIMITS.nameLength).flatMap((name) => [name, `${name}x`]),
    ].map((name) => ({ name, options: {} })),
    ...[...payloads, ...[1_001, payloadBytes, payloadBytes + 1].map(sized)].map((payload) => ({
      name: 'job',
      payload,
      options: {},
    })),
    ...Object.entries({
      ...VALUES,
      durability: [['saved'], ['later']],
      unknown: [[], [1]],
      retry: [[], [3]],
    }).flatMap(([key, values]) => values.flat().map((value) => ({ name: 'job', options: { [key]: value } }))),
    ...[{}, ...VALUES.metadata[0]].map((metadata) => ({
      name: 'job',
      options: { metadata, expiresIn: '1h' },
    })),
  ];
}

async function generatedCalls(): Promise<Call[]> {
  const sometimes = (values: unknown[]) => fc.option(fc.constantFrom(...values), { nil: undefined, freq: 2 });
  const rarely = (values: unknown[]) =>
    fc.oneof({ arbitrary: fc.constant(undefined), weight: 3 }, fc.constantFrom(...values));
  const mixed = fc.record(
    Object.fromEntries(Object.entries(VALUES).map(([key, [valid]]) => [key, rarely(valid)])),
  );
  const part = fc.tuple(
    fc.constantFrom('1', '20', '0.25', '.5', '1.'),
    fc.constantFrom('', '', ' ', '\t '),
    fc.constantFrom(
      ...'ms msecs millisecond s Sec seconds m M min minutes h hrs HOUR d days w wk weeks x'.split(' '),
    ),
    fc.constantFrom('', '', '', ' ', ' ', ',', ', ', ' and ', ', AND ', ' ,', 'and '),
  );
  const timed = fc.record({
    timeout: fc.array(part, { minLength: 1, maxLength: 3 }).map((parts) => parts.flat().join('')),
  });
  const keyed = fc.record({
    businessKey: fc.constantFrom('a', 'b', 'c', undefined),
    onConflict: sometimes(['reject', 'return', 'replace', 'replace']),
    idempotencyKey: sometimes(['a', 'b', 'c', { key: 'd', expiresIn: '1h' }]),
    priority: rarely(['lowest']),
    tags: sometimes([['tag']]),
    metadata: sometimes([{ a: 1 }]),
    // A replaced job must take each attribute into the history.
    ...Object.fromEntries(PLAIN_ATTRIBUTES.map((name) => [name, sometimes(VALUES[name][0])])),
  });
  const before = rarely([
    `update ratchet.idempotency_key set expires_at = '2000-01-01' where length(key) = 1`,
    `update ratchet.job set status = ${STATUS.running}, bucket = id where business_key = 'a'`,
    `update ratchet.job set undo = ${UNDO.owed} where business_key = 'b'`,
    `update ratchet.job set status = ${STATUS.paused} where business_key = 'c'`,
    `update ratchet.job set business_key = null where length(business_key) = 1`,
  ]);
  const payload = sometimes([{ a: 1 }, sized(2_000)]);
  const call = fc.record({
    name: fc.constant('job'),
    payload,
    options: fc.oneof(mixed, timed, keyed, keyed),
    before,
  });
  return (await fc.sample(call, { seed: 17, numRuns: 400 })) as Call[];
}

/** Makes the calls, and returns their results and every row that they wrote. Each id is replaced by the number of its call. */
async function outcomeOf(
  client: pg.Client,
  calls: readonly Call[],
  enqueue: (call: Call) => Promise<string>,
) {
  await client.query(`delete from ratchet.job; delete from ratchet.job_history; delete from ratchet.job_payload;
                      delete from ratchet.idempotency_key`);
  const numbers = new Map<string, number>();
  const results: string[] = [];
  for (const [index, call] of calls.entries()) {
    if (call.before) await client.query(call.before);
    const result = await enqueue(call).catch((error: unknown) => (error as Error).message.split(':')[0]!);
    if (!numbers.has(result)) numbers.set(result, index);
    results.push(`${index} ${JSON.stringify(call.options).slice(0, 200)}: ${result}`);
  }
  // TypeScript dates a job back to its call, so times are compared in minutes. The offset keeps '30s' away from where
  // rounding changes. Another test checks the milliseconds.
  const minutes = (from: string, to: string): string =>
    `round(extract(epoch from ${to} - ${from}) / 60 - 0.123)`;
  const job = `to_jsonb(j) - '{created_at,ended_at,payload}'::text[] || jsonb_build_object(
    'payload', md5(coalesce(j.payload, (select payload from ratchet.job_payload where job_id = j.id))::text),
    'isInline', j.payload is not null,
    'scheduled_at', case when j.scheduled_at in ('epoch', '2031-02-03T04:05:06.789Z') then j.scheduled_at::text
                         else ${minutes('j.created_at', 'j.scheduled_at')}::text end)`;
  const { rows } = await client.query<{ row: string }>(`
    select (${job})::text as row from ratchet.job j union all select (${job})::text from ratchet.job_history j
    union all select concat_ws(' ', key, job_id, round(${minutes('now()', 'expires_at')} / 10)) from ratchet.idempotency_key
               where expires_at > now()`);
  const numbered = (text: string): string =>
    text.replaceAll(/\w{8}-[\w-]{27}/g, (id) => `#${numbers.get(id)}`);
  return { results: results.map(numbered), rows: rows.map(({ row }) => numbered(row)).sort() };
}

describe('the SQL function enqueue', () => {
  it('accepts, rejects and stores the same jobs as enqueueNamed without a definition', async () => {
    const { scheduler } = await apps.boot({}, { worker: false });
    const client = await apps.database.connect();
    await client.query(`insert into ratchet.lane (name, disabled) values ('default', '{0}')`);
    const calls = [...singleValueCalls(), ...(await generatedCalls())];
    const expected = await outcomeOf(
      client,
      calls,
      async ({ name, payload, options }) => (await scheduler.enqueueNamed(name, payload, options)).id,
    );
    const actual = await outcomeOf(client, calls, ({ name, payload, options }) =>
      selectValue(client, 'ratchet.enqueue($1, $2, $3)', [
        name,
        JSON.stringify(payload),
        JSON.stringify(options),
      ]),
    );
    expect(actual.results).toEqual(expected.results);
    expect(actual.rows).toEqual(expected.rows);
    for (const seen of ['BUSINESS_KEY_HELD', 'PRIORITY_DISABLED', 'PAYLOAD_TOO_LARGE', 'superseded by #'])
      expect(JSON.stringify(actual)).toContain(seen);
  });

  it('takes its arguments in every usual type, under any settings of the session', async () => {
    const client = await apps.database.connect();
    await client.query(`create temp table job (id int); create temp table lane (id int); set search_path = pg_temp;
                        set standard_conforming_strings = off; set extra_float_digits = -5; set timezone = 'Asia/Tokyo'`);
    const stored = async (args: string, column: string): Promise<unknown> => {
      const id = await selectValue(client, `ratchet.enqueue(${args}) from (select 1 as a) r`);
      return selectValue(client, `(select ${column} from ratchet.jobs where id = $1)`, [id]);
    };
    const forms = (json: string): string[] =>
      ['', '::json', '::jsonb', '::text', '::varchar'].map((cast) => `'${json}'${cast}`);
    for (const payload of [...forms('{"a":1}'), 'to_jsonb(r)', 'row_to_json(r)']) {
      for (const options of ['', ', null', ...forms('{}').map((form) => `, ${form}`)])
        expect(await stored(`'job', ${payload}${options}`, 'payload')).toEqual({ a: 1 });
    }
    for (const options of forms(
      '{"lane":"mail","delay":null,"backoff":{"type":null},"idempotencyKey":null}',
    )) {
      expect(await stored(`options => ${options}, name => 'job'`, 'lane')).toBe('mail');
      expect(await stored(`'job', null, ${options}`, 'lane')).toBe('mail');
    }
    expect(await stored(`'job'`, 'payload')).toBeNull();
    expect(await stored(`'job', '1000000000000000000', 'null'`, 'payload')).toBe(1e18);
    expect(await stored(`'job', to_jsonb(1 / 3.0)`, 'payload')).toBe(1 / 3);

    const delayMs = (delay: string) =>
      stored(
        `'job', null, jsonb_build_object('delay', ${delay})`,
        '(extract(epoch from scheduled_at - created_at) * 1000)::int8::text',
      );
    expect(await delayMs(`'1w 1d 1h 1m 1s 1.5ms'`)).toBe('694861002');
    for (const style of ['postgres', 'postgres_verbose', 'iso_8601', 'sql_standard']) {
      await client.query(`set intervalstyle = ${style}`);
      expect(await delayMs(`interval '0'`)).toBe('0');
      expect(await delayMs(`interval '5 minutes'`)).toBe('300000');
      expect(await delayMs(`interval '2 days'`)).toBe('172800000');
      expect(await delayMs(`interval '1 day -1.5 seconds'`)).toBe('86398500');
      expect(await delayMs(`interval '4 years'`)).toBe(String(1_461 * 86_400_000));
      await expect(delayMs(`'@5'`)).rejects.toMatchObject({ code: '22023' });
      await expect(delayMs(`interval '-5 minutes'`)).rejects.toMatchObject({ code: '22023' });
    }
    const runAt = `'job', null, json_build_object('runAt', timestamptz '2031-01-01 00:00Z')`;
    expect(await stored(runAt, 'scheduled_at')).toEqual(new Date('2031-01-01'));
  });

  it('rejects bad input with an SQLSTATE, and a message that names the value and the fix', async () => {
    const client = await apps.database.connect();
    await client.query(`insert into ratchet.lane (name, disabled) values ('default', '{0}');
                        select ratchet.enqueue('job', null, '{"businessKey":"taken"}')`);
    const withOptions = (json: string): string => `'job', null, '${json}'`;
    const cases: [args: string, code: string, message: RegExp][] = [
      [
        'null',
        '22023',
        /^INVALID_ENQUEUE_OPTION: enqueue\(\): name must be a string of 1 to 200 characters, but it is null\.$/,
      ],
      [
        withOptions('{"dealy":null}'),
        '22023',
        /Job "job": options has the unknown key "dealy"\. Did you mean "delay"\?$/,
      ],
      [withOptions('{"run_at":1}'), '22023', /Did you mean "runAt"/],
      [withOptions('{"queue":1}'), '22023', /The known keys are delay, runAt, lane/],
      [withOptions('{"priority":"hihg"}'), '22023', /but it is the string "hihg"\. Did you mean "high"/],
      [withOptions('{"delay":"5"}'), '22023', /but it is the string "5"\. Add a unit/],
      [withOptions('{"delay":"-00:05:00"}'), '22023', /use runAt/],
      [withOptions('{"delay":"00:99:00"}'), '22023', /delay must be a duration/],
      [
        withOptions('{"runAt":"2031-01-01T00:00:00"}'),
        '22023',
        /must be a time with a time zone.*Pass a timestamptz/,
      ],
      [withOptions('{"runAt":"2031-02-31T00:00:00Z"}'), '22023', /runAt must be/],
      [withOptions('{"businessKey":7}'), '22023', /the number 7\. Cast the number to text/],
      [withOptions('{"limitKey":1e21}'), '22023', /limitKey must be .* Cast the number to text/],
      [withOptions('{"limitKey":-1e-7}'), '22023', /limitKey must be .* Cast the number to text/],
      [withOptions('{"durability":"buffered"}'), '22023', /durability cannot be used in SQL/],
      [withOptions('{"transaction":true}'), '22023', /transaction cannot be used in SQL/],
      [withOptions('[]'), '22023', /options must be a JSON object, but it is \[\]/],
      [`'job', null, interval '1 hour'`, '22P02', /options is not valid JSON/],
      [`'job', 'hello'`, '22P02', /^PAYLOAD_NOT_JSON: .*"hello".*to_jsonb/],
      [
        `'job', '{"a":[{"id":9007199254740993}]}'`,
        '22003',
        /the number 9007199254740993, which JavaScript would round.*string/,
      ],
      [`'job', '"\\u0000"'`, '22P05', /Remove that character/],
      [
        `'job', repeat('[', 200000) || repeat(']', 200000)`,
        '54000',
        /^PAYLOAD_NOT_JSON: .*deeper than 1000 levels/,
      ],
      // JavaScript prints the first id unchanged, but gives it another value. For the second, it is the other way round.
      [`'job', '{"id":1970670598291982300}'`, '22003', /1970670598291982300, which JavaScript would round/],
      [`'job', '{"id":1152921504606846976}'`, '22003', /JavaScript would round/],
      [`'job', '{"id":-18446744073709552000}'`, '22003', /JavaScript would round/],
      [`'job', '-1e999'`, '22003', /JavaScript would round/],
      [withOptions('{"metadata":[9007199254740993]}'), '22003', /metadata contains/],
      [
        `'job', to_jsonb(repeat('x', 999999))`,
        '54000',
        /^PAYLOAD_TOO_LARGE: .*1000001 bytes.*ratchet\.payload_bytes/,
      ],
      [
        withOptions('{"businessKey":"taken"}'),
        '23505',
        /^BUSINESS_KEY_HELD: .*"taken" is held by job \w{8}-.*onConflict/,
      ],
      [withOptions('{"priority":"lowest"}'), '55000', /^PRIORITY_DISABLED: .*"lowest" of lane "default"/],
    ];
    for (const [args, code, message] of cases) {
      await expect(client.query(`select ratchet.enqueue(${args})`)).rejects.toMatchObject({
        code,
        message: expect.stringMatching(message),
      });
    }
    await client.query(
      `set local ratchet.payload_bytes = 2000000; select ratchet.enqueue('job', to_jsonb(repeat('x', 999999)))`,
    );
    for (const setting of ['ratchet.payload_bytes', 'ratchet.notify']) {
      await expect(
        client.query(`set local ${setting} = 'many'; select ratchet.enqueue('job')`),
      ).rejects.toThrow(`${setting} must be`);
    }
  });

  it('waits for an open transaction that has used its key, and then returns or replaces that job', async () => {
    const [first, second] = [await apps.database.connect(), await apps.database.connect()];
    const race = async (options: object): Promise<string[]> => {
      await first.query('begin');
      const id = await selectValue(first, `ratchet.enqueue('job', null, $1)`, [options]);
      const waiting = selectValue(second, `ratchet.enqueue('job', null, $1)`, [options]);
      await apps.database.somebodyWaits();
      await first.query('commit');
      return [id, await waiting];
    };
    expect(new Set(await race({ idempotencyKey: 'a' })).size).toBe(1);
    expect(new Set(await race({ businessKey: 'a', onConflict: 'return' })).size).toBe(1);
    const ids = await race({ businessKey: 'b', onConflict: 'replace' });
    expect(
      await apps.database.query(`select id, status from ratchet.jobs where business_key = 'b' order by id`),
    ).toEqual([
      { id: ids[0], status: 'canceled' },
      { id: ids[1], status: 'pending' },
    ]);
  });

  it('rejects an idempotency key of another job name, unless 0.2.0 has stored another key over it', async () => {
    const { scheduler } = await apps.boot({}, { worker: false });
    const client = await apps.database.connect();
    const bySql = (name: string) =>
      selectValue(client, `ratchet.enqueue('${name}', '1', '{"idempotencyKey": "42"}')`);
    const byNode = () => scheduler.enqueueNamed('ship', 1, { idempotencyKey: '42', transaction: client });
    await client.query('begin');
    const id = await bySql('send');
    await expect(byNode()).rejects.toMatchObject({ code: 'IDEMPOTENCY_KEY_HELD' });
    expect(await bySql('send')).toBe(id);
    await client.query('savepoint before_error');
    await expect(bySql('ship')).rejects.toMatchObject({
      code: '23505',
      message: expect.stringMatching(/^IDEMPOTENCY_KEY_HELD.*"send".*"ship:42"/),
    });
    await client.query('rollback to before_error');
    await client.query(`update ratchet.idempotency_key set expires_at = expires_at + '1 day'`);
    expect([await bySql('ship'), (await byNode()).id]).toEqual([id, id]);
    await client.query('commit');
  });

  it('shares its keys with a role that may not read ended jobs, which gets no status', async () => {
    const { scheduler } = await apps.boot({}, { worker: false });
    const transaction = await apps.database.connect();
    const id = await selectValue(transaction, `ratchet.enqueue('send', '1', '{"idempotencyKey": "42"}')`);
    await transaction.query(`begin; create role only_enqueues; grant usage on schema ratchet to only_enqueues;
      grant all on all tables in schema ratchet to only_enqueues;
      revoke all on ratchet.dead_letter, ratchet.job_history from only_enqueues; set local role only_enqueues`);
    const Send = defineJob<number>('send');
    const item = { payload: 1, options: { idempotencyKey: '42' } };
    const handles = [
      await scheduler.enqueue(Send, 1, { ...item.options, transaction }),
      ...(await scheduler.enqueueMany(Send, [item, item], { transaction })),
    ];
    await transaction.query('rollback');
    for (const handle of handles) expect([handle.id, handle.status]).toEqual([id, undefined]);
  });

  it('gives the jobs of one statement ascending ids and due times, and scans no table for their keys', async () => {
    const client = await apps.database.connect();
    await client.query('vacuum analyze ratchet.job, ratchet.idempotency_key');
    await client.query('begin');
    const work = `(select sum(seq_tup_read + idx_tup_fetch)::int from pg_stat_xact_user_tables)`;
    const before = await selectValue<number>(client, work);
    await client.query(`
      select ratchet.enqueue('job', to_jsonb(n), jsonb_build_object('businessKey', n::text, 'idempotencyKey', n::text, 'onConflict', 'replace'))
        from generate_series(1, 500) n`);
    expect((await selectValue<number>(client, work)) - before).toBeLessThan(500);
    const { rows } = await client.query<{ id: string; payload: number; at: Date }>(
      'select id, payload, created_at as at from ratchet.job order by scheduled_at',
    );
    expect(rows.map(({ payload }) => payload)).toEqual(Array.from({ length: 500 }, (_, index) => index + 1));
    expect(rows.map(({ id }) => id)).toEqual(rows.map(({ id }) => id).sort());
    for (const { id, at } of rows) {
      expect(id).toMatch(/^.{14}7.{4}[89ab]/);
      expect(Number.parseInt(id.slice(0, 13).replace('-', ''), 16)).toBe(at.getTime());
    }
  });

  it('sends one wakeup for each lane and priority of a transaction, unless ratchet.notify is off', async () => {
    // The name of this schema's channel is too long, and is cut inside a character.
    const long = `aa"b'$ratchet$ ${'ü'.repeat(24)}`;
    await apps.database.query(migrationSql(long));
    for (const schema of ['ratchet', long]) {
      const client = await apps.database.connect();
      const heard: unknown[] = [];
      client.on('notification', ({ payload }) => heard.push(...decode(payload!)!.messages));
      await client.query(`listen ${quoteSchema(channelOf(schema))}`);
      const enqueue = `select ${quoteSchema(schema)}.enqueue`;
      await client.query(`set local ratchet.notify = off; ${enqueue}('job', null, '{"lane":"silent"}')`);
      await client.query(`${enqueue}('job', null, jsonb_build_object('delay', n / 5 * 60000)) from generate_series(0, 9) n;
                          ${enqueue}('job', null, jsonb_build_object('lane', 'a"b', 'priority', 'high', 'expiresIn', '1h'))`);
      await until(() => heard.length >= 3);
      const wakeup = { kind: 'wakeup', source: 'sql enqueue', behind: true };
      // Only a job that is due has a ticket. All nodes must learn about a delayed job.
      expect(heard).toEqual([
        { ...wakeup, lane: 'default', priority: 2, ticket: expect.any(Number) },
        { ...wakeup, lane: 'default', priority: 2 },
        { ...wakeup, lane: 'a"b', priority: 3, ticket: expect.any(Number) },
      ]);
    }
  });

  it("wakes a worker that does not poll, which applies the definition's schema and limits", async () => {
    const ran: number[] = [];
    const schema = z.object({ n: z.number(), text: z.string().default('') });
    const Ordered = defineJob('ordered', { schema, concurrency: 1 });
    const { scheduler } = await apps.boot(
      {
        echo: (payload: unknown, { metadata }: JobContext) => ({ payload, metadata }),
        ordered: [Ordered, ({ n }: { n: number }) => void ran.push(n)],
      },
      { poll: pollOption('1h') },
    );
    const client = await apps.database.connect();
    const run = async (args: string) =>
      scheduler.handle(await selectValue(client, `ratchet.enqueue(${args})`)).result();
    expect(await run(`'echo'`)).toEqual({ payload: null });
    expect(await run(`'echo', to_jsonb(repeat('é', 5000)), '{"metadata":[1]}'`)).toEqual({
      payload: 'é'.repeat(5_000),
      metadata: [1],
    });
    expect(await run(`'echo', '1', '{"delay":"200ms"}'`)).toEqual({ payload: 1 });
    await client.query(
      `select ratchet.enqueue('ordered', jsonb_build_object('n', n), '{"limitKey":7}') from generate_series(1, 25) n`,
    );
    await until(() => ran.length === 25);
    expect(ran).toEqual(Array.from({ length: 25 }, (_, index) => index + 1));
    await expect(run(`'ordered', '{"n":"one"}', '{"maxRetries":0}'`)).rejects.toThrow('PAYLOAD_INVALID');
  });

  it('expires a job, which a worker that does not poll finds although no process has used expiresIn', async () => {
    const { scheduler } = await apps.boot(
      { echo: (_: unknown, { metadata }: JobContext) => metadata },
      { poll: pollOption('1h') },
    );
    const client = await apps.database.connect();
    const run = async (options: object) =>
      scheduler.handle(await selectValue(client, `ratchet.enqueue('echo', null, $1)`, [options])).result();
    expect(await run({ expiresIn: '1h', metadata: [1] })).toEqual([1]);
    expect(await run({ expiresIn: '1h', metadata: [2], delay: 100 })).toEqual([2]);
    await expect(run({ expiresIn: '1h', runAt: new Date(0) })).rejects.toThrow('JOB_EXPIRED');
  });

  it('runs each call for a debounced definition after the period, and warns once that they are not merged', async () => {
    const ran: number[] = [];
    const Debounced = defineJob<number>('debounced', { debounce: { period: 100 } });
    const { scheduler } = await apps.boot({ debounced: [Debounced, (n: number) => void ran.push(n)] });
    await scheduler.enqueue(Debounced, 0).then((job) => job.result());
    const warnings = () => apps.lines(/not merged/);
    expect(warnings()).toEqual([]);
    const jobs = await apps.database.query<{ id: string }>(
      `select ratchet.enqueue('debounced', to_jsonb(n)) as id from generate_series(1, 3) n`,
    );
    await Promise.all(jobs.map(({ id }) => scheduler.handle(id).result()));
    expect(ran.toSorted()).toEqual([0, 1, 2, 3]);
    const early = `select from ratchet.jobs where payload <> '0' and begun_at < created_at + interval '100 ms'`;
    expect(await apps.database.query(early)).toEqual([]);
    expect(warnings()).toEqual([
      expect.stringContaining('"debounced" was enqueued without its option debounce'),
    ]);
  });

  describe.each([
    ['a debounced', { debounce: { key: () => 7, period: 100, maxWait: 100 } }],
    ['an ordered', { concurrency: { limit: 1, key: () => 7, onFailure: 'hold' } }],
    ['a shared ordered', { limits: [defineLimit('account', { concurrency: { limit: 1, key: () => 7 } })] }],
  ] as const)('with the orderKey of %s key', (_, policy) => {
    const Book = defineJob<number>('book', policy);
    const enqueue = (n: number, options: object = { orderKey: 7 }) =>
      apps.database.query(`select ratchet.enqueue('book', to_jsonb($1::int), $2)`, [n, options]);

    it.each(['are busy', 'have never run'])(
      'keeps the order of the calls while the workers %s',
      async (state) => {
        const ran: number[] = [];
        const bootWorker = () => apps.boot({ book: [Book, (n: number) => void ran.push(n)] });
        const { app, scheduler } = await apps.boot({}, { worker: false });
        await app.get(RatchetBuckets).pauseLane('default');
        if (state === 'are busy') await bootWorker();
        await enqueue(1);
        await scheduler.enqueue(Book, 2);
        await enqueue(3, { orderKey: '7', expiresIn: '1h', priority: 'low' });
        await scheduler.enqueue(Book, 4, { priority: 'high' });
        if (state === 'have never run') await bootWorker();
        await app.get(RatchetBuckets).resumeLane('default');
        await until(
          async () => (await scheduler.count({ status: 'succeeded' })) === (await scheduler.count()),
        );
        expect(ran).toEqual([1, 2, 3, 4]);
        expect(apps.lines(/orderKey/)).toEqual([]);
      },
    );

    it('wakes a worker that does not poll, which warns of a wrong key', async () => {
      const ran: number[] = [];
      await apps.boot({ book: [Book, (n: number) => void ran.push(n)] }, { poll: pollOption('1h') });
      await enqueue(1);
      await until(() => ran.length === 1);
      await enqueue(2, { orderKey: 8 });
      await until(() => ran.length === 2);
      expect(apps.lines(/orderKey/)).toEqual([
        expect.stringContaining('"8", but its definition computes the key "7"'),
      ]);
    });
  });

  it('wakes a worker without limits for a job with an orderKey, which it warns of', async () => {
    const name = '📕'.repeat(100);
    let runs = 0;
    await apps.boot({ book: [defineJob(name), () => void (runs += 1)] }, { poll: pollOption('1h') });
    await apps.database.query(`select ratchet.enqueue($1, options => '{"orderKey":"a"}')`, [name]);
    await until(() => runs === 1);
    expect(apps.lines(/neither debounce nor an ordered limit/)).toHaveLength(1);
  });

  describe('after migration 20, with the roles of 0.2.0', () => {
    /** Calls `check` with a function that runs SQL as a role, which got `grants` while the schema was at version 19. */
    async function withRole(
      grants: string,
      check: (run: (sql: string) => Promise<unknown>, role: string) => Promise<void>,
    ): Promise<void> {
      const client = await apps.database.connect();
      const role = apps.database.name;
      const steps = MIGRATIONS.slice(0, 19).map((step) => stepSql('old', step));
      await client.query(`create schema old; ${migrationTableSql('old')}; ${steps.join('\n')}`);
      await client.query(`create role ${role}; grant usage on schema old to ${role}`);
      try {
        await client.query(grants.replaceAll('$role', role));
        await client.query(migrationSql('old', 19));
        await client.query(`set role ${role}`);
        await check((sql) => client.query(sql), role);
      } finally {
        await client.query(`reset role; drop owned by ${role} cascade; drop role ${role}`);
      }
    }
    const ENQUEUE = `select old.enqueue('book', options => '{"orderKey":"a"}')`;
    const PRODUCER = 'grant insert on old.job to $role; grant select on old.lane to $role';
    const countChanges = async () => (await apps.database.query('select from old.line_change')).length;

    it('lets a producer use orderKey under restricted default privileges, and grants nothing else', async () => {
      const restrict = 'alter default privileges revoke execute on functions from public';
      const revoke = 'revoke execute on all functions in schema old from public';
      const execute = 'grant execute on all functions in schema old to $role';
      await withRole([restrict, revoke, execute, PRODUCER].join(';'), async (run, role) => {
        await run(`begin; ${ENQUEUE}; savepoint inner_call; ${ENQUEUE}; release inner_call; commit`);
        expect(await countChanges()).toBe(2);
        expect(
          await apps.database.query(
            `select has_function_privilege('public', 'old.place_jobs(uuid[])', 'execute') as places,
                    has_table_privilege($1, 'old.queue_rule', 'insert') as rules,
                    has_table_privilege($1, 'old.debounce_failure', 'insert') as failures`,
            [role],
          ),
        ).toEqual([{ places: false, rules: false, failures: false }]);
      });
    });

    async function connectToSchema19() {
      const client = await apps.database.connect();
      const steps = MIGRATIONS.slice(0, 19).map((step) => stepSql('old', step));
      await client.query(`create schema old; ${migrationTableSql('old')}; ${steps.join('\n')}`);
      return client;
    }

    it('has blocked the tables that get columns, and only the writes to four other tables, all from one point on', async () => {
      const client = await connectToSchema19();
      await client.query('select old.ensure_partitions(1)');
      // A table's strongest lock is the only lock that matters.
      const readLocks = () =>
        apps.database.query(
          `select mode, array_agg(distinct name order by name) as tables from (
             select distinct on (c.oid) regexp_replace(c.relname, '[0-9]{8}', 'DAY') as name, l.mode
               from pg_locks l join pg_class c on c.oid = l.relation join pg_database d on d.oid = l.database
              where d.datname = current_database() and c.relnamespace = 'old'::regnamespace and c.relkind !~* 'i'
                and l.mode !~ '^(AccessShare|RowShare|RowExclusive)Lock'
              order by c.oid, array_position('{AccessExclusiveLock,ExclusiveLock,ShareRowExclusiveLock,ShareLock}', l.mode)
           ) l group by 1 order by 1`,
        );
      const locks = [];
      await client.query('begin');
      for (const part of stepSql('old', MIGRATIONS[19]!).split(/(select \S+lock_for_migration\(\);)/)) {
        await client.query(part);
        locks.push(await readLocks());
      }
      await client.query('rollback');
      const all = [
        {
          mode: 'AccessExclusiveLock',
          tables: ['batch', 'idempotency_key', 'operator_action', 'signal', 'signal_news', 'step_wait'],
        },
        { mode: 'ShareLock', tables: ['job_history', 'job_history_DAY'] },
        { mode: 'ShareRowExclusiveLock', tables: ['dead_letter', 'job', 'limit_key'] },
      ];
      expect(locks).toEqual([[{ mode: 'ShareLock', tables: ['job_history_DAY'] }], all, all]);
    });

    it.each([
      ['job', 'signal'],
      ['signal', 'job'],
    ])('has not deadlocked with a transaction that writes %s and then %s', async (first, second) => {
      const client = await connectToSchema19();
      const app = await apps.database.connect();
      await app.query(`begin; delete from old.${first} where false`);
      const migrated = client.query(migrationSql('old', 19));
      await apps.database.somebodyWaits();
      await Promise.all([migrated, app.query(`delete from old.${second} where false; commit`)]);
      expect(await apps.database.query('select from old.migration where version = 20')).toHaveLength(1);
    });

    it('lets a worker write the new tables', async () => {
      await withRole(
        'grant select, insert, update, delete on all tables in schema old to $role',
        async (run) => {
          await run(
            `insert into old.queue_rule values ('book', '{}'); update old.queue_rule set rule = rule`,
          );
          await run(`insert into old.debounce_failure values (gen_random_uuid(), gen_random_uuid(), now())`);
          await run('delete from old.queue_rule where true; delete from old.debounce_failure where true');
        },
      );
    });

    it("queues the job of an unprivileged role that calls a function with its owner's rights", async () => {
      const create = `create function old.book() returns uuid language sql security definer as $$ ${ENQUEUE} $$`;
      await withRole(create, async (run) => {
        await run('select old.book()');
        expect(await countChanges()).toBe(1);
      });
    });

    it('lets a role that only reads change nothing through the functions that run as their owner', async () => {
      await withRole('grant select on all tables in schema old to $role', async (run) => {
        await apps.database.query(
          `${ENQUEUE}; insert into old.limit_rule (name, declared, seen_at) values ('book', '{}', now())`,
        );
        await run('select from old.queue_rule, old.debounce_failure');
        await run('select old.place_jobs(array(select id from old.job))');
        await run(`create temp table own (turn text);
          create trigger own after insert on own for each row execute function old.note_key_numbers();
          insert into own values ('book')`);
        expect([
          await countChanges(),
          await apps.database.query('select from old.limit_rule where has_key_numbers'),
        ]).toEqual([1, []]);
      });
    });
  });

  it('runs the examples in the manual, and needs only the grants that the manual lists', async () => {
    const client = await apps.database.connect();
    // Roles belong to the server, not to the test's database.
    const role = apps.database.name;
    const examples = snippetsOf('docs/postgresql.md', 'sql').filter(({ mark }) => mark === 'enqueue');
    for (const { code } of examples) await client.query(code.replaceAll('app_producer', role));
    try {
      expect(
        await apps.database.query(`select payload from ratchet.jobs where name = 'order.confirm'`),
      ).toEqual([{ payload: { id: 4711, email: 'ada@example.com' } }]);
      await client.query(`set role ${role}`);
      const enqueue = (options: object) =>
        selectValue(client, `ratchet.enqueue('job', to_jsonb(repeat('x', 2000)), $1)`, [options]);
      const id = await enqueue({ businessKey: 'a' });
      for (let n = 0; n < 2; n += 1)
        expect(await enqueue({ businessKey: 'a', onConflict: 'return', idempotencyKey: 'a' })).toBe(id);
      const ship = (options: object) => selectValue(client, `ratchet.enqueue('ship', null, $1)`, [options]);
      for (const onConflict of ['return', 'replace'])
        await expect(ship({ businessKey: 'a', onConflict, idempotencyKey: 'ship' })).rejects.toThrow(
          /^BUSINESS_KEY_HELD.*another name: "job"/,
        );
      await enqueue({ tenant: 'a', businessKey: 'b', idempotencyKey: 'b' });
      await enqueue({ businessKey: 'c', idempotencyKey: 'c' });
      expect(await ship({ idempotencyKey: 'ship' })).not.toBe(id);
      await enqueue({ expiresIn: '1h' });
      await expect(enqueue({ businessKey: 'a', onConflict: 'replace' })).rejects.toMatchObject({
        code: '42501',
      });
      await apps.database.query(
        `revoke select on ratchet.job from ${role}; revoke all on ratchet.idempotency_key from ${role}`,
      );
      await enqueue({});
      await enqueue({ orderKey: 'a' });
    } finally {
      await client.query(`reset role; drop owned by ${role}; drop role ${role}`);
    }
  });
});
