/** Builds the tables of docs/errors.md from the files of lib/errors/table. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import ts from 'typescript';
import { ERRORS } from '../../../lib/errors/catalogue.js';
import type { ErrorTable } from '../../../lib/errors/table/row.js';
import { code, type Table, type Tables } from './markdown.js';
import { readSource, ROOT, summaryOf } from './sources.js';

/** The file of each section. */
const SECTIONS = {
  boot: 'boot-errors.ts',
  definitions: 'definition-errors.ts',
  enqueueing: 'enqueue-errors.ts',
  handlers: 'handler-errors.ts',
  steps: 'step-errors.ts',
  streams: 'stream-errors.ts',
  results: 'result-errors.ts',
  schedules: 'schedule-errors.ts',
  nodes: 'node-errors.ts',
  encryption: 'encryption-errors.ts',
  tests: 'testing-errors.ts',
};

export function errorTables(): Tables {
  const classes = readdirSync(join(ROOT, 'lib/errors'))
    .filter((file) => file.endsWith('.ts'))
    .flatMap((file) => statementsOf(file).filter(ts.isClassDeclaration));
  const tableOf = (file: string): Table => [
    ['Code', 'Cause and fix'],
    ...rowsIn(file)
      .sort((a, b) => (a.name!.getText() < b.name!.getText() ? -1 : 1))
      .map((row) => cellsOf(row, classes)),
  ];
  return Object.fromEntries(Object.entries(SECTIONS).map(([section, file]) => [section, tableOf(file)]));
}

function cellsOf(declaration: ts.ObjectLiteralElementLike, classes: ts.ClassDeclaration[]): string[] {
  const errorCode = declaration.name!.getText();
  const row = (ERRORS as ErrorTable)[errorCode]!;
  const title = `<a id="${errorCode.toLowerCase()}"></a>${code(errorCode)}`;
  if ('describe' in row)
    return [title + (row.retryable ? ' (retry)' : ''), summaryOf(errorCode, declaration)];
  const found = classes.find(({ name }) => name?.text === row.class.name)!;
  const isRetryable = found.getText().includes('readonly retryable = true');
  return [title + (isRetryable ? ' (retry)' : ''), summaryOf(errorCode, found)];
}

/** Returns the properties of the file's `{ … } satisfies ErrorTable`. */
function rowsIn(file: string): ts.ObjectLiteralElementLike[] {
  const table = statementsOf(`table/${file}`)
    .filter(ts.isVariableStatement)
    .flatMap(({ declarationList }) => declarationList.declarations[0]?.initializer ?? [])
    .find(ts.isSatisfiesExpression)!;
  return [...(table.expression as ts.ObjectLiteralExpression).properties];
}

function statementsOf(file: string): readonly ts.Statement[] {
  return ts.createSourceFile(file, readSource(`lib/errors/${file}`), ts.ScriptTarget.Latest, true).statements;
}
