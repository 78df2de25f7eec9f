import { describe, expect, it } from '@jest/globals';
import { SourceReader } from '../../../lib/cluster/brokers/source.js';
import { poolSizeOf } from '../../../lib/stores/postgres/clients/client.js';
import { defineJob, RatchetModule } from '../../../lib/index.js';
import { readMetricsOptions } from '../../../lib/metrics/metrics-options.js';
import { resolveOptions } from '../../../lib/nest/resolve-options.js';
import { RatchetTestingModule } from '../../../lib/testing/index.js';
import { databaseOf } from '../../support/database-choice.js';

const resolve = (options: object) => resolveOptions({ connection: 'postgres://db/shop', ...options });

/** The same options as environment variables would give them. */
function asStrings(options: object): object {
  return JSON.parse(JSON.stringify(options), (_, value: unknown) =>
    typeof value === 'number' || typeof value === 'boolean' ? String(value) : value,
  ) as object;
}

function withValue(path: string, value: unknown): object {
  return path.split('.').reduceRight((inner, key) => ({ [key]: inner }), value) as object;
}

const OPTIONS = Object.entries({
  worker: false,
  concurrency: 20,
  buckets: 2,
  'buckets.high': 0,
  'lanes.mail.concurrency': 2,
  'lanes.mail.reserved': 1,
  'lanes.mail.buckets': 3,
  'lanes.mail.bufferSize': 0,
  maxRetries: 0,
  'backoff.factor': 1.5,
  'backoff.jitter': 0.5,
  maxCrashRedeliveries: 0,
  shutdownSignals: false,
  keepLogs: true,
  adoptCron: true,
  'enhancers.guards': true,
  'intake.bufferedJobs': 5,
  'limits.stepBytes': 1_000,
  'retention.historyBytes': 30_000_000_000,
  'pool.client': 3,
  'connection.port': 5433,
  'connection.ssl': false,
  'connection.ssl.rejectUnauthorized': false,
});

describe('module options that are strings', () => {
  it.each([...OPTIONS, ['connection.ssl', true]])(
    '%s means the same with %j written as a string',
    (path, value) => {
      expect(resolve(withValue(path, String(value)))).toEqual(resolve(withValue(path, value)));
    },
  );

  it.each([...OPTIONS.map(([path]) => path), 'timeout', 'nodeId', 'migrations', 'poll', 'connection.host'])(
    'an empty %s is rejected by name',
    (path) => {
      expect(() => resolve(withValue(path, ''))).toThrow(new RegExp(`: ${path} .*empty string`));
    },
  );

  it('an empty password is accepted', () => {
    const connection = { host: 'db', password: '' };
    expect(databaseOf({ connection })).toEqual({ kind: 'connection', settings: connection });
  });

  it('spaces, line ends, letter case and digit separators do not matter', () => {
    expect(resolve({ concurrency: ' 1_000\r', keepLogs: 'TRUE\r', worker: '0' })).toEqual(
      resolve({ concurrency: 1_000, keepLogs: true, worker: false }),
    );
  });

  it.each([
    ['concurrency', '20 jobs'],
    ['concurrency', '1.000'],
    ['concurrency', '0x10'],
    ['keepLogs', 'maybe'],
    ['connection.ssl', 'maybe'],
    ['serveLanes', 'mail'],
    ['drainTimeout', '5000'],
  ])('the error for %s: %j says that the value is a string', (path, value) => {
    expect(() => resolve(withValue(path, value))).toThrow(
      new RegExp(`: ${path} .*but it is the string "${value}"`),
    );
  });

  it.each(['permitGrace', 'priorityBoost', 'drainTimeout', 'startup.timeout'])(
    "%s: '0' needs no unit",
    (path) => {
      expect(resolve(withValue(path, '0'))).toEqual(resolve(withValue(path, 0)));
      expect(() => resolve(withValue(path, '10'))).toThrow('Add a unit to the string');
    },
  );

  it('the error for a duration names one maximum', () => {
    expect(() => resolve({ permitGrace: '2d' })).toThrow(
      'permitGrace must be a duration of at most 1d (a number of milliseconds',
    );
  });

  it('a job definition rejects a count in a string, and says that it is a string', () => {
    expect(() => defineJob('mail', { maxRetries: '3' as never })).toThrow('but it is the string "3"');
  });

  it.each([
    ['no-verify', { rejectUnauthorized: false }],
    ['require', true],
    ['disable', false],
  ])('ssl: %j has the meaning that pg gives to that mode', (mode, ssl) => {
    expect(resolve({ connection: { ssl: mode } })).toEqual(resolve({ connection: { ssl } }));
  });

  it("isGlobal: 'false' makes a module that is not global", () => {
    expect(RatchetModule.forRoot({ dataSource: 'default', isGlobal: 'false' }).global).toBe(false);
    expect(RatchetTestingModule.forRoot({ isGlobal: 'false' }).global).toBe(false);
  });

  it.each([
    { prometheus: true, openTelemetry: false, backlogLease: false, maxLanes: 5 },
    { prometheus: { port: 0 }, openTelemetry: { metrics: false, traces: false } },
    { prometheus: { path: false } },
  ])('the metrics module reads %j from strings', (options) => {
    expect(readMetricsOptions(asStrings(options))).toEqual(readMetricsOptions(options));
  });

  it('the pool size of a client may be a string', () => {
    expect(poolSizeOf({ poolSize: '25' })).toBe(25);
  });

  it("a broker's client gets its port and tls as a number and a boolean, and its password as a string", () => {
    const reader = new SourceReader({ coordinator: 'Any', schemes: [], addressKeys: ['port'], clients: '' });
    const options = { port: 6380, tls: false, socket: { tls: true }, password: '1' };
    expect(reader.options(asStrings(options))).toEqual(options);
  });
});
