/** Reads the typings of the built package: what each entry exports, and which declarations the signatures of an export reach. */
import { join } from 'node:path';
import ts from 'typescript';
import { readPage, ROOT } from '../../unit/docs/markdown.js';
import { entriesOf } from './entries.js';

export const ENTRIES = entriesOf(readPage('package.json'));

const program = ts.createProgram(
  [...ENTRIES.values()].map((file) => join(ROOT, file)),
  { module: ts.ModuleKind.NodeNext, types: [] },
);
const checker = program.getTypeChecker();
const printer = ts.createPrinter({ removeComments: true });

export interface Export {
  readonly entry: string;
  readonly name: string;
  /** The symbol of the declaration, which several entries can share. */
  readonly symbol: ts.Symbol;
  /** True if the export exists at run time. */
  readonly isValue: boolean;
}

export const EXPORTS: readonly Export[] = [...ENTRIES].flatMap(([entry, file]) => {
  const source = program.getSourceFile(join(ROOT, file));
  if (!source) throw new Error(`${file} does not exist. Run "npm run build" first.`);
  return checker.getExportsOfModule(checker.getSymbolAtLocation(source)!).map((alias) => {
    const symbol = resolveAlias(alias);
    const isTypeOnly = alias.declarations?.some(ts.isTypeOnlyExportDeclaration);
    return {
      entry,
      name: alias.name,
      symbol,
      isValue: !isTypeOnly && (symbol.flags & ts.SymbolFlags.Value) !== 0,
    };
  });
});

/** Returns `roots` and every declaration that their signatures lead to. The search does not look into a symbol that `isEnd` accepts. */
export function reachedFrom(
  roots: readonly ts.Symbol[],
  isEnd: (symbol: ts.Symbol) => boolean = () => false,
): Set<ts.Symbol> {
  const reached = new Set(roots);
  // The loop also visits the symbols that it adds.
  for (const symbol of reached) if (!isEnd(symbol)) for (const use of usesIn(symbol)) reached.add(use.symbol);
  return reached;
}

interface Use {
  readonly symbol: ts.Symbol;
  /**
   * What users see of the type: its `name`, only its `members`, as after `extends`, or only one `part`, as in `Type['key']`.
   */
  readonly shows: 'name' | 'members' | 'part';
}

/** Returns the declarations of the package that the signatures of `symbol` name. */
export function usesIn(symbol: ts.Symbol): Use[] {
  const uses: Use[] = [];
  const visit = (node: ts.Node): void => {
    if (isHiddenConstructor(node)) return;
    const found = ts.isIdentifier(node) && checker.getSymbolAtLocation(node);
    const used = found && resolveAlias(found);
    if (used && used !== symbol && declarationsOf(used).length > 0)
      uses.push({ symbol: used, shows: shownBy(node.parent) });
    ts.forEachChild(node, visit);
  };
  if (!isListOfCodes(symbol)) declarationsOf(symbol).forEach(visit);
  return uses;
}

/** Returns the declaration without its comments, and without the names of files, so that moving code does not change the text. */
export function textOf(symbol: ts.Symbol): string {
  if (isListOfCodes(symbol))
    return `type ${symbol.name} =\n${codesOf(symbol)
      .map((code) => `    | '${code}'`)
      .join('\n')};`;
  return declarationsOf(symbol)
    .map((node) =>
      printer
        .printNode(ts.EmitHint.Unspecified, node, node.getSourceFile())
        .replace(/^(export )?(declare )?/, '')
        .replaceAll(/import\("[^"]*"\)\./g, ''),
    )
    .join('\n');
}

export function hasTag(node: ts.Node, name: string): boolean {
  return ts.getJSDocTags(node).some(({ tagName }) => tagName.text === name);
}

/** These codes are the keys of a table, whose texts are no part of the API. */
function isListOfCodes({ name }: ts.Symbol): boolean {
  return name === 'RatchetWarningCode' || name === 'RatchetErrorCode';
}

function codesOf(symbol: ts.Symbol): string[] {
  const { types } = checker.getDeclaredTypeOfSymbol(symbol) as ts.UnionType;
  return types.map((type) => (type as ts.StringLiteralType).value).sort();
}

function shownBy(reference: ts.Node): Use['shows'] {
  const { parent } = reference;
  if (ts.isIndexedAccessTypeNode(parent)) return 'part';
  const isTakenOver =
    ts.isTypeAliasDeclaration(parent) ||
    /^(Pick|Omit)</.test(parent.getText()) ||
    ts.findAncestor(reference, ts.isHeritageClause);
  return isTakenOver ? 'members' : 'name';
}

/** Nest creates these classes, so users never pass the arguments. */
function isHiddenConstructor(node: ts.Node): boolean {
  return ts.isConstructorDeclaration(node) && hasTag(node.parent, 'hideconstructor');
}

function resolveAlias(symbol: ts.Symbol): ts.Symbol {
  return symbol.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol;
}

/** Returns the top-level declarations of a symbol in the package. Members, parameters and the types of other packages have none. */
function declarationsOf({ declarations = [] }: ts.Symbol): ts.Declaration[] {
  return declarations.filter(
    (node) =>
      !ts.isSourceFile(node) &&
      node.getSourceFile().fileName.startsWith(join(ROOT, 'dist')) &&
      (ts.isVariableDeclaration(node) || ts.isSourceFile(node.parent)),
  );
}
