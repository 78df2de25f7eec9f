/** Builds the tables of options from the types of the options, their doc comments and their `@defaultValue` tags. */
import ts from 'typescript';
import { code, type Table, type Tables } from './markdown.js';
import { defaultValueOf, SourceTypes, summaryOf, unionMembers } from './sources.js';

export interface Option {
  /** For example, `retention.history` or `lanes.*.concurrency`. */
  readonly path: string;
  readonly declaration: ts.Declaration;
}

/** The keys of an option get their own rows if one of these files declares them. */
const FILES = [
  'lib/nest/options.ts',
  'lib/nest/node-options.ts',
  'lib/nest/root-options.ts',
  'lib/nest/lane-options.ts',
  'lib/nest/ports.ts',
  'lib/stores/postgres/options.ts',
  'lib/jobs/definition/backoff.ts',
  'lib/jobs/definition/job-hooks.ts',
  'lib/metrics/metrics-options.ts',
];
/** The keys of these options belong to another library. */
const NOT_EXPANDED = ['prometheus.registry'];

/** The options that most apps set. They form the first table, and no other table repeats them. */
const COMMON = [
  'dataSource',
  'connection',
  'store',
  'handlerTransactions',
  'schema',
  'worker',
  'concurrency',
  'drainTimeout',
  'context',
  'retention.history',
];

/** The top-level options of each further table in docs/configuration.md, in the order of the rows. */
const SECTIONS = {
  database: ['connection', 'database', 'migrations', 'transaction', 'pool', 'startup'],
  node: [
    'nodeId',
    'serveLanes',
    'lanes',
    'buckets',
    'heartbeat',
    'shutdownSignals',
    'readiness',
    'permitGrace',
    'enhancers',
  ],
  jobs: [
    'maxRetries',
    'timeout',
    'backoff',
    'maxCrashRedeliveries',
    'priorityBoost',
    'fallbackAfter',
    'idempotencyExpiry',
    'spool',
    'intake',
    'keepLogs',
    'limits',
    'retention',
  ],
  context: ['context', 'onError', 'silenceWarnings'],
  schedules: ['recurring', 'adoptCron'],
  secrets: ['encryption', 'redact'],
  polling: ['poll'],
  overrides: ['overrides'],
};

const types = new SourceTypes(FILES);

export function optionTables(): Tables {
  const all = readOptions('RatchetOptions');
  const common = COMMON.map((path) => {
    const option = all.find((candidate) => candidate.path === path);
    if (!option)
      throw new Error(`Remove "${path}" from COMMON in test/support/tables/options.ts. It is not an option.`);
    return option;
  });
  const options = all.filter((option) => !common.includes(option));
  const topKeyOf = ({ path }: Option) => path.split('.')[0]!;
  const unplaced = options.map(topKeyOf).find((key) => !Object.values(SECTIONS).flat().includes(key));
  if (unplaced)
    throw new Error(
      `Add "${unplaced}" to SECTIONS in test/support/tables/options.ts, and run "npm run docs:tables".`,
    );

  const tables: Record<string, Table> = {
    common: optionTable(common),
    extras: optionTable(readOptions('RatchetExtras')),
  };
  for (const [section, keys] of Object.entries(SECTIONS))
    tables[section] = optionTable(
      keys.flatMap((key) => options.filter((option) => topKeyOf(option) === key)),
    );
  return tables;
}

export function optionTable(options: readonly Option[]): Table {
  return [
    ['Option', 'Default', 'Meaning'],
    ...options.map(({ path, declaration }) => [
      code(path),
      defaultValueOf(declaration),
      summaryOf(path, declaration),
    ]),
  ];
}

export function readOptions(typeName: string): Option[] {
  // Several members of a union can declare the same option. The declaration with a doc comment wins.
  const byPath = new Map<string, Option>();
  for (const option of unionMembers(types.named(typeName)).flatMap((type) => optionsIn(type, ''))) {
    if (!byPath.has(option.path) || ts.getJSDocCommentsAndTags(option.declaration).length > 0)
      byPath.set(option.path, option);
  }
  return [...byPath.values()];
}

function optionsIn(type: ts.Type, prefix: string): Option[] {
  const valueOfRecord = type.getStringIndexType();
  if (valueOfRecord) return optionsIn(valueOfRecord, `${prefix}*.`);

  return type.getProperties().flatMap((property) => {
    const declaration = property.declarations?.[0];
    // The members of strings and arrays come from TypeScript's declaration files.
    if (!declaration || declaration.getSourceFile().isDeclarationFile) return [];
    const path = prefix + property.name;
    if (NOT_EXPANDED.includes(path)) return [{ path, declaration }];

    const keysByVariant = types.variantsOf(property).map((variant) => optionsIn(variant, `${path}.`));
    // An option that only groups other options, such as `heartbeat`, needs no row unless it is a common option.
    const hasRow = COMMON.includes(path) || keysByVariant.some((keys) => keys.length === 0);
    return [...(hasRow ? [{ path, declaration }] : []), ...keysByVariant.flat()];
  });
}
