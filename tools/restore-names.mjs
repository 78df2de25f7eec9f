/**
 * Gives classes and functions their names back, after esbuild has joined many files into one. tools/bundle.mjs calls this for each file.
 * Users see these names as Nest's tokens, as the names of errors, in logs and in stack traces.
 *
 * esbuild turns `class A` into `var A = class _A`, and turns `run` into `run2` if another file has the same name. Its option `keepNames` is
 * not enough: stack traces still show `_A`, and every closure costs a call of `Object.defineProperty` each time it is created.
 *
 * No edit here adds or removes a line, so the source map stays valid.
 */
import { SourceMap } from 'node:module';
import ts from 'typescript';

/** Returns `code` with the original names, which the source map `map` knows. */
export function restoreNames(code, map) {
  const file = ts.createSourceFile('chunk.js', code, ts.ScriptTarget.Latest, true);
  const sourceMap = new SourceMap(map);
  const edits = [];

  function originalOf(name) {
    const { line, character } = file.getLineAndCharacterOfPosition(name.getStart());
    const entry = sourceMap.findEntry(line, character);
    return (entry.generatedLine === line && entry.generatedColumn === character && entry.name) || name.text;
  }

  /** Renames the variable `name` wherever `scope` uses it. Spaces keep the columns as they are. */
  function rename(name, original, scope) {
    const variables = variablesIn(scope);
    if (variables.some(({ text }) => text === original))
      throw new Error(
        `The bundle cannot restore the name of ${original}, because it would hide an import. Rename one of the two.`,
      );
    for (const each of variables.filter(({ text }) => text === name.text))
      edits.push({ start: each.getStart(), end: each.end, text: original.padStart(name.text.length) });
  }

  function restore(node) {
    const name = nameOf(node);
    const original = name && originalOf(name);
    if (!name || original === name.text) return;
    const scope = ts.isExpression(node) ? node : ts.findAncestor(node.parent, isScope);
    if (scope !== file) return rename(name, original, scope);
    // Two top-level variables cannot have the same name, so only the function's `name` property is set.
    const { end } = ts.findAncestor(node, ({ parent }) => parent === file);
    edits.push({
      start: end,
      end,
      text: ` Object.defineProperty(${name.text}, "name", { value: "${original}" });`,
    });
  }

  /** Turns `var A = class _A {}` into `class A {}`. An app's minifier only keeps the names of classes that have one. */
  function declareClass(statement, { name, initializer }) {
    const head = initializer.name ?? initializer.getFirstToken();
    edits.push({ start: statement.getStart(), end: head.end, text: `class ${name.text}` });
    for (const each of variablesIn(initializer).filter(({ text }) => text === initializer.name?.text))
      if (each !== head)
        edits.push({ start: each.getStart(), end: each.end, text: name.text.padStart(each.text.length) });
  }

  const declared = new Set();
  for (const statement of file.statements.filter(ts.isVariableStatement)) {
    const [declaration, other] = statement.declarationList.declarations;
    if (other || !declaration.initializer || !ts.isClassExpression(declaration.initializer)) continue;
    declareClass(statement, declaration);
    declared.add(declaration.initializer);
  }
  walk(file, (node) => declared.has(node) || restore(node));

  let position = 0;
  const parts = edits
    .sort((a, b) => a.start - b.start)
    .map(({ start, end, text }) => {
      const before = code.slice(position, start);
      position = end;
      return before + text;
    });
  return parts.join('') + code.slice(position);
}

/** Returns the identifier that gives a class or function its name. An anonymous function is named after its variable. */
function nameOf(node) {
  if (ts.isClassLike(node) || ts.isFunctionDeclaration(node) || ts.isFunctionExpression(node))
    return node.name;
  const isVariable = ts.isVariableDeclaration(node) || ts.isParameter(node);
  const value = isVariable && ts.isIdentifier(node.name) && node.initializer;
  return value && (ts.isClassLike(value) || ts.isFunctionLike(value)) ? node.name : undefined;
}

const isScope = (node) =>
  ts.isSourceFile(node) || ts.isBlock(node) || ts.isCaseBlock(node) || ts.isFunctionLike(node);

/** Returns the identifiers in `scope` that declare or use a variable, as opposed to a property. */
function variablesIn(scope) {
  const found = [];
  walk(scope, (node) => {
    if (!ts.isIdentifier(node)) return;
    const { parent } = node;
    const hasProperty =
      ts.isPropertyAccessExpression(parent) || ts.isPropertyAssignment(parent) || ts.isClassElement(parent);
    if (node !== (hasProperty ? parent.name : parent.propertyName)) found.push(node);
  });
  return found;
}

function walk(node, visit) {
  visit(node);
  ts.forEachChild(node, (child) => walk(child, visit));
}
