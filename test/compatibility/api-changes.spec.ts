/** The negative control of `npm run check:compatibility`: each case edits the released API, and the check must notice only what breaks. */
import { describe, expect, it } from '@jest/globals';
import { readFileSync } from 'node:fs';
import { type AcceptedChange, findBreakingChanges } from '../../tools/api-changes.mjs';

const RELEASED = `. exports Context
. exports defineThing
./testing exports Options
# Context
abstract class Context<P = unknown> extends Base {
    private readonly secret;
    abstract readonly id: string;
    cancel(id: string): Promise<boolean>;
    cancel(filter: Filter, options?: Options): Promise<number>;
}
# CODES
CODES: readonly ["slow", "stuck"]
# DEFAULTS
DEFAULTS: Readonly<{
    readonly retries: 3;
}>
# Options
interface Options {
    name: string;
    poll?: {
        min?: number | undefined;
    } | undefined;
}
# Status
type Status = 'open' | 'done';
# Names
type Names<T> = {
    [Key in keyof T]: T[Key];
};
# defineThing
function defineThing(name: string): Thing;
function defineThing(name: string, options: Options): Thing;
`;

function problemsAfter(from: string, to: string, accepted: AcceptedChange[] = []): string {
  expect(RELEASED).toContain(from);
  return findBreakingChanges(RELEASED, RELEASED.replace(from, to), accepted).join('\n');
}

describe('the check of the public API', () => {
  it.each([
    ['an export is removed', '. exports defineThing\n', '', '"." no longer exports defineThing'],
    ['an export moves to another entry', './testing exports', '. exports', 'no longer exports Options'],
    ['a member is removed', 'abstract readonly id: string;', '', 'Context.id is gone'],
    ['a nested option is removed', 'min?: number | undefined;', '', 'Options.poll has changed'],
    ['an overload of a method is removed', 'cancel(id: string): Promise<boolean>;', '', 'Context.cancel'],
    ['an overload of a function is removed', 'function defineThing(name: string): Thing;', '', 'defineThing'],
    ['a result changes its type', 'Promise<boolean>', 'Promise<void>', 'Context.cancel has changed'],
    ['a parameter becomes required', 'options?: Options', 'options: Options', 'Context.cancel has changed'],
    ['a required parameter is added', '(id: string)', '(id: string, why: string)', 'Context.cancel'],
    ['an option becomes required', 'poll?:', 'poll:', 'Options.poll has changed'],
    ['a required option is added', 'name: string;', 'name: string; lane: string;', 'Options.lane is new'],
    ['an abstract method is added', 'id: string;', 'id: string; abstract run(): void;', 'Context.run is new'],
    ['a method becomes abstract', 'cancel(id', 'abstract cancel(id', 'Context.cancel has changed'],
    ['a base class is removed', ' extends Base', '', 'Context has changed'],
    ['a type parameter loses its default', '<P = unknown>', '<P>', 'Context has changed'],
    ['a list of codes loses an entry', `, "stuck"`, '', 'CODES has changed'],
    ['a union loses a member', `'done'`, `'ended'`, 'Status has changed'],
    ['a union gains undefined', `'done'`, `'done' | undefined`, 'Status has changed'],
    ['a mapped type changes', 'T[Key]', 'string', 'Names has changed'],
    ['a default changes', 'retries: 3', 'retries: 4', 'DEFAULTS has changed'],
  ])('fails when %s', (_, from, to, problem) => {
    expect(problemsAfter(from, to)).toContain(problem);
  });

  it.each([
    ['an export is added', '. exports Context', '. exports Another\n. exports Context'],
    ['an optional member is added', 'name: string;', 'name: string; lane?: string;'],
    ['a nested optional member is added', 'min?:', 'max?: number; min?:'],
    ['a method with a body is added', 'id: string;', 'id: string; defer(cleanup: () => void): void;'],
    ['an overload of a method is added', 'cancel(id', 'cancel(ids: string[]): Promise<number>; cancel(id'],
    [
      'an overload of a function is added',
      'function define',
      'function defineThing(): Thing;\nfunction define',
    ],
    ['an optional parameter is added', '(id: string)', '(id: string, why?: string)'],
    ['a parameter is renamed', '(id: string)', '(jobId: string)'],
    ['a union gains a member', `'done'`, `'done' | 'undone'`],
    ['a constant gains a member', 'retries: 3;', 'retries: 3; readonly slots: 10;'],
    ['a list of codes gains an entry', '"stuck"', '"late", "stuck"'],
    ['a private member is removed', 'private readonly secret;', ''],
  ])('passes when %s', (_, from, to) => {
    expect(problemsAfter(from, to)).toBe('');
  });

  it('passes an accepted change only as it is written down, and only with a reason', () => {
    const change = { declaration: 'Context', was: '<boolean>', now: '<true>', reason: 'It never was false.' };
    expect(problemsAfter('<boolean>', '<true>', [change])).toBe('');
    expect(problemsAfter('<boolean>', '<void>', [change])).toContain('Context.cancel has changed');
    expect(problemsAfter('<boolean>', '<true>', [{ ...change, reason: '' }])).toContain('must have a reason');
    expect(problemsAfter('<boolean>', '<true>', [{ ...change, was: '<bool>' }])).toContain('does not have');
  });

  it('applies an accepted change of a later release only where the older release has its text', () => {
    const change = { declaration: 'Context', was: '<boolean>', now: '<true>', reason: 'It is narrower.' };
    const problemsWith = (later: AcceptedChange): string =>
      findBreakingChanges(RELEASED, RELEASED.replace('<boolean>', '<true>'), [], [later]).join();
    expect(problemsWith(change)).toBe('');
    expect(problemsWith({ ...change, was: '<bool>' })).toMatch(/^Context\.cancel has changed/);
  });

  it.each(['0.1.0', '0.2.0'])('notices one missing method in the whole API of %s', (version) => {
    const released = readFileSync(new URL(`public-api-${version}.txt`, import.meta.url), 'utf8');
    const method = 'commit(name: string): Promise<void>;';
    expect(findBreakingChanges(released, released.replace(method, ''))).toEqual([
      `JobContext.commit is gone.\n  was: ${method}`,
    ]);
  });
});
