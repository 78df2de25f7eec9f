import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, it } from '@jest/globals';
import ts from 'typescript';
import { readPage, ROOT, tableRows } from '../unit/docs/markdown.js';

const MAIN = join(ROOT, 'lib/index.ts');

describe('the public surface', () => {
  let program: ts.Program;

  beforeAll(() => {
    const options = { module: ts.ModuleKind.NodeNext, strict: true, skipLibCheck: true, types: [] };
    program = ts.createProgram([MAIN], options);
  });

  function exportsOf(file: string): ts.Symbol[] {
    const checker = program.getTypeChecker();
    return checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(file)!)!);
  }

  it('no entry publishes whatever a file exports', () => {
    const { exports } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as {
      exports: Record<string, { types?: string }>;
    };
    const entries = Object.values(exports).flatMap(({ types }) =>
      types ? [types.replace('./dist/', 'lib/').replace('.d.ts', '.ts')] : [],
    );
    expect(entries).toContain('lib/index.ts');
    const hasStar = (file: string) => /^export (type )?\*/m.test(readFileSync(join(ROOT, file), 'utf8'));
    expect(entries.filter(hasStar)).toEqual([]);
  });

  it('RatchetErrorCode has exactly the codes of docs/errors.md', () => {
    const checker = program.getTypeChecker();
    const symbol = exportsOf(MAIN).find(({ name }) => name === 'RatchetErrorCode')!;
    const union = checker.getDeclaredTypeOfSymbol(checker.getAliasedSymbol(symbol)) as ts.UnionType;
    const documented = tableRows(readPage('docs/errors.md')).flatMap(
      ([cell = '']) => /`([A-Z_]+)`/.exec(cell)?.[1] ?? [],
    );
    expect(union.types.map((type) => (type as ts.StringLiteralType).value).sort()).toEqual(documented.sort());
  });
});
