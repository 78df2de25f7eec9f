/**
 * Decides what a spec file needs and which suites run it. Only the file's folder counts, except in the fixed list `GATE`.
 * Jest's configuration, the runner and `setup.ts` call it. CONTRIBUTING.md explains the folders.
 */
import { relative, sep } from 'node:path';
import { fileURLToPath } from 'node:url';

const ROOT = fileURLToPath(new URL('../../..', import.meta.url));

const NO_SERVER = { store: 'memory' };
const POSTGRES = { store: 'postgres' };

/**
 * A file belongs to the first folder that contains it. `store` is the store of its tests. With `takesAnyStore`, a suite or
 * `RATCHET_TEST_STORE` can choose another store.
 */
const FOLDERS = {
  'test/unit': NO_SERVER,
  'test/compatibility': NO_SERVER,
  'test/behaviour': { ...NO_SERVER, takesAnyStore: true, hasCheapSetUp: true },
  'test/simulation/servers': { ...POSTGRES, takesAnyStore: true },
  'test/simulation': NO_SERVER,
  'test/smoke': POSTGRES,
  'test/postgres': { ...POSTGRES, hasCheapSetUp: true },
  'test/plans': { ...POSTGRES, hasOwnServer: true },
  'test/upgrade': POSTGRES,
  'test/chaos': POSTGRES,
  // Each of these files starts a replica set and several nodes.
  'test/mongodb/chaos': { store: 'mongodb', runsAlone: true },
  'test/mongodb': { store: 'mongodb' },
  'test/browser': { ...POSTGRES, timeoutMs: 180_000 },
  'test/promtool': POSTGRES,
  'test/pgbouncer': POSTGRES,
  'test/brokers': POSTGRES,
  sample: POSTGRES,
};

const ON_MEMORY = ['test/unit', 'test/compatibility', 'test/behaviour', 'test/simulation'];
const ON_EVERY_SERVER = ['test/behaviour', 'test/simulation/servers'];
const isQuick = ({ subfolder }) => subfolder !== 'slow' && subfolder !== 'real-time';
const isForEveryVersion = ({ subfolder }) => subfolder === 'every-version';
const within =
  (...folders) =>
  (spec) =>
    folders.includes(spec.folder);

/** `itWithTransactions` and `describeWithTransactions` add this text to their titles. */
export const TRANSACTIONS_MARK = '#transactions';

/** The gate leaves to the full run: the data of releases before 0.4.0, nodes of 0.2.0, one kind of mixed nodes, and the seeds 7 to 12. */
const GATE_TITLES =
  /^(?!.*(schema-(6|11|19|20)\.sql|mongodb-[12]\.jsonl|a node of version 0\.2\.0|with its safer defaults|workload of seed ([7-9]|1[0-2])$))/
    .source;

/**
 * The suites that a plain `.ci/run` adds to `npm test`: what the memory store cannot show, as far as it fits into the gate's time.
 * A path is a file, or a folder if it ends with a slash. The store's contract runs on PostgreSQL in `npm test` already.
 */
export const GATE = {
  'gate-postgres': {
    store: 'postgres',
    paths: [
      // This file waits for a minute. Here it waits beside other files, and in the suite of the chaos mix it would wait alone.
      'test/chaos/renamed-step.spec.ts',
      'test/postgres/every-version/exchange/',
      'test/postgres/store/rules/',
      'test/simulation/servers/',
      'test/upgrade/upgrade.spec.ts',
    ],
    title: GATE_TITLES,
  },
  'gate-mongodb': {
    store: 'mongodb',
    paths: [
      'test/mongodb/contention.spec.ts',
      'test/mongodb/every-version/',
      'test/mongodb/late-claims.spec.ts',
      'test/mongodb/renamed-step.spec.ts',
      'test/mongodb/upgrade.spec.ts',
      'test/simulation/servers/',
    ],
    title: GATE_TITLES,
  },
  'gate-postgres-transactions': { store: 'postgres', paths: ['test/behaviour/'], title: TRANSACTIONS_MARK },
  'gate-mongodb-transactions': { store: 'mongodb', paths: ['test/behaviour/'], title: TRANSACTIONS_MARK },
  'gate-postgres-chaos': { paths: ['test/chaos/every-version/mix.spec.ts'] },
  'gate-mongodb-chaos': { paths: ['test/mongodb/chaos/mix.spec.ts'], title: 'plain jobs end once' },
};

