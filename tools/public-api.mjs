/**
 * Prints what a build offers, without comments and without the names of its files: the exports of each entry, and every
 * declaration that a user can reach from them. A change that only moves code leaves the text as it is.
 * check-compatibility.mjs compares it with the text of each release.
 *
 * `diff <(node tools/public-api.mjs ../built-checkout) <(node tools/public-api.mjs)`
 */
import { readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import ts from 'typescript';

const root = resolve(process.argv[2] ?? '.');
const entries = Object.entries(JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')).exports)
  .filter(([, { types }]) => types)
  .map(([name, { types }]) => ({ name, file: join(root, types) }));
const program = ts.createProgram(
  entries.map(({ file }) => file),
  { module: ts.ModuleKind.NodeNext, types: [] },
);
const checker = program.getTypeChecker();
const printer = ts.createPrinter({ removeComments: true });
const reached = new Map();

const isOurs = (node) => resolve(node.getSourceFile().fileName).startsWith(join(root, 'dist'));
const isTopLevel = (node) => ts.isVariableDeclaration(node) || (node.parent && ts.isSourceFile(node.parent));

function reach(found) {
  const symbol = found.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(found) : found;
  const declarations = (symbol.declarations ?? []).filter((node) => isOurs(node) && isTopLevel(node));
  if (reached.has(symbol) || declarations.length === 0) return;
  // The codes of warnings are the keys of a table, whose texts are no promise.
  if (symbol.name === 'RatchetWarningCode') {
    const codes = checker.getDeclaredTypeOfSymbol(symbol).types.map(({ value }) => `'${value}'`);
    return void reached.set(symbol, `# ${symbol.name}\ntype ${symbol.name} = ${codes.sort().join(' | ')};`);
  }
  reached.set(symbol, `# ${symbol.name}\n${declarations.map(textOf).join('\n')}`);
  declarations.forEach(follow);
}

function follow(node) {
  // Nest makes the facades: the `parts` that it gives to their constructors are nothing that a user can name or make.
  if (ts.isParameter(node) && ts.isConstructorDeclaration(node.parent) && /Parts\b/.test(node.getText()))
    return;
  const symbol = ts.isIdentifier(node) && checker.getSymbolAtLocation(node);
  if (symbol) reach(symbol);
  ts.forEachChild(node, follow);
}

function textOf(node) {
  return printer
    .printNode(ts.EmitHint.Unspecified, node, node.getSourceFile())
    .replace(/^(export )?(declare )?/, '')
    .replaceAll(/import\("[^"]*"\)\./g, '');
}

for (const { name, file } of entries) {
  const exported = checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(file)));
  for (const each of exported.map((symbol) => symbol.name).sort()) console.log(`${name} exports ${each}`);
  exported.forEach(reach);
}
console.log([...reached.values()].sort().join('\n'));
