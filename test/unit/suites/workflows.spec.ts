import { describe, expect, it } from '@jest/globals';
import { readPage } from '../docs/markdown.js';

const all = (text: string, pattern: RegExp): string[] => [...text.matchAll(pattern)].map(([, name]) => name!);
const script = readPage('.ci/run');
const parts = all(script, /^part_([\w-]+)\(\)/gm).sort();

describe('the parts of .ci/run', () => {
  it('are all described in its list', () => {
    expect(parts).toContain('quick');
    expect(all(script, /^ {2}'([\w-]+) {2,}/gm).sort()).toEqual(parts);
  });

  it('all run in the CI workflow', () => {
    const workflow = readPage('.github/workflows/ci.yml');
    const [matrix = ''] = all(workflow, /^ {8}part:\n((?: {10}- .+\n)+)/gm);
    expect(all(matrix, /- (.+)/g).sort()).toEqual(parts);
    expect(workflow).toContain('run: .ci/run ${{ matrix.part }}');
  });

  it('include those that the nightly workflow names', () => {
    const [matrix = ''] = all(readPage('.github/workflows/nightly.yml'), /part: \[(.+)\]/g);
    expect(parts).toEqual(expect.arrayContaining(matrix.split(', ')));
  });

  it('run thoroughly on PostgreSQL in the nightly workflow', () => {
    expect(readPage('.github/workflows/nightly.yml')).toMatch(
      /part: \[.*\bpostgres,[^]*RATCHET_TEST_THOROUGH: '1'/,
    );
  });
});
