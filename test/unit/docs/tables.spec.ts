/** `npm run docs:tables` runs this file too. The first test then writes the tables before it compares them. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from '@jest/globals';
import { DEFAULTS } from '../../../lib/settings/defaults.js';
import { alertTables } from '../../support/tables/alerts.js';
import { commandTables } from '../../support/tables/commands.js';
import { errorTables } from '../../support/tables/errors.js';
import { eventTables } from '../../support/tables/events.js';
import { FEATURE_PAGES, featureTable } from '../../support/tables/feature-options.js';
import { checkTables, code, type Tables, withTables } from '../../support/tables/markdown.js';
import { metricTables } from '../../support/tables/metrics.js';
import { optionTables, readOptions } from '../../support/tables/options.js';
import { defaultValueOf, readSource, ROOT } from '../../support/tables/sources.js';
import { warningTables } from '../../support/tables/warnings.js';

const PAGES: Record<string, () => Tables> = {
  'docs/configuration.md': optionTables,
  'docs/errors.md': errorTables,
  'docs/warnings.md': warningTables,
  'docs/command-line.md': commandTables,
  'docs/metrics.md': () => ({ ...metricTables(), ...eventTables() }),
  'docs/operations.md': alertTables,
  ...FEATURE_PAGES,
};

describe('the generated tables', () => {
  it.each(Object.keys(PAGES))('are up to date in %s', (page) => {
    const tables = PAGES[page]!();
    if (process.env['RATCHET_WRITE_TABLES'])
      writeFileSync(join(ROOT, page), withTables(page, readSource(page), tables));
    checkTables(page, readSource(page), tables);
  });

  const PAGE = 'docs/jobs/page.md';
  const EMPTY = 'Before\n<!-- docs:tables one -->\n<!-- /docs:tables -->\nAfter\n';
  const tablesWith = (cell: string): Tables => ({ one: [['Heading'], [cell]] });

  it('are stale after a source has changed, and the error names the command', () => {
    const text = withTables(PAGE, EMPTY, tablesWith('old'));
    expect(() => checkTables(PAGE, text, tablesWith('old'))).not.toThrow();
    expect(() => checkTables(PAGE, text, tablesWith('new'))).toThrow('is stale. Run "npm run docs:tables".');
  });

  it.each(['<!-- docs:tables one -->', '<!-- /docs:tables -->'])(
    'are not written if the marker %s is missing',
    (marker) => {
      expect(() => withTables(PAGE, EMPTY.replace(marker, ''), tablesWith(''))).toThrow(
        'must have markers for [one]',
      );
    },
  );

  it('include an option that the layout does not name, and reject a name that is not an option', () => {
    const namesIn = (order: string[]) =>
      featureTable({ type: 'DebounceOptions', order }).map(([name]) => name);
    expect(namesIn(['period'])).toEqual(['Option', '`period`', '`key`', '`maxWait`']);
    expect(() => namesIn(['gone'])).toThrow('DebounceOptions has no option "gone"');
  });

  it('keep the text of a link, and make its address relative', () => {
    expect(
      withTables(PAGE, EMPTY, tablesWith('[a](docs/steps.md#undo) [b](docs/jobs/page.md#top)')),
    ).toContain('| [a](../steps.md#undo) [b](#top) |');
  });

  it('escape pipes, and link the pages that a cell names', () => {
    expect(withTables(PAGE, EMPTY, tablesWith('a|b. See docs/steps.md#undo.'))).toContain(
      '| a\\|b. See [steps.md](../steps.md#undo). |',
    );
  });
});

describe('the default values in the doc comments of the options', () => {
  const documented = new Map(
    readOptions('RatchetOptions').map(({ path, declaration }) => [path, defaultValueOf(declaration)]),
  );

  it('equal DEFAULTS', () => {
    const { backoff, pool, embedded, lane, ...plain } = DEFAULTS;
    const { delayMs, maxDelayMs, ...plainBackoff } = backoff;
    const expected = flatten({
      ...plain,
      'lanes.*': lane,
      database: { embedded },
      backoff: { ...plainBackoff, delay: `${delayMs / 1_000}s`, maxDelay: `${maxDelayMs / 3_600_000}h` },
      pool: { exchange: pool.exchange },
    });
    expect(expected.map(([path]) => [path, documented.get(path)?.split(', or ')[0]])).toEqual(expected);
    expect(documented.get('pool.client')).toBe(
      `\`${pool.client}\`, or \`${pool.clientWithoutWorker}\` with \`worker: false\``,
    );
  });
});

/** Lists the path of each value, with the value as a doc comment writes it. */
function flatten(values: object, prefix = ''): [path: string, value: string][] {
  return Object.entries(values).flatMap(
    ([key, value]: [string, object | string | number | boolean]): [string, string][] => {
      if (typeof value === 'object') return flatten(value, `${prefix}${key}.`);
      const text =
        typeof value === 'number' ? value.toLocaleString('en').replaceAll(',', '_') : String(value);
      return [[prefix + key, code(typeof value === 'string' ? `'${text}'` : text)]];
    },
  );
}
