import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, describe, expect, it, jest } from '@jest/globals';
import { DefaultRetryPolicy } from '../../lib/jobs/definition/retry-policy.js';
import { explainFailure, explainSavedFailure } from './explain-failure.js';
import { readSavedWorkloads, SEEDS } from './saved-workloads.js';
import { simulate } from './simulate.js';
import { readOptions } from './tools/options.js';
import { generateWorkload } from './workload/generate.js';
import { type Workload } from './workload/workload.js';

const read = (path: string): string => readFileSync(new URL(`../../${path}`, import.meta.url), 'utf8');

describe('a seed that fails', () => {
  afterEach(() => void jest.restoreAllMocks());

  it('is shrunk to one job, and reported with its timeline and the commands that repeat it', async () => {
    // With this fault, no job is ever retried.
    jest.spyOn(DefaultRetryPolicy.prototype, 'nextDelayMs').mockReturnValue(undefined);
    let verdict = await simulate(generateWorkload(1));
    for (let seed = 2; verdict.findings.length === 0; seed++)
      verdict = await simulate(generateWorkload(seed));
    const { seed } = verdict.workload;

    const message = await explainFailure(verdict, 40);
    expect(message).toContain(`Broken: ${verdict.findings[0]!.rule}.`);
    expect(message).toMatch(/\d+ +\S+ claim 1 calls the service in "\w+" → (error|outage)/);
    expect(message).toContain(`npm run simulate -- --seed ${seed}\n`);
    const smaller = JSON.parse(readFileSync(/--workload (\S+)/.exec(message)![1]!, 'utf8')) as Workload;
    expect(smaller.events.filter((event) => 'job' in event)).toHaveLength(1);
    expect((await simulate(smaller)).findings.map(({ rule }) => rule)).toContain(verdict.findings[0]!.rule);
  }, 120_000);
});

describe('the command of the simulation', () => {
  const folder = mkdtempSync(join(tmpdir(), 'ratchet-workloads-'));
  afterAll(() => rmSync(folder, { recursive: true }));
  const save = (name: string, changes: object): string => {
    const file = join(folder, name);
    writeFileSync(file, JSON.stringify({ ...generateWorkload(7), ...changes }));
    return file;
  };

  it('runs a saved workload once, under the seed that it was made from', () => {
    expect(readOptions(['--workload', save('whole.json', {})])).toMatchObject({ first: 7, count: 1 });
    expect(readOptions(['--from', '9', '--count', '5'])).toMatchObject({ first: 9, count: 5 });
  });

  it('accepts the workload of each fixed seed', () => {
    for (const seed of SEEDS)
      expect(readOptions(['--workload', save('seed.json', generateWorkload(seed))]).first).toBe(seed);
  });

  it.each([
    ['one seed and a count', () => ['--seed', '3', '--count', '5'], '--seed cannot be combined with --count'],
    ['a count of 0', () => ['--count', '0'], '--count must be a whole number above 0, but it is "0"'],
    ['a title without a file', () => ['--only', 'stale'], '--only must be combined with --workload'],
    [
      'an unknown title',
      () => ['--workload', save('one.json', {}), '--only', 'other title'],
      'has no workload with "other title"',
    ],
    ['a missing file', () => ['--workload', ''], '"" cannot be read'],
    [
      'a workload without jobs',
      () => ['--workload', save('empty.json', { events: [] })],
      'would check nothing',
    ],
    [
      'a misspelt event',
      () => ['--workload', save('typo.json', { events: [{ kind: 'kil' }] })],
      'it is "kil"',
    ],
    ['a misspelt field', () => ['--workload', save('field.json', { reach: [] })], 'it is "reach"'],
    [
      'an event without a time',
      () => ['--workload', save('time.json', { events: [{ kind: 'redrive', at: 1 }] })],
      'atMs must be a number',
    ],
    [
      'a fault of an unknown node',
      () => ['--workload', save('node.json', { events: [{ kind: 'kill', atMs: 1, node: 'n9' }] })],
      'it is "n9"',
    ],
  ])('refuses %s', (_, args, message) => {
    expect(() => readOptions(args())).toThrow(message);
  });
});

describe('a saved workload', () => {
  afterEach(() => void jest.restoreAllMocks());
  const all = readSavedWorkloads();
  const saved = all.find(({ title }) => title === 'jobs take turns as the trial')!;

  it('has a title that no other has, and events that the command accepts', () => {
    expect(new Set(all.map(({ title }) => title)).size).toBe(all.length);
    const files = [...new Set(all.map(({ file }) => file))];
    expect(files.flatMap((file) => readOptions(['--workload', file]).saved)).toEqual(all);
  });

  it('is reported with the broken rule, its timeline and a command that runs only this workload', async () => {
    jest.spyOn(DefaultRetryPolicy.prototype, 'nextDelayMs').mockReturnValue(undefined);
    const message = explainSavedFailure(saved, await simulate(saved.workload))!;
    expect(message).toMatch(/^Broken: .*claim 1 calls the service in "step1" → outage/s);
    const [, file, title] = /--workload (\S+) --only "(.+)"/.exec(message)!;
    expect(readOptions(['--workload', file!, '--only', title!]).saved).toEqual([{ ...saved, file }]);
  });

  it('fails if it keeps every rule, but no longer reaches the path that it is saved for', async () => {
    const verdict = await simulate(saved.workload);
    expect(explainSavedFailure({ ...saved, reaches: ['stale success'] }, verdict)).toContain(
      'The run did not reach "stale success"',
    );
  });
});

describe('the planted faults', () => {
  const lists = readdirSync(new URL('tools', import.meta.url)).filter((name) =>
    name.endsWith('-faults.json'),
  );

  it.each(lists)(
    'of %s each match one place in the source, so that the script can still plant them',
    (list) => {
      const faults = JSON.parse(read(`test/simulation/tools/${list}`)) as Record<'file' | 'from', string>[];
      expect(faults.filter(({ file, from }) => read(file).split(from).length !== 2)).toEqual([]);
    },
  );
});
