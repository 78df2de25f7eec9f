/** Reads types and doc comments from the source, for the tables of options, errors and events. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import ts from 'typescript';

export const ROOT = join(import.meta.dirname, '../../..');

export function readSource(path: string): string {
  return readFileSync(join(ROOT, path), 'utf8').replaceAll('\r\n', '\n');
}

/** The types that some files export. Other files are not loaded, which saves seconds, so their types count as `any`. */
export class SourceTypes {
  readonly checker: ts.TypeChecker;
  readonly #exports: readonly ts.Symbol[];

  constructor(files: readonly string[]) {
    const paths = files.map((file) => join(ROOT, file));
    const program = ts.createProgram(paths, {
      strict: true,
      noResolve: true,
      module: ts.ModuleKind.NodeNext,
      lib: ['lib.es5.d.ts'],
      types: [],
    });
    this.checker = program.getTypeChecker();
    this.#exports = paths.flatMap((path) =>
      this.checker.getExportsOfModule(this.checker.getSymbolAtLocation(program.getSourceFile(path)!)!),
    );
  }

  named(name: string): ts.Type {
    const symbol = this.#exports.find((each) => each.name === name);
    if (!symbol)
      throw new Error(`The type ${name} was not found. Correct its name or file in test/support/tables.`);
    return this.checker.getDeclaredTypeOfSymbol(symbol);
  }

  /** Returns the members of a property's union type, without `undefined`. */
  variantsOf(property: ts.Symbol): ts.Type[] {
    return unionMembers(this.checker.getTypeOfSymbol(property));
  }
}

export function unionMembers(type: ts.Type): ts.Type[] {
  return (type.isUnion() ? type.types : [type]).filter(({ flags }) => !(flags & ts.TypeFlags.Undefined));
}

/** Returns the first paragraph of a doc comment. Further paragraphs are only for editors and the API reference. */
export function summaryOf(name: string, declaration: ts.Node): string {
  const comment = ts.getJSDocCommentsAndTags(declaration).findLast(ts.isJSDoc)?.comment;
  const summary = firstParagraph(comment);
  if (summary.length < 10)
    throw new Error(`${name} needs a doc comment, because the manual shows its first paragraph.`);
  return summary;
}

export function defaultValueOf(declaration: ts.Node): string {
  return firstParagraph(
    ts.getJSDocTags(declaration).find(({ tagName }) => tagName.text === 'defaultValue')?.comment,
  );
}

/** Returns the page of the manual that a `@see` tag names. */
export function manualPageOf(declaration: ts.Node): string | undefined {
  const comment = ts.getJSDocCommentsAndTags(declaration).findLast(ts.isJSDoc);
  return /@see (docs\/\S+)/.exec(comment?.getText() ?? '')?.[1];
}

function firstParagraph(comment: ts.JSDoc['comment']): string {
  const [paragraph = ''] = (ts.getTextOfJSDocComment(comment) ?? '').split(/\n\s*\n/);
  return paragraph
    .replaceAll(/\{@link (\S+?)\s*\}/g, '`$1`')
    .replaceAll(/\s+/g, ' ')
    .trim();
}
