/** Builds the tables of docs/errors.md from every class in lib/ that has a `code`, whether or not the package exports it. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import ts from 'typescript';
import { code, type Table, type Tables } from './markdown.js';
import { readSource, ROOT, summaryOf } from './sources.js';

interface ErrorClass {
  readonly file: string;
  readonly code: string;
  readonly isRetryable: boolean;
  readonly summary: string;
}

/** An error belongs to the section whose `codes` match it, or else to the section whose `files` match its file. */
const SECTIONS: readonly { name: string; files: RegExp; codes?: RegExp }[] = [
  { name: 'boot', files: /(boot|instance|lock|store|subpath)-error/, codes: /^LIMITS_UNSUPPORTED$/ },
  { name: 'definitions', files: /(handler|limit)-error/, codes: /^TRANSACTIONAL_|CLASS_SCHEMA/ },
  {
    name: 'enqueueing',
    files: /(enqueue|idempotency|spool|tenant)-error|private-member/,
    codes: /^(INVALID_LIMIT_KEY|PRIORITY_DISABLED)$/,
  },
  { name: 'handlers', files: /execution|chunks|lazy-values/, codes: /^PAYLOAD_UPCAST_FAILED$/ },
  { name: 'steps', files: /step/ },
  { name: 'results', files: /(control|result)-error/, codes: /^LIMIT_NOT_FOUND$/ },
  { name: 'schedules', files: /recurring/, codes: /^(CRON|NODE_RUN)_/ },
  { name: 'nodes', files: /store-(capability|fault)/, codes: /^(NODE|STORE)_|BUCKET|EVENT|LISTENER/ },
  { name: 'encryption', files: /encryption/ },
  { name: 'tests', files: /testing/, codes: /^TRAVEL_REFUSED$/ },
];

export function errorTables(): Tables {
  const errors = readdirSync(join(ROOT, 'lib'), { recursive: true, encoding: 'utf8' })
    .filter((file) => file.endsWith('.ts'))
    .flatMap(readErrors)
    .sort((a, b) => (a.code < b.code ? -1 : 1));
  const tableOf = (section: string): Table => [
    ['Code', 'Cause and fix'],
    ...errors.filter((error) => sectionOf(error) === section).map(rowOf),
  ];
  return Object.fromEntries(SECTIONS.map(({ name }) => [name, tableOf(name)]));
}

function rowOf(error: ErrorClass): string[] {
  const anchor = `<a id="${error.code.toLowerCase()}"></a>`;
  return [anchor + code(error.code) + (error.isRetryable ? ' (retry)' : ''), error.summary];
}

function sectionOf(error: ErrorClass): string {
  const section =
    SECTIONS.find(({ codes }) => codes?.test(error.code)) ??
    SECTIONS.find(({ files }) => files.test(error.file));
  if (section) return section.name;
  throw new Error(
    `Add lib/${error.file} to SECTIONS in test/support/tables/errors.ts, and run "npm run docs:tables".`,
  );
}

function readErrors(file: string): ErrorClass[] {
  const text = readSource(`lib/${file}`);
  if (!text.includes('readonly code = ')) return [];
  const { statements } = ts.createSourceFile(file, text, ts.ScriptTarget.Latest, true);
  return statements.filter(ts.isClassDeclaration).flatMap((declaration) => {
    const valueOf = (property: string) =>
      declaration.members.filter(ts.isPropertyDeclaration).find(({ name }) => name.getText() === property)
        ?.initializer;
    const literal = valueOf('code');
    if (!literal || !ts.isStringLiteral(literal)) return [];
    const isRetryable = valueOf('retryable')?.kind === ts.SyntaxKind.TrueKeyword;
    return [{ file, code: literal.text, isRetryable, summary: summaryOf(literal.text, declaration) }];
  });
}
