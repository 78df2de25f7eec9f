/** Checks what the real compiler says about common mistakes. One program holds all mistakes, one on each line. */
import { beforeAll, describe, expect, it } from '@jest/globals';
import { join } from 'node:path';
import ts from 'typescript';

const PRELUDE = `
import { type ChunkItem, defineJob, defineLimit, Job, OnJobFailure, RatchetHandlers, RatchetModule, type RatchetOptions } from 'nestjs-ratchet';
interface Order { orderId: string }
interface User { userId: string }
const A = defineJob<Order, number>('a');
const PerUser = defineLimit<User>('user', { concurrency: { limit: 1, key: (user) => user.userId } });
declare const handlers: RatchetHandlers;`.replaceAll('\n', ' ');

const LACKS = "The handler needs payload.userId, which the job's payload lacks";
const MISSING = "Property 'userId' is missing in type 'Order'";

const MISTAKES: [code: string, says: string, maxLines: number, maxCharacters: number][] = [
  ['@Job(A, { concurrency: 5 }) run() { return 1; }', 'concurrency belongs in defineJob', 2, 220],
  [
    '@Job(A, { concurrency: { limit: 1, key: (order) => order.orderId } }) run() { return 1; }',
    'concurrency belongs in defineJob',
    2,
    220,
  ],
  [
    '@Job(A, { transactional: true, maxRetries: 5 }) run() { return 1; }',
    'maxRetries belongs in defineJob',
    2,
    220,
  ],
  [
    '@Job(A, { chunk: { size: 2 }, timeout: 5 }) run() { return [1]; }',
    'timeout belongs in defineJob',
    2,
    220,
  ],
  ['@Job(A, { transactionl: true }) run() { return 1; }', 'transactionl is not an option of @Job', 2, 260],
  [
    '@Job(A, { transactional: true, concurency: 5 }) run() { return 1; }',
    'concurency is not an option of @Job',
    2,
    260,
  ],
  ['@Job(A) run(user: User) { return 1; }', LACKS, 2, 240],
  ['@Job(A) run(order: { orderId: number }) { return 1; }', 'wrong type for payload.orderId', 3, 360],
  ['@Job(A) run(id: string) { return 1; }', 'job: Order; handler: string', 3, 360],
  ["@Job(A) async run() { return ''; }", 'expected: number; returned: string', 3, 360],
  ['@Job(A, { chunk: { size: 2 } }) run(items: ChunkItem<User>[]) { return [1]; }', LACKS, 2, 240],
  [
    '@Job(A, { chunk: { size: 2 } }) run(items: ChunkItem<Order>[]) { return 1; }',
    'returns the wrong result',
    3,
    360,
  ],
  ['@OnJobFailure(A) run(user: User) {}', LACKS, 2, 240],
  ["defineJob<Order>('b', { limits: [PerUser] })", MISSING, 4, 600],
  [
    "defineJob<Order>('b', { concurrency: { limit: 1, key: (order) => order.userId } })",
    "'userId' does not exist",
    1,
    100,
  ],
  ["defineJob<Order>('b', { concurrency: { limit: 1, key: (user: User) => user.userId } })", MISSING, 3, 320],
  [
    "RatchetModule.forRoot({ dataSource: 'default', concurency: 5 })",
    "Did you mean to write 'concurrency'?",
    1,
    380,
  ],
  [
    "RatchetModule.forRoot({ dataSource: 'default', heartbeat: { intervall: 5 } })",
    "Did you mean to write 'interval'?",
    1,
    430,
  ],
  ["RatchetModule.forRoot({ datasource: 'default' })", "Did you mean to write 'dataSource'?", 1, 200],
  ["RatchetModule.forRoot({ connection: { hots: 'db' } })", "'hots' does not exist", 1, 430],
  [
    "RatchetModule.forRootAsync({ useFactory: (): RatchetOptions => ({ dataSource: 'default', concurency: 5 }) })",
    "Did you mean to write 'concurrency'?",
    1,
    300,
  ],
  [
    "RatchetModule.forRootAsync({ useFactory: () => ({ dataSource: 'default', overrides: { jobs: { a: { timout: '5s' } } } }) })",
    'has no properties in common',
    8,
    2500,
  ],
  [
    "RatchetModule.forRootAsync({ useFactory: (): RatchetOptions => ({ dataSource: 'default', overrides: { jobs: { a: { timout: '5s' } } } }) })",
    "Did you mean to write 'timeout'?",
    1,
    200,
  ],
  ['handlers.register(A, (user: User) => 1)', MISSING, 3, 360],
  ["handlers.register(A, () => '')", "'string' is not assignable to type 'number", 1, 120],
  ['handlers.register(A, () => 1, { concurrency: 5 })', 'concurrency belongs in defineJob', 1, 120],
  [
    'handlers.register(A, (order) => 1, { transactional: true, lane: "a" })',
    'lane belongs in defineJob',
    5,
    800,
  ],
  [
    'handlers.register(A, (items) => [1], { chunk: { size: 2 }, timeout: 5 })',
    'timeout belongs in defineJob',
    1,
    120,
  ],
  ['handlers.register(A, (user: User) => 1, {})', MISSING, 3, 360],
  ['handlers.register(A, (user: User) => 1, { transactional: true })', MISSING, 9, 1400],
  ['handlers.register(A, (items: ChunkItem<User>[]) => [1], { chunk: { size: 2 } })', MISSING, 6, 700],
  ["handlers.register('b', () => 1, { concurency: 5 })", "Did you mean to write 'concurrency'?", 1, 240],
  ['handlers.registerFailureHandler(A, (user: User) => 1)', MISSING, 3, 360],
];

