import { ROWS } from '../../../bench/peers/calls/rows/index.mjs';
import { readPage } from './markdown.js';

/** The public types whose methods can reach the database, with the names that the benchmark's rows give them. */
const SERVICES = {
  JobScheduler: 'scheduler',
  JobActions: 'scheduler',
  JobHandle: 'handle',
  BatchHandle: 'batch',
  BatchItems: 'batch',
  JobContext: 'ctx',
  JobLimit: 'jobLimit',
  RecurringScheduler: 'recurring',
  RatchetBuckets: 'buckets',
  RatchetEncryption: 'encryption',
  RatchetHandlers: 'handlers',
  RatchetLimits: 'limits',
  RatchetLocks: 'locks',
  RatchetMonitor: 'monitor',
  RatchetRuntime: 'runtime',
  RatchetStatistics: 'statistics',
};

/** These methods send no statement of their own. */
const WITHOUT_DATABASE = [
  /\.(constructor|forTenant|forAllTenants|snapshot)$/,
  /^ctx\.(defer|limit|timer)$/,
  /^(encryption\.status|handlers\.has|statistics\.refresh)$/,
  // Nest's hooks call `start`, `drain` and `close`, and the other two methods are the ends of a drain.
  /^runtime\.(on[A-Z]\w+|beginDrain|drained)$/,
];

const declarations = readPage('test/compatibility/public-api.txt').split(/^# /m);

/** Returns the methods of a type, and its properties that are functions. */
function methodsOf(type: string): string[] {
  const declaration = declarations.find((text) => text.startsWith(`${type}\n`)) ?? '';
  const methods = declaration.matchAll(/^ {4}(?:abstract )?(?:readonly )?(\w+)(?:[<(]|: \()/gm);
  return [...new Set([...methods].map(([, method]) => method ?? ''))];
}

describe('npm run bench:calls', () => {
  const measured = new Set(
    Object.entries(ROWS).flatMap(([name, { covers = [] }]) => [name.split(':')[0], ...covers]),
  );

  it.each(Object.entries(SERVICES))(
    'has a row for each method of %s that reaches the database',
    (type, service) => {
      const methods = methodsOf(type).map((method) => `${service}.${method}`);
      expect(methods).not.toEqual([]);
      const needsRow = (method: string): boolean => !WITHOUT_DATABASE.some((pattern) => pattern.test(method));
      expect(methods.filter((method) => needsRow(method) && !measured.has(method))).toEqual([]);
    },
  );
});
