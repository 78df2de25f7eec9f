/**
 * Builds the tables of options on the pages about single features. A row shows the first paragraph of the option's doc
 * comment, and the option's name links to the page in its `@see` tag. A new option gets a row without a change here.
 */
import ts from 'typescript';
import { code, type Table, type Tables } from './markdown.js';
import { defaultValueOf, manualPageOf, SourceTypes, summaryOf, unionMembers } from './sources.js';

interface Layout {
  readonly type: string;
  /** Options whose keys get rows instead of the option itself. */
  readonly expand?: readonly string[];
  /** Selects the options, if the table is about a part of the type. */
  readonly only?: RegExp;
  /** These options come first. The others follow in the order of the type. */
  readonly order?: readonly string[];
  /** Options that the manual explains elsewhere, by the text of the row that they share. */
  readonly shared?: Readonly<Record<string, readonly string[]>>;
  /** Shows all defaults in a column, or the defaults of some options in their text. */
  readonly defaults?: 'column' | readonly string[];
}

/** The files must include those of the types that a listed type extends. Otherwise the inherited options get no rows. */
const types = new SourceTypes([
  'lib/cls/index.ts',
  'lib/cluster/brokers/broker-coordinator.ts',
  'lib/jobs/definition/chunks.ts',
  'lib/jobs/definition/debounce.ts',
  'lib/jobs/definition/enqueue-options.ts',
  'lib/jobs/definition/job-attributes.ts',
  'lib/jobs/definition/job-definition.ts',
  'lib/jobs/definition/limits.ts',
  'lib/nest/handlers/recurring.decorator.ts',
  'lib/schedules/schedule-options.ts',
  'lib/stores/mongodb/options.ts',
]);

export const FEATURE_PAGES: Readonly<Record<string, () => Tables>> = {
  'docs/jobs/defining.md': () => ({
    options: featureTable({
      type: 'JobPolicyWithSchema',
      order: [
        'lane',
        'priority',
        'maxRetries',
        'backoff',
        'timeout',
        'concurrency',
        'rateLimit',
        'breaker',
        'limits',
        'limitPerTenant',
        'debounce',
        'expiresIn',
        'perTenant',
        'tags',
      ],
      defaults: ['lane', 'priority'],
    }),
  }),
  'docs/enqueueing.md': () => ({
    options: featureTable({
      type: 'EnqueueNamedOptions',
      order: [
        'delay',
        'runAt',
        'priority',
        'expiresIn',
        'tags',
        'metadata',
        'limitKey',
        'transaction',
        'idempotencyKey',
      ],
      shared: {
        '[Override](configuration.md#overrides) the settings for this job.': [
          'priority',
          'lane',
          'maxRetries',
          'backoff',
          'timeout',
        ],
        '[Prevent duplicate jobs](#keys).': ['idempotencyKey', 'businessKey', 'onConflict'],
      },
    }),
    debounce: featureTable({ type: 'DebounceOptions' }),
  }),
  'docs/schedules.md': () => ({
    options: featureTable({
      type: 'RecurringPayloadOptions',
      order: [
        'id',
        'name',
        'timeZone',
        'from',
        'until',
        'enabled',
        'misfire',
        'overlap',
        'jitter',
        'instance',
        'scope',
        'payload',
        'maxRetries',
        'priority',
        'lane',
      ],
      shared: {
        'As for any job.': [
          'priority',
          'lane',
          'backoff',
          'timeout',
          'tags',
          'keepLogs',
          'encrypted',
          'limits',
          'transactional',
        ],
      },
      defaults: 'column',
    }),
  }),
  'docs/limits.md': () => ({
    options: featureTable({
      type: 'JobPolicy',
      expand: ['concurrency', 'rateLimit'],
      only: /^(concurrency|rateLimit|breaker|limits|limitPerTenant)\b/,
      order: [
        'concurrency.limit',
        'concurrency.ordered',
        'concurrency.onFailure',
        'rateLimit.max',
        'rateLimit.duration',
        'rateLimit.cost',
        'concurrency.key',
        'breaker',
      ],
      defaults: ['concurrency.ordered', 'concurrency.onFailure'],
    }),
    breaker: featureTable({ type: 'LimitPolicy', expand: ['breaker'], only: /^breaker\./ }),
  }),
  'docs/handlers.md': () => ({ chunks: featureTable({ type: 'ChunkOptions', defaults: 'column' }) }),
  'docs/coordinators.md': () => ({ options: featureTable({ type: 'BrokerOptions', defaults: 'column' }) }),
  'docs/mongodb.md': () => ({ options: featureTable({ type: 'MongoStoreOptions', defaults: ['database'] }) }),
  'docs/clients.md': () => ({ cls: featureTable({ type: 'FromClsOptions' }) }),
};

export function featureTable({
  type,
  expand = [],
  only,
  order = [],
  shared = {},
  defaults = [],
}: Layout): Table {
  const options = optionsIn(unionMembers(types.named(type)), expand);
  const sharedTexts = new Map(
    Object.entries(shared).flatMap(([text, paths]) => paths.map((path) => [path, text] as const)),
  );

  function cellsOf(path: string, option: ts.Symbol): string[] {
    const sharedText = sharedTexts.get(path);
    if (sharedText) return defaults === 'column' ? ['', sharedText] : [sharedText];
    const summary = summaryOf(`${type}.${path}`, declarationOf(option));
    const value =
      defaultValueOf(declarationOf(option)) || (option.flags & ts.SymbolFlags.Optional ? '' : 'required');
    if (defaults === 'column') return [value, summary];
    return [defaults.includes(path) ? `${summary} Defaults to ${value}.` : summary];
  }

  // Options with the same cells share a row.
  const rows = new Map<string, { names: string[]; cells: string[] }>();
  for (const path of new Set([...order, ...sharedTexts.keys(), ...options.keys()])) {
    const option = options.get(path);
    if (!option)
      throw new Error(`${type} has no option "${path}". Correct test/support/tables/feature-options.ts.`);
    if (only && !only.test(path)) continue;
    const page = manualPageOf(declarationOf(option));
    const name = page ? `[${code(path)}](${page})` : code(path);
    const cells = cellsOf(path, option);
    rows.set(cells.join(), { cells, names: [...(rows.get(cells.join())?.names ?? []), name] });
  }
  return [
    defaults === 'column' ? ['Option', 'Default', 'Meaning'] : ['Option', 'Meaning'],
    ...[...rows.values()].map(({ names, cells }) => [names.join(', '), ...cells]),
  ];
}

/** Several members of a union can declare the same option. The first declaration with a doc comment wins. */
function optionsIn(variants: readonly ts.Type[], expand: readonly string[]): Map<string, ts.Symbol> {
  const options = new Map<string, ts.Symbol>();
  const objects = variants.filter(({ flags }) => flags & ts.TypeFlags.StructuredType);
  for (const option of objects.flatMap((variant) => variant.getProperties())) {
    if (expand.includes(option.name)) {
      for (const [key, nested] of optionsIn(types.variantsOf(option), []))
        options.set(`${option.name}.${key}`, nested);
    } else if (!options.get(option.name)?.getDocumentationComment(types.checker).length) {
      options.set(option.name, option);
    }
  }
  return options;
}

function declarationOf(option: ts.Symbol): ts.Declaration {
  return option.declarations![0]!;
}