const MISTAKES_FILE = join(import.meta.dirname, 'mistakes.ts');
const VALID_FILE = join(import.meta.dirname, 'must-still-pass.ts');

function compile(strict: boolean, earlier?: ts.Program): ts.Program {
  const options: ts.CompilerOptions = {
    strict,
    target: ts.ScriptTarget.ES2025,
    lib: ['lib.es2025.d.ts', 'lib.esnext.collection.d.ts', 'lib.esnext.error.d.ts'],
    module: ts.ModuleKind.NodeNext,
    experimentalDecorators: true,
    types: ['node'],
    paths: { 'nestjs-ratchet': [join(import.meta.dirname, '../../../../lib/index.ts')] },
  };
  const lines = MISTAKES.map(([code]) => (code.startsWith('@') ? `{ class Jobs { ${code} } }` : `${code};`));
  const host = ts.createCompilerHost(options);
  const parse = host.getSourceFile.bind(host);
  host.readFile = (name) => (name === MISTAKES_FILE ? [PRELUDE, ...lines].join('\n') : ts.sys.readFile(name));
  host.getSourceFile = (name, ...how) => earlier?.getSourceFile(name) ?? parse(name, ...how);
  return ts.createProgram([MISTAKES_FILE, VALID_FILE], options, host);
}

function errorsIn(program: ts.Program, path: string): { line: number; text: string }[] {
  const file = program.getSourceFile(path)!;
  return program.getSemanticDiagnostics(file).map(({ start = 0, messageText }) => ({
    line: file.getLineAndCharacterOfPosition(start).line,
    text: ts.flattenDiagnosticMessageText(messageText, '\n'),
  }));
}

describe("the compiler's messages", () => {
  let program: ts.Program;
  beforeAll(() => {
    program = compile(true);
  }, 120_000);

  it.each(MISTAKES)('briefly explain %s', (code, says, maxLines, maxCharacters) => {
    const message = errorsIn(program, MISTAKES_FILE)
      .filter(({ line }) => MISTAKES[line - 1]?.[0] === code)
      .map(({ text }) => text)
      .join('\n');
    expect(message).toContain(says);
    expect(message.split('\n').slice(maxLines)).toEqual([]);
    expect(message.slice(maxCharacters)).toBe('');
    expect(code.startsWith('@') && /chunk/i.test(message)).toBe(false);
  });

  it('are absent for programs that compiled against 0.2.0, with and without strict', () => {
    expect(errorsIn(program, VALID_FILE)).toEqual([]);
    expect(errorsIn(compile(false, program), VALID_FILE)).toEqual([]);
  });
});
