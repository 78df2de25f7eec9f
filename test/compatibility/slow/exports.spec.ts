/** Keeps the rule for the entries: export what the manual shows, and the types that those signatures reach. */
import { describe, expect, it } from '@jest/globals';
import ts from 'typescript';
import { pages, readPage } from '../../unit/docs/markdown.js';
import { STORE_ENTRY } from './entries.js';
import { shownNames } from './shown-names.js';
import { type Export, EXPORTS, hasTag, reachedFrom, usesIn } from './typings.js';

/** These types lead to the whole entry for stores, so what they reach does not count. */
const STORE_TYPES = ['Store', 'RatchetStore', 'StoreSubject', 'StoreCapability'];
const isStoreType = ({ name }: ts.Symbol): boolean => STORE_TYPES.includes(name);

const FOR_APPS = EXPORTS.filter(({ entry }) => entry !== STORE_ENTRY);
const SHOWN = shownNames(pages(), readPage);
const { intentionallyNotExported: HELPER_TYPES } = JSON.parse(readPage('typedoc.json')) as {
  intentionallyNotExported: string[];
};

/** Returns the values that the manual does not show, and the types that it neither shows nor reaches. */
function findNeedless(exports: readonly Export[], shown: ReadonlySet<string>): string[] {
  const roots = exports.filter(({ name }) => shown.has(name)).map(({ symbol }) => symbol);
  const reached = reachedFrom(roots, isStoreType);
  return exports
    .filter(({ name, symbol, isValue }) => !shown.has(name) && (isValue || !reached.has(symbol)))
    .map(({ entry, name }) => `${name} of ${entry}`);
}

/** Returns the types that a signature of these exports names, and that an app cannot import. */
function findMissing(exports: readonly Export[]): string[] {
  const visible = new Set(exports.map(({ symbol }) => symbol));
  const exported = new Set(visible);
  const missing = new Set<string>();
  // The loop also visits the types that it adds, whose members are part of an export.
  for (const user of visible) {
    for (const { symbol, shows } of isStoreType(user) ? [] : usesIn(user)) {
      if (exported.has(symbol) || shows === 'part' || !needsExport(symbol)) continue;
      if (shows === 'members' || symbol.declarations!.some((node) => hasTag(node, 'inline')))
        visible.add(symbol);
      else missing.add(`${symbol.name} in ${user.name}`);
    }
  }
  return [...missing];
}

function needsExport(symbol: ts.Symbol): boolean {
  return (
    (symbol.flags & ts.SymbolFlags.Type) !== 0 && !isStoreType(symbol) && !HELPER_TYPES.includes(symbol.name)
  );
}

describe('the entries for apps', () => {
  it('export only what the manual shows, and the types that those signatures reach', () => {
    expect(findNeedless(FOR_APPS, SHOWN)).toEqual([]);
  });

  it('export every type that their signatures name, unless it has the tag @inline or typedoc.json lists it', () => {
    expect(findMissing(FOR_APPS)).toEqual([]);
  });

  it('control: a value that the manual stops showing is needless, although a signature reaches it', () => {
    const shown = new Set([...SHOWN].filter((name) => name !== 'JOB_PRIORITIES'));
    expect(findNeedless(FOR_APPS, shown)).toContain('JOB_PRIORITIES of nestjs-ratchet');
  });

  it('control: a type for stores is needless in the main entry', () => {
    const forStores = EXPORTS.find(({ name }) => name === 'ExchangeRequest')!;
    expect(findNeedless([...FOR_APPS, forStores], SHOWN)).toContain(`ExchangeRequest of ${STORE_ENTRY}`);
  });

  it('control: a type that loses its export is missing', () => {
    expect(findMissing(FOR_APPS.filter(({ name }) => name !== 'JobFilter'))).toContain(
      'JobFilter in JobScheduler',
    );
  });
});
