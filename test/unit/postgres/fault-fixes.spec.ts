import { describe, expect, it } from '@jest/globals';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { FaultLog } from '../../../lib/store/faults/fault-log.js';
import { StoreError, type StoreFaultKind } from '../../../lib/store/faults/store-fault.js';
import { FakeClock } from '../../support/fake-clock.js';
import { testLogger } from '../../support/test-logger.js';

describe('the log line of a failed statement', () => {
  it.each<[StoreFaultKind, string | undefined, string]>([
    ['unavailable', 'ECONNREFUSED', 'The database is unavailable. Ratchet will try again.'],
    ['unavailable', '55P03', 'Another session holds a lock'],
    ['unavailable', '57014', 'The request exceeded its time limit'],
    ['unavailable', '25006', 'The database does not accept writes'],
    ['unavailable', '53300', 'The database server is running out of connections'],
    ['fatal', '42501', 'Ratchet will try again.'],
  ])('follows an error of the kind %s and the code %s with "%s"', (kind, code, fix) => {
    const lines: string[] = [];
    const say = (line: string): void => void lines.push(line);
    const faults = new FaultLog(
      new FakeClock(),
      testLogger({ log: say, warn: say, error: say }),
      new EngineEvents(),
    );
    faults.failed('exchange', new StoreError(kind, 'why', code), 100);
    expect(lines).toEqual([expect.stringContaining(`exchange failed: why. ${fix}`)]);
  });
});