const gateSuites = Object.entries(GATE).map(([name, { paths, ...suite }]) => [
  name,
  { ...suite, includes: (spec) => isQuick(spec) && paths.some((path) => spec.path.startsWith(path)) },
]);

/**
 * `includes` chooses a suite's files, and `store` is for those of them that take any store. With `title`, the suite runs only the
 * tests whose full title matches that regular expression.
 */
export const SUITES = {
  quick: { includes: (spec) => within(...ON_MEMORY, 'test/smoke')(spec) && isQuick(spec) },
  slow: { includes: (spec) => within(...ON_MEMORY, 'test/smoke')(spec) && !isQuick(spec) },
  postgres: {
    store: 'postgres',
    includes: within(...ON_EVERY_SERVER, 'test/postgres', 'test/plans', 'test/upgrade', 'sample'),
  },
  'old-postgres': {
    store: 'postgres',
    includes: (spec) =>
      within('test/smoke', 'test/plans', 'test/upgrade')(spec) ||
      (within('test/behaviour', 'test/postgres', 'test/chaos')(spec) && isForEveryVersion(spec)),
  },
  mongodb: { store: 'mongodb', includes: within(...ON_EVERY_SERVER, 'test/mongodb') },
  'old-mongodb': {
    store: 'mongodb',
    includes: (spec) => within('test/behaviour', 'test/mongodb')(spec) && isForEveryVersion(spec),
  },
  chaos: { includes: within('test/chaos') },
  'mongodb-chaos': { includes: within('test/mongodb/chaos') },
  browser: { includes: within('test/browser') },
  promtool: { includes: within('test/promtool') },
  pgbouncer: { includes: within('test/pgbouncer') },
  brokers: { includes: within('test/brokers') },
  ...Object.fromEntries(gateSuites),
};

/** Returns the names of the suites that run a spec file. */
export function suitesOf(path) {
  const spec = locate(path);
  return spec ? Object.keys(SUITES).filter((name) => SUITES[name].includes(spec)) : [];
}

/** Returns what a spec file needs in this run. */
export function needsOf(path, env = process.env) {
  const spec = locate(path);
  if (!spec)
    throw new Error(`No suite runs ${path}. Move it into one of ${Object.keys(FOLDERS).join(', ')}.`);
  const { takesAnyStore, hasOwnServer = false, runsAlone = false, ...folder } = FOLDERS[spec.folder];
  const chosen = takesAnyStore && (SUITES[env.RATCHET_SUITE]?.store || env.RATCHET_TEST_STORE);
  const store = chosen || folder.store;
  return {
    store,
    hasOwnServer,
    hasVirtualTime: spec.folder === 'test/behaviour' && store === 'memory',
    // A bound of real time must hold for the node that users get.
    hasCheapSetUp: Boolean(folder.hasCheapSetUp) && spec.subfolder !== 'real-time',
    runsAlone: runsAlone || spec.subfolder === 'real-time',
    // MongoDB's driver and server need much more CPU time for a job than PostgreSQL does.
    timeoutMs: folder.timeoutMs ?? (store === 'mongodb' ? 90_000 : undefined),
  };
}

function locate(path) {
  const fromRoot = relative(ROOT, path).replaceAll(sep, '/');
  const folder = Object.keys(FOLDERS).find((each) => fromRoot.startsWith(`${each}/`));
  return folder && { path: fromRoot, folder, subfolder: fromRoot.slice(folder.length + 1).split('/')[0] };
}
