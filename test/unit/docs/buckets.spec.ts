import { describe, expect, it } from '@jest/globals';
import { BUCKET_DELETIONS, BUCKET_TRANSITIONS } from '../../../lib/store/buckets/bucket-transitions.js';
import { readPage } from './markdown.js';

const statuses = readPage('docs/lanes.md');
const changes = readPage('docs/architecture.md').split('### Buckets and rescue')[1]!.split('\n### ')[0]!;

describe('the manual on the statuses of a bucket', () => {
  it('lists exactly the allowed changes, and who may make them', () => {
    const listed = [...changes.matchAll(/^\| `(\w+)` +\| `?(\w+)`? +\| (.+?) +\|$/gm)].flatMap(
      ([, from, to, actors]) => actors!.split(', ').map((by) => `${from} to ${to} by ${by}`),
    );
    const steps = BUCKET_TRANSITIONS.map(({ from, to, by }) => `${from} to ${to} by ${by}`);
    const ends = BUCKET_DELETIONS.map(({ from, by }) => `${from} to deleted by ${by}`);
    expect(listed.toSorted()).toEqual([...steps, ...ends].toSorted());
  });

  it('explains every status and everybody', () => {
    for (const status of new Set(BUCKET_TRANSITIONS.flatMap(({ from, to }) => [from, to]))) {
      expect(statuses).toContain(`| \`${status}\` `);
    }
    for (const actor of new Set(BUCKET_TRANSITIONS.map(({ by }) => by))) {
      expect(changes).toContain(`**${actor}**`);
    }
  });
});
