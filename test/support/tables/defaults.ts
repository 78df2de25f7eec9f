/** Builds the table "Safer defaults" of docs/configuration.md from `VERSIONED_DEFAULTS`. */
import { DEFAULTS, VERSIONED_DEFAULTS } from '../../../lib/settings/defaults.js';
import { code, type Table } from './markdown.js';

/** What each new value changes, in the order of the rows. A doc comment describes the option, and not the change. */
const EFFECTS: Readonly<Record<string, string>> = {
  maxRetries: 'Retries last about an hour instead of 7 seconds.',
  'recurring.retries': '[Scheduled jobs are retried](recurring/README.md#retries) too.',
  drainFirst:
    'Jobs finish [before your shutdown hooks](lifecycle.md#if-your-hooks-close-clients-that-handlers-use) close their clients.',
  'readiness.requireDatabase': 'A node that has started [stays ready](health.md) during a database outage.',
  'readiness.requireKey': 'A process with a [wrong encryption key](health.md#encryption) is not ready.',
  strictIdempotencyKeys:
    'An [idempotency key](enqueueing.md) that a job with another name holds is an error.',
  'joinTransactions.handlers':
    'Jobs and signals from a [transactional handler](jobs/transactional.md) roll back with the handler.',
  'joinTransactions.actions':
    'Changes to schedules and limits, and cancels, roll back with your [ambient transaction](clients.md).',
  'retention.keepNeeded':
    '[Retention](jobs/retention.md) keeps what an undo, an ordered key or an unfinished job still needs.',
  limitHungHandlers:
    'The retries of a job that [ignores its timeout](troubleshooting.md#handlers-that-ignore-their-timeout) cannot take all slots of a node.',
  cancelSuperseded:
    'An outdated [debounced](enqueueing.md#debounce) job is canceled instead of being retried or resumed.',
  holdChangedSteps:
    'A workflow survives a deploy that [changes its steps](steps.md#changing-a-handler), and continues after a rollback.',
};

export function saferDefaultsTable(): Table {
  const old = new Map(flatten(DEFAULTS));
  const changes = changedDefaults();
  const paths = [...changes.keys()].sort().join(', ');
  if (paths !== Object.keys(EFFECTS).sort().join(', '))
    throw new Error(`EFFECTS in test/support/tables/defaults.ts must have the keys [${paths}].`);
  return [
    ['Option', 'Without', 'With', 'Since', 'Effect'],
    ...Object.entries(EFFECTS).map(([path, effect]) => {
      const { value, version } = changes.get(path)!;
      return [code(path), old.get(path)!, value, code(`'${version}'`), effect];
    }),
  ];
}

/** Maps the path of each option that a table changes to its new value, and to the first table with that value. */
export function changedDefaults(): Map<string, { value: string; version: string }> {
  const changes = new Map<string, { value: string; version: string }>();
  let earlier = new Map(flatten(DEFAULTS));
  for (const [version, table] of Object.entries(VERSIONED_DEFAULTS)) {
    for (const [path, value] of flatten(table))
      if (earlier.get(path) !== value) changes.set(path, { value, version });
    earlier = new Map(flatten(table));
  }
  return changes;
}

/** Lists the path of each value, with the value as a doc comment writes it. */
export function flatten(values: object, prefix = ''): [path: string, value: string][] {
  return Object.entries(values).flatMap(
    ([key, value]: [string, object | string | number | boolean]): [string, string][] => {
      if (typeof value === 'object') return flatten(value, `${prefix}${key}.`);
      const text =
        typeof value === 'number' ? value.toLocaleString('en').replaceAll(',', '_') : String(value);
      return [[prefix + key, code(typeof value === 'string' ? `'${text}'` : text)]];
    },
  );
}
