import { describe, expect, it, jest } from '@jest/globals';
import { DataSource } from 'typeorm';
import type { RatchetErrorOf } from '../../../lib/errors/catalogue.js';
import {
  RatchetModule,
  type RatchetModuleAsyncOptions,
  type RatchetModuleOptions,
} from '../../../lib/nest/ratchet.module.js';
import { redactSecrets } from '../../../lib/support/logging/redact-secrets.js';
import { type RatchetOptions } from '../../../lib/nest/root-options.js';
import { type ResolvedOptions, resolveOptions } from '../../../lib/nest/resolve-options.js';
import { standaloneContext } from '../../../lib/store/standalone-context.js';
import { databaseOf } from '../../support/database-choice.js';

const DATABASE = { dataSource: 'default' };

function resolve(options: object): ResolvedOptions {
  return resolveOptions({ ...DATABASE, ...options });
}

function problems(options: unknown): string[] {
  try {
    resolveOptions(options as RatchetOptions);
  } catch (error) {
    expect(error).toMatchObject({ code: 'INVALID_OPTION' });
    return (error as RatchetErrorOf<'INVALID_OPTION'>).problems.map(
      ({ option, problem }) => `${option} ${problem}`,
    );
  }
  return [];
}

function problemsWith(options: object): string[] {
  return problems({ ...DATABASE, ...options });
}

/** An object that cannot be read to the end. */
function trap(): object {
  return Object.defineProperty({}, 'schema', {
    enumerable: true,
    get: () => {
      throw new Error('trap');
    },
  });
}

describe('RatchetModule.forRoot', () => {
  const { forRoot, forRootAsync } = {
    forRoot: (options: unknown) => RatchetModule.forRoot(options as RatchetModuleOptions),
    forRootAsync: (options: unknown) => RatchetModule.forRootAsync(options as RatchetModuleAsyncOptions),
  };
  const refusal = (...problems: string[]) =>
    expect.objectContaining({
      code: 'INVALID_OPTION',
      problems: problems.map((problem) => ({
        option: problem.split(': ')[0],
        problem: expect.stringContaining(problem.split(': ')[1] ?? ''),
      })),
    });

  it.each([[undefined], [null], ['postgres://me:secret@db/shop'], [[]]])(
    'throws immediately for the options %j',
    (options) => {
      expect(() => forRoot(options)).toThrow(
        refusal('options: must be an object that sets at least a database'),
      );
      expect(() => forRootAsync(options)).toThrow(refusal('options: must come from a factory'));
    },
  );

  it('reports all invalid module-level options in one error', () => {
    const wrong = { isGlobal: 'yes', imports: 5, extraProviders: {}, clock: 5 };
    const problems = refusal(
      'isGlobal: "yes"',
      'imports: but it is the number 5',
      'extraProviders: {}',
      'clock: but it is the number 5',
    );
    expect(() => forRoot({ ...DATABASE, ...wrong })).toThrow(problems);
    expect(() => forRootAsync({ useFactory: () => DATABASE, ...wrong })).toThrow(problems);
    expect(() => forRootAsync({ useFactory: 5 })).toThrow(refusal('options: must come from a factory'));
  });

  it('reports options that throw when they are read', () => {
    expect(() => forRoot(trap())).toThrow(refusal('options: cannot be read, because reading it threw'));
    expect(problems(trap())).toEqual([expect.stringContaining('reading it threw an error: trap')]);
    expect(problemsWith({ lanes: new Proxy({}, { ownKeys: () => ['a', 'a'] }) })).toHaveLength(1);
  });
});

