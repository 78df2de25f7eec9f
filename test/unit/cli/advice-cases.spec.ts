/**
 * Finds every command that the advice of `explain` and `diagnose` builds in the source, and checks that a case in
 * test/behaviour/advice runs it. The compiler checks that those tables list every reason and finding.
 */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from '@jest/globals';
import ts from 'typescript';
import { FINDING_CASES } from '../../behaviour/advice/finding-cases.js';
import { type AdviceTable, verbsOf } from '../../behaviour/advice/follow-advice.js';
import { REASON_CASES } from '../../behaviour/advice/reason-cases.js';
import { MONGODB_CASES } from '../../mongodb/schema-advice.js';
import { POSTGRES_CASES } from '../../postgres/reasons/schema-advice.js';
import { readSource, ROOT } from '../../support/tables/sources.js';

const ADVICE_FILE = /\/(diagnosis|reasons|findings)\/.*\.ts$|-(reasons|findings)\.ts$/;
const BUILDERS = ['command', 'commandOn'];

/** These functions take the name of their reason or finding from a spread object, so the search cannot read it. */
const OWNERS: Record<string, string[]> = {
  archiveFindings: ['finding archive_stalled'],
  batch: ['reason batch'],
  describeObstacle: ['reason failed'],
  heldByLimit: ['reason limit'],
  withCycle: ['reason batch', 'reason limit'],
  withPredecessor: ['reason predecessor'],
};

const FILES = readdirSync(join(ROOT, 'lib'), { recursive: true, encoding: 'utf8' })
  .map((path) => `lib/${path.replaceAll('\\', '/')}`)
  .filter((path) => ADVICE_FILE.test(path))
  .map((path) => ts.createSourceFile(path, readSource(path), ts.ScriptTarget.Latest, true));

describe('the cases in test/behaviour/advice', () => {
  it('run every command that the source builds for a reason or finding', () => {
    const needed = neededCases(FILES);
    expect(needed).toEqual(expect.arrayContaining(['reason paused: resume', 'finding schema_behind: sql']));
    const cases = [
      ...casesIn('reason', REASON_CASES),
      ...[FINDING_CASES, POSTGRES_CASES, MONGODB_CASES].flatMap((table) => casesIn('finding', table)),
    ];
    // One case counts for one place in the source.
    const lacking = needed.filter((one) => !cases.includes(one) || !cases.splice(cases.indexOf(one), 1));
    expect(lacking).toEqual([]);
  });

  it('miss no command, because no advice spells the name of the program itself', () => {
    const spelling = FILES.filter(({ text }) => /\bPROGRAM\b|npx /.test(text));
    expect(spelling.map(({ fileName }) => fileName)).toEqual(['lib/store/findings/fixes.ts']);
  });

  it.each([
    ["const rule = () => ({ reason: 'new', fix: command('resume') });", 'reason new: resume'],
    [
      "const fix = () => commandOn('limits', 'a'); const check = () => ({ code: 'new', fix: fix() });",
      'finding new: limits',
    ],
    [
      "function rule() { const fix = command('resume'); return { reason: 'new', fix }; }",
      'reason new: resume',
    ],
    ["function rule() { return { ...other, fix: command('resume') }; }", 'add rule to OWNERS: resume'],
  ])('must grow for the new code %s', (code, needed) => {
    expect(neededCases([ts.createSourceFile('new.ts', code, ts.ScriptTarget.Latest, true)])).toEqual([
      needed,
    ]);
  });
});

function casesIn(kind: string, table: AdviceTable<string>): string[] {
  return Object.entries(table).flatMap(([name, cases]) =>
    cases === 'no command'
      ? []
      : cases.flatMap(verbsOf).map((verb) => `${kind} ${name}: ${verb.split('#')[0]}`),
  );
}

/** Returns an entry such as `reason paused: resume` for each call that builds a command, and each owner of that call. */
function neededCases(files: readonly ts.SourceFile[]): string[] {
  const nodes = files.flatMap(descendantsOf);
  const identifiers = nodes.filter(ts.isIdentifier);

  /** Goes outwards to the object with the `reason` or `code`. From a variable or function, goes on at its uses. */
  function ownersOf(node: ts.Node): string[] {
    const named = ts.isObjectLiteralExpression(node) ? namesIn(node) : [];
    if (named.length > 0) return named;
    if (!ts.isVariableDeclaration(node) && !ts.isFunctionDeclaration(node))
      return ts.isSourceFile(node) ? [] : ownersOf(node.parent);
    const name = node.name!.getText();
    const scope = ts.findAncestor(node.parent, (one) => ts.isBlock(one) || ts.isSourceFile(one))!;
    if (ts.isSourceFile(scope) && OWNERS[name]) return OWNERS[name];
    const isExported = (ts.getCombinedModifierFlags(node) & ts.ModifierFlags.Export) !== 0;
    const uses = identifiers.filter(
      (use) =>
        use.text === name && isValue(use) && !isInside(use, node) && (isExported || isInside(use, scope)),
    );
    const owners = uses.flatMap(ownersOf);
    return owners.length > 0 ? owners : [`add ${name} to OWNERS`];
  }

  return nodes
    .filter(ts.isCallExpression)
    .flatMap(({ expression, arguments: [verb] }) =>
      BUILDERS.includes(expression.getText()) && verb && !isInBuilder(verb)
        ? [...new Set(ownersOf(verb))].map((owner) => `${owner}: ${stringsIn(verb).join()}`)
        : [],
    );
}

function namesIn(object: ts.ObjectLiteralExpression): string[] {
  // `diagnose` reports an obstacle as a finding with the same name.
  const isObstacle = ts
    .findAncestor(object, ts.isFunctionDeclaration)
    ?.type?.getText()
    .startsWith('Obstacle');
  return object.properties.filter(ts.isPropertyAssignment).flatMap(({ name, initializer }) => {
    const kinds = { reason: isObstacle ? ['reason', 'finding'] : ['reason'], code: ['finding'] }[
      name.getText()
    ];
    return (kinds ?? []).flatMap((kind) => stringsIn(initializer).map((text) => `${kind} ${text}`));
  });
}

function descendantsOf(root: ts.Node): ts.Node[] {
  const nodes = [root];
  for (const node of nodes) node.forEachChild((child) => void nodes.push(child));
  return nodes;
}

const stringsIn = (node: ts.Node): string[] =>
  descendantsOf(node)
    .filter(ts.isStringLiteral)
    .map(({ text }) => text);

const isInside = (node: ts.Node, outer: ts.Node): boolean =>
  ts.findAncestor(node, (one) => one === outer) !== undefined;

const isInBuilder = (node: ts.Node): boolean =>
  BUILDERS.includes(ts.findAncestor(node, ts.isFunctionDeclaration)?.name?.text ?? '');

/** False for the name of a property, a declaration or an import. */
function isValue(use: ts.Identifier): boolean {
  return ts.isShorthandPropertyAssignment(use.parent) || (use.parent as { name?: ts.Node }).name !== use;
}
