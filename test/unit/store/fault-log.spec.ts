import { describe, expect, it } from '@jest/globals';
import { FaultLog } from '../../../lib/store/faults/fault-log.js';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { faultReasonOf, isServerFault, StoreError } from '../../../lib/store/faults/store-fault.js';
import { FakeClock } from '../../support/fake-clock.js';
import { testLogger } from '../../support/test-logger.js';

const AWAY = new StoreError('unavailable', 'no route', undefined);

function faultLines(): { faults: FaultLog; clock: FakeClock; lines: string[] } {
  const clock = new FakeClock();
  const lines: string[] = [];
  const logger = {
    log: (line: string): void => void lines.push(`log ${line}`),
    warn: (line: string): void => void lines.push(`warn ${line}`),
    error: (line: string): void => void lines.push(`error ${line}`),
  };
  return { faults: new FaultLog(clock, testLogger(logger), new EngineEvents()), clock, lines };
}

describe('FaultLog', () => {
  it('logs each different fatal error once per second, even right after another line', () => {
    const { faults, clock, lines } = faultLines();
    const locked = new StoreError('fatal', 'password authentication failed', '28P01');
    const grant = new StoreError('fatal', 'permission denied', '42501');
    faults.failed('exchange', AWAY, 100);
    for (const error of [locked, grant, locked, grant]) faults.failed('exchange', error, 100);
    expect(lines).toEqual([
      expect.stringMatching(/^warn .*no route/),
      expect.stringMatching(/^error .*password/),
      expect.stringMatching(/^error .*permission denied/),
    ]);
    clock.advance(1_000);
    faults.failed('exchange', locked, 100);
    expect(lines[3]).toMatch(/^error .*password.*\(2 earlier failures not shown\)/);
  });

  it('logs at most five different fatal errors within a second', () => {
    const { faults, lines } = faultLines();
    for (let at = 0; at < 100; at += 1) {
      faults.failed('exchange', new StoreError('fatal', `row ${at}`, undefined), 100);
    }
    expect(lines).toHaveLength(5);
  });

  it('logs that the database works again, even when the bucket that failed no longer exists', () => {
    const { faults, lines } = faultLines();
    faults.failed('exchange', AWAY, 100, 'old');
    faults.failed('reconcile', AWAY, 100, 'old');
    faults.failed('exchange', AWAY, 100, 'beside');
    faults.forget('old');
    faults.worked('exchange', 'new');
    expect(lines).toHaveLength(1);
    faults.worked('exchange', 'beside');
    faults.worked('exchange', 'new');
    expect(lines.slice(1)).toEqual(['log The database works again (exchange had failed 1 time).']);
    faults.failed('exchange', AWAY, 100, 'new');
    faults.forget('new');
    faults.worked('exchange', 'newest');
    expect(lines.at(-1)).toBe('log The database works again (exchange succeeded).');
  });
});

describe('the reason of a StoreError', () => {
  it.each([
    ['55P03', 'locked', false, 'Another session holds a lock that the request needs (see pg_locks)'],
    ['55006', 'in_use', false, 'The database is unavailable'],
    ['57014', 'timed_out', false, 'The request exceeded its time limit'],
    ['25006', 'read_only', true, 'The database does not accept writes'],
    [
      '53100',
      'out_of_resources',
      true,
      'The database server is running out of connections, memory or disk space',
    ],
  ] as const)(
    'gives the same advice in the log for the SQLSTATE %s and for the reason %s',
    (sqlState, reason, blamesServer, advice) => {
      const released = new StoreError('unavailable', 'no', sqlState);
      const other = new StoreError('unavailable', 'no', 'CodeOfAnotherDatabase', { reason });
      for (const error of [released, other]) {
        expect([faultReasonOf(error), isServerFault(error)]).toEqual([reason, blamesServer]);
        const { faults, lines } = faultLines();
        faults.failed('exchange', error, 100);
        const expected = error === released ? advice : advice.replace(' (see pg_locks)', '');
        expect(lines).toEqual([
          `warn exchange failed: no. ${expected}. Ratchet will try again. [REQUEST_FAILED]`,
        ]);
      }
    },
  );
});