describe('resolveOptions', () => {
  it('fills in the documented defaults, in milliseconds', () => {
    expect(resolve({})).toEqual({
      engine: {
        worker: true,
        concurrency: 10,
        lanes: new Map(),
        maxRetries: 12,
        backoff: { type: 'exponential', delayMs: 1_000, maxDelayMs: 3_600_000, jitter: 0.2 },
        priorityBoostMs: 900_000,
        poll: {
          burstMs: 500,
          minMs: 2_000,
          maxMs: 10_000,
          deepIdleMs: 60_000,
          deepIdleAfterMs: 300_000,
        },
        heartbeat: { baseMs: 10_000, graceMs: 30_000, stallMs: 300_000 },
        fallbackAfterMs: 150_000,
        maxCrashRedeliveries: 3,
        recurring: { convergenceMs: 2_592_000_000 },
        drainTimeoutMs: 25_000,
        permitGraceMs: 60_000,
        shutdownSignals: true,
        keepLogs: false,
        limits: {
          payloadBytes: 1_000_000,
          resultBytes: 256_000,
          errorBytes: 16_000,
          logLines: 1_000,
          logBytes: 256_000,
        },
        retention: {
          historyMs: 604_800_000,
          historyBytes: 20_000_000_000,
          executionsMs: 2_592_000_000,
          deadLetterMs: 2_592_000_000,
        },
      },
      store: { database: { kind: 'dataSource', dataSource: 'default' } },
      nodeId: undefined,
      overrides: { jobs: expect.objectContaining({ isEmpty: true }), schedules: new Map() },
      schema: 'ratchet',
      migrations: 'auto',
      idempotencyExpiryMs: 86_400_000,
      intake: { jobs: 10_000, bytes: 16_000_000 },
      pool: { exchange: 1, client: 4 },
      startup: { onDatabaseDown: 'wait', timeoutMs: 60_000 },
      enhancers: { interceptors: false, guards: false },
      recurringTimeZone: 'UTC',
      redact: redactSecrets,
      silenceWarnings: [],
      adoptCron: false,
      readiness: { requireDatabase: false },
      transaction: undefined,
    });
  });

  it('uses the given values, and treats undefined as not given', () => {
    const transaction = () => undefined;
    const resolved = resolve({
      worker: false,
      nodeId: 'pod-0',
      schema: 'jobs_2',
      concurrency: 3,
      lanes: {
        mail: { concurrency: 2, reserved: 1, bufferSize: 50, buckets: 4 },
        video: { buckets: { critical: 5, lowest: 0 } },
      },
      buckets: 2,
      backoff: { type: 'fixed', delay: '5s' },
      priorityBoost: 0,
      drainTimeout: undefined,
      retention: { history: '1d' },
      startup: { onDatabaseDown: 'fail' },
      transaction,
    });
    expect(resolved).toMatchObject({
      nodeId: 'pod-0',
      schema: 'jobs_2',
      pool: { client: 2 },
      startup: { onDatabaseDown: 'fail', timeoutMs: 60_000 },
      transaction,
      engine: {
        worker: false,
        priorityBoostMs: 0,
        drainTimeoutMs: 25_000,
        backoff: { type: 'fixed', delayMs: 5_000 },
        retention: { historyMs: 86_400_000, executionsMs: 2_592_000_000 },
      },
    });
    expect([...resolved.engine.lanes]).toEqual([
      ['default', { concurrency: 3, reserved: 0, bufferSize: 2_000, buckets: 2 }],
      ['mail', { concurrency: 2, reserved: 1, bufferSize: 50, buckets: 4 }],
      [
        'video',
        {
          concurrency: 3,
          reserved: 0,
          bufferSize: 2_000,
          buckets: { lowest: 0, low: 1, normal: 1, high: 1, critical: 5 },
        },
      ],
    ]);
  });

  it.each([true, false, 'drain'] as const)('accepts worker: %j', (worker) => {
    const resolved = resolve({ worker });
    expect(resolved.engine.worker).toBe(worker);
    expect(resolved.pool.client).toBe(worker === false ? 2 : 4);
  });

  it('reports all problems at once, each with its key, value and what is allowed', () => {
    const found = problemsWith({
      concurrency: -1,
      poll: { min: '2 secnds', max: '400ms' },
      migrations: 'yes',
      worker: 'no',
      schema: 'Ratchet; drop table x',
      nodeId: 'x'.repeat(65),
      backoff: { jitter: 2 },
      limits: { payloadBytes: 1.5 },
      pool: { exchange: 0 },
      transaction: {},
    });
    expect(found).toEqual([
      `worker must be true, 'drain' or false, but it is the string "no".`,
      'concurrency must be a whole number from 1 to 10000, but it is the number -1.',
      'backoff.jitter must be a number from 0 to 1, but it is the number 2.',
      expect.stringMatching(
        /^poll.min must be a duration of at least 20ms and at most 1h \(a number of milliseconds, or a string such as .*\), but it is the string "2 secnds"\.$/,
      ),
      'poll.max must be at least as long as poll.min (2000 ms), but it is 400 ms.',
      'limits.payloadBytes must be a whole number from 100 to 100000000, but it is the number 1.5.',
      expect.stringMatching(/^nodeId must be a string of 1 to 64 characters.*, but it is the string "x{65}"/),
      expect.stringMatching(/^schema must be .*, but it is the string "Ratchet; drop table x"/),
      `migrations must be 'auto', 'check' or 'off', but it is the string "yes".`,
      'pool.exchange must be a whole number from 1 to 50, but it is the number 0.',
      expect.stringMatching(/^transaction must be .*, but it is \{\}/),
    ]);
  });

  it('puts every problem into the message', () => {
    expect(() => resolve({ concurrency: 0, maxRetries: -1 })).toThrow(
      /concurrency .* the number 0\.\n.*maxRetries .* the number -1/,
    );
  });

  it.each([
    [{ concurency: 5 }, 'concurency is not a known option. Did you mean concurrency?'],
    [{ retention: { histori: '1d' } }, 'retention.histori is not a known option. Did you mean history?'],
    [
      { lanes: { mail: { concurrencyy: 1 } } },
      'lanes.mail.concurrencyy is not a known option. Did you mean concurrency?',
    ],
    [{ pool: { xyz: 1 } }, 'pool.xyz is not a known option. The options are client and exchange.'],
    [{ backoff: { dealy: '1s' } }, 'backoff.dealy is not a known key. Did you mean delay?'],
  ])('rejects the unknown key in %j', (options, problem) => {
    const [found] = problemsWith(options);
    expect(found?.replace('"1s"', "'1s'")).toBe(problem);
  });

  it('rejects a coordinator from the options factory, and says to pass it to forRootAsync', () => {
    expect(problemsWith({ coordinator: class {} })).toEqual([
      'coordinator cannot be returned by the options factory, because Nest needs it before the factory runs. ' +
        'Pass it to forRootAsync, next to useFactory, useClass or useExisting.',
    ]);
  });

  it.each([
    [{ schema: 'pg_jobs' }],
    [{ schema: '1st' }],
    [{ schema: 'information_schema' }],
    [{ schema: 'x'.repeat(49) }],
    [{ nodeId: '' }],
    [{ nodeId: 'a\u0000b' }],
    [{ concurrency: 1.5 }],
    [{ concurrency: Number.NaN }],
    [{ lanes: { '': {} } }],
    [{ lanes: { mail: 5 } }],
    [{ lanes: [] }],
    [{ lanes: { mail: { buckets: 0 } } }],
    [{ lanes: { mail: { buckets: 51 } } }],
    [{ lanes: { mail: { buckets: 'many' } } }],
    [{ lanes: { mail: { buckets: { high: -1 } } } }],
    [{ lanes: { mail: { bufferSize: 10_001 } } }],
    [{ lanes: { mail: { reserved: -1 } } }],
    [{ buckets: 0 }],
    [{ worker: 'drains' }],
    [{ priorityBoost: 5 }],
    [{ priorityBoost: -1 }],
    [{ poll: { burst: '0s' } }],
    [{ poll: { burst: '3s' } }],
    [{ poll: { max: '2m' } }],
    [{ poll: { interval: '2s' } }],
    [{ poll: '2s' }],
    [{ drainTimeout: 'soon' }],
    [{ retention: { history: 0 } }],
    [{ retention: { historyBytes: 999_999 } }],
    [{ retention: { historyBytes: '20GB' } }],
    [{ retention: { historyBytes: Infinity } }],
    [{ retention: null }],
    [{ startup: { onDatabaseDown: 'panic' } }],
    [{ limits: { resultBytes: 2_000_000 } }],
    [{ recurring: { timeZone: 'Europe/Lisbom' } }],
    [{ recurring: { timeZone: '' } }],
    [{ recurring: { convergence: '31d' } }],
    [{ recurring: { timezone: 'UTC' } }],
  ])('rejects %j', (options) => {
    expect(problemsWith(options)).toHaveLength(1);
  });

  it.each<[object, string]>([
    [
      { concurrency: 5, lanes: { mail: { concurrency: 6 } } },
      'lanes.mail.concurrency must be at most 5, the concurrency of the node, but it is 6. Lower this value, or raise the top-level concurrency.',
    ],
    [
      { lanes: { mail: { concurrency: 2, reserved: 3 } } },
      'lanes.mail.reserved must be at most 2, the concurrency of the lane, but it is 3. Lower this value, or raise the concurrency of the lane.',
    ],
    [
      { lanes: { mail: { reserved: 6 }, video: { reserved: 5 }, slow: {} } },
      'lanes reserves 11 slots (lanes.mail.reserved + lanes.video.reserved), but the node has only 10 slots. Raise concurrency, or reserve fewer slots.',
    ],
    [
      { lanes: { mail: { reserved: 6 }, video: { reserved: 4 } } },
      'lanes reserves every slot of the node (concurrency is 10), so other lanes and fallback buckets could never run a job. Raise concurrency, or reserve fewer slots.',
    ],
    [
      { lanes: { mail: { buckets: { lowest: 0, low: 0, normal: 0, high: 0, critical: 0 } } } },
      'lanes.mail.buckets cannot be 0 for every priority. Give at least one priority a bucket, or remove the lane.',
    ],
    [
      { lanes: { mail: { buckets: { critcal: 1 } } } },
      'lanes.mail.buckets.critcal is not a known option. Did you mean critical?',
    ],
    [{ buckets: { hgh: 1 } }, 'buckets.hgh is not a known option. Did you mean high?'],
    [
      { buckets: 2, lanes: { default: { buckets: 3 } } },
      'lanes.default.buckets cannot be combined with the top-level option buckets. Set only one of them.',
    ],
  ])('rejects %j and says how to fix it', (options, problem) => {
    expect(problemsWith(options)).toEqual([problem]);
  });

  describe('the database options', () => {
    it.each([
      [
        {},
        "are all missing. With TypeORM, set { dataSource: 'default' }. With another PostgreSQL client, set " +
          '{ connection: process.env.DATABASE_URL }. For MongoDB, set { store: mongoStore({ url }) }',
      ],
      [
        { dataSource: 'default', database: 'embedded' },
        'are alternatives. Set only one of them, but not dataSource and database together',
      ],
      [
        { dataSource: 'default', connection: 'postgres://x/y' },
        'are alternatives. Set only one of them, but not dataSource and connection together',
      ],
    ])('need exactly one of dataSource, connection and database: %j', (options, found) => {
      expect(problems(options)).toEqual([`dataSource, connection, database ${found}.`]);
    });

    it.each([[undefined], [null], ['x'], [[]]])('are rejected when the options are %j', (options) => {
      expect(problems(options)).toHaveLength(1);
    });

    it('accept a name, a token or an instance as dataSource', () => {
      const token = Symbol('orders');
      const instance = new DataSource({ type: 'postgres' });
      for (const dataSource of ['default', 'orders', token, DataSource, instance]) {
        expect(databaseOf({ dataSource })).toEqual({ kind: 'dataSource', dataSource });
      }
      expect(problems({ dataSource: 5 })).toHaveLength(1);
      expect(problems({ dataSource: { type: 'postgres' } })).toHaveLength(1);
    });

    it('accept a URL or its parts as connection', () => {
      const password = () => 'secret';
      const url = 'postgres://me@db:5433/shop';
      const database = (connection: object | string) => databaseOf({ connection });
      expect(database(url)).toEqual({ kind: 'connection', settings: { url } });
      expect(database({ url, ssl: true })).toEqual({
        kind: 'connection',
        settings: { url, ssl: true },
      });
      expect(
        database({
          host: 'db',
          port: 5433,
          username: 'me',
          password,
          database: 'shop',
          extra: { keepAlive: true },
        }),
      ).toEqual({
        kind: 'connection',
        settings: {
          host: 'db',
          port: 5433,
          username: 'me',
          password,
          database: 'shop',
          extra: { keepAlive: true },
        },
      });
    });

    it('point to DATABASE_URL when the url is undefined, unless PGHOST is set', async () => {
      const env = jest.replaceProperty(process, 'env', {});
      try {
        const { store } = resolveOptions({ connection: { url: undefined } });
        await expect(store?.connect(standaloneContext())).rejects.toMatchObject({
          code: 'INVALID_OPTION',
          message: expect.stringMatching(
            /connection\.url.*Check that the environment variable DATABASE_URL is set/,
          ),
        });
        env.replaceValue({ PGHOST: 'db' });
        expect(databaseOf({ connection: { url: undefined } })).toEqual({ kind: 'connection', settings: {} });
      } finally {
        env.restore();
      }
    });

    it('never show a password in an error', () => {
      const secret = 'hunter2';
      const found = [
        ...problems({ connection: `mysql://me:${secret}@db/shop` }),
        ...problems({ connection: { url: `postgre://me:${secret}@db/shop`, host: 'db' } }),
        ...problems({ connection: { password: [secret] } }),
        ...problems({ connection: { pasword: secret } }),
      ];
      expect(found).toHaveLength(5);
      expect(found.join()).not.toContain(secret);
    });

    it("accept 'embedded', with an optional folder and port", () => {
      expect(databaseOf({ database: 'embedded' })).toEqual({
        kind: 'embedded',
        dataDir: '.ratchet/postgres',
        port: undefined,
      });
      expect(databaseOf({ database: { embedded: { dataDir: '/data/pg', port: 5499 } } })).toEqual({
        kind: 'embedded',
        dataDir: '/data/pg',
        port: 5499,
      });
      expect(problems({ database: 'sqlite' })).toEqual([
        `database must be 'embedded' or an object such as { embedded: { dataDir, port } }, but it is the string "sqlite".`,
      ]);
      expect(problems({ database: { embedded: { dataDir: '' } } })).toHaveLength(1);
      expect(problems({ database: { embeded: {} } })).toHaveLength(1);
    });
  });
});
