import { readFileSync } from 'node:fs';
import { afterEach, describe, expect, it, jest } from '@jest/globals';
import { DefaultRetryPolicy } from '../../lib/jobs/retry-policy.js';
import { explainFailure } from './explain-failure.js';
import { simulate } from './simulate.js';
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

describe('the planted faults', () => {
  const faults = JSON.parse(read('test/simulation/tools/planted-faults.json')) as Record<
    'fault' | 'file' | 'from',
    string
  >[];

  it('each match one place in the source, so that the script can still plant them', () => {
    expect(faults.filter(({ file, from }) => read(file).split(from).length !== 2)).toEqual([]);
  });
});
